"""Rollout strategy: how many nodes are upgraded together, when, and how failures are handled.

Each option is declared once, as a field of `Strategy`. The options of commands, the keys of
strategy files and the fields of the HTTP interface are derived from these fields; see `OPTIONS`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from typing import Annotated, Any, TypeAlias

from msgspec import Meta

from peerupgrade.base.reading.declarations import Declaration, about, check, declarations
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.core.calendar.dates import check_moment, from_toml
from peerupgrade.core.calendar.windows import check_window
from peerupgrade.core.model.stages import check_stages
from peerupgrade.errors import ConfigError

_GROUP = "Strategy"
NODES_MAX = 1000
BUDGET = "^([1-9][0-9]{0,2}|1000)$|^([1-9][0-9]?|100)%$"  # a number of nodes, or a percentage
_DURATION_S_MAX = 30 * 86400

_Nodes: TypeAlias = Annotated[int, Meta(ge=0, le=NODES_MAX, title="a number of nodes")]
_Positive: TypeAlias = Annotated[int, Meta(ge=1, le=NODES_MAX, title="a number of nodes")]
_Milliseconds: TypeAlias = Annotated[int, Meta(ge=0, le=_DURATION_S_MAX * 1000)]
_Seconds: TypeAlias = Annotated[float, Meta(ge=0, le=_DURATION_S_MAX, title="a number of seconds")]
_Windows: TypeAlias = Annotated[tuple[str, ...], Meta(max_length=50, title="windows")]


class OnUnhealthy(StrEnum):
    """What a rollout does if an upgraded node becomes unhealthy, such as pause or roll back."""

    PAUSE = "pause"
    NODE = "node"  # roll back that node and leave it out
    ALL = "all"  # roll back every upgraded node


@dataclass(frozen=True, slots=True)
class Strategy:
    """The options of a rollout, in the form in which the cluster record stores them."""

    budget: Annotated[
        int,
        about(_GROUP, "Nodes that may be down at once: a count or a percentage such as 25%."),
    ] = 1
    budget_percent: Annotated[
        int, about(_GROUP, "Percentage that `budget` was given as. 0: `budget` is a count.")
    ] = 0
    canary: Annotated[
        _Nodes,
        about(_GROUP, "Number of upgraded nodes after which the rollout pauses.", default="none"),
    ] = 0
    soak_ms: Annotated[
        _Milliseconds,
        about(
            _GROUP,
            "Soak time: how long an upgraded node must operate before the next one is drained.",
            default="10s",
        ),
    ] = 0
    one_zone: Annotated[
        bool, about(_GROUP, "Upgrade zone by zone: nodes of two zones are never down at once.")
    ] = False
    windows: Annotated[
        _Windows,
        about(
            _GROUP,
            'Time in which nodes may be taken down, for example "mon-fri 22:00-05:00" (UTC) or'
            ' "sat 08:00-12:00 Europe/Berlin".',
            default="always",
        ),
    ] = ()
    failures: Annotated[
        _Nodes,
        about(_GROUP, "Nodes that may fail, and are left out, before the rollout pauses."),
    ] = 0
    bake_ms: Annotated[
        _Milliseconds,
        about(
            _GROUP,
            "Bake time: how long all nodes must operate with the version before the acting version"
            " rises. If a node's setting bake_s is longer, that applies.",
            default="1m before a migration, the soak time for a single host, or else 0s",
        ),
    ] = 0
    probation_ms: Annotated[
        _Milliseconds,
        about(
            _GROUP,
            "Probation: how long the provisional behaviour of the version is on before the acting"
            " version rises. Until then it can be taken back.",
            default="0s",
        ),
    ] = 0
    on_unhealthy: Annotated[
        OnUnhealthy,
        about(
            _GROUP,
            "Reaction to a failed release: pause the rollout, or roll back that node or all nodes.",
            default="all, or pause if a host cannot go back by itself",
        ),
    ] = OnUnhealthy.PAUSE
    stages: Annotated[
        str,
        about(
            _GROUP,
            "Stages, for example 1,10%:1h,50%:30m: nodes to upgrade, and how long they must run"
            " before the next stage. Without a time the rollout pauses.",
            default="none",
        ),
    ] = ""
    preparing: Annotated[
        _Positive,
        about(
            _GROUP,
            "Nodes that may prepare the version at the same time. They keep serving, and none is"
            " taken down before all have prepared.",
        ),
    ] = 10
    not_before: Annotated[
        str,
        about(
            _GROUP,
            'Time from which nodes may be taken down: 2026-12-20 22:00 (UTC), or "2026-12-20 22:00'
            ' Europe/Berlin".',
            default="now",
        ),
    ] = ""
    order_by: Annotated[
        str,
        Meta(max_length=128),
        about(
            _GROUP,
            "Label whose values give the order of the nodes, such as wave. Nodes without it come"
            " last.",
            default="oldest version first, zone by zone",
        ),
    ] = ""

    @property
    def delays_raise(self) -> bool:
        """True if a bake time or a probation follows the last node's upgrade."""
        return self.bake_ms > 0 or self.probation_ms > 0

    def budget_for(self, members: int) -> int:
        """Return how many members of a cluster of this size may be down at the same time."""
        if not self.budget_percent:
            return self.budget
        return max(1, members * self.budget_percent // 100)


ONE_BY_ONE = Strategy()  # pauses at the first failure
# For rollouts of operators. The soak time stops a release that crashes soon after its start.
# `rollout/defaults.py` chooses the defaults that depend on the cluster.
DEFAULT_STRATEGY = Strategy(soak_ms=10_000)
Changes: TypeAlias = Mapping[str, Any]  # new values by the name of their field in `Strategy`


# --- the strategy as operators write it -----------------------------------------------------------


def _options() -> Mapping[str, Declaration]:
    options = {}
    for name, declared in declarations(Strategy).items():
        if name.endswith("_ms"):
            in_seconds = f"{name.removesuffix('_ms')}_s"
            options[in_seconds] = replace(declared, name=in_seconds, kind=_Seconds, plain=float)
        elif name == "budget":
            options[name] = replace(declared, kind=str, plain=str)
        elif name != "budget_percent":
            options[name] = declared
    return options


OPTIONS = _options()  # durations in seconds, the budget as text


def parse_options(given: Mapping[str, Any]) -> Changes:
    """Convert `OPTIONS` from JSON or TOML to fields of `Strategy`, or raise `ConfigError`."""
    changes: dict[str, Any] = {}
    for name, value in given.items():
        if name not in OPTIONS:
            raise ConfigError(f"unknown strategy option {name!r}", hint=f"use {', '.join(OPTIONS)}")
        if name == "budget":
            changes |= _budget(str(value))
            continue
        checked = check(name, from_toml(value), OPTIONS[name].kind)
        if name.endswith("_s"):
            changes[f"{name.removesuffix('_s')}_ms"] = round(checked * 1000)
        elif name == "stages":
            changes[name] = check_stages(checked)
        elif name == "not_before":
            changes[name] = check_moment(checked)
        elif name == "windows":
            changes[name] = tuple(map(check_window, checked))
        else:
            changes[name] = checked
    return changes


def portable_options(given: Mapping[str, Any]) -> dict[str, Any]:
    """Return rollout options as every release of peerupgrade reads them, or raise `ConfigError`.

    The values stay as given, except that `not_before` is normalized.
    """
    changes = parse_options(given)
    return {name: changes[name] if name == "not_before" else value for name, value in given.items()}


def to_options(strategy: Strategy) -> dict[str, Any]:
    """Convert stored options to those that operators see, with seconds and `budget_percent`."""
    options = {}
    for name, value in asdict(strategy).items():
        if name.endswith("_ms"):
            options[name.removesuffix("_ms") + "_s"] = value / 1000
        else:
            options[name] = value
    return options


def option_name(name: str) -> str:
    """Return an option's name on the command line, such as --soak for `soak_s` or `soak_ms`."""
    name = name.removesuffix("_ms").removesuffix("_s")
    return f"--{'window' if name == 'windows' else name.replace('_', '-')}"


def option_words(name: str, value: object) -> tuple[str, ...]:
    """Return the words for a shell that set a field of `Strategy`, such as `--soak 0s`."""
    option = option_name(name)
    if isinstance(value, bool):
        return (option if value else option.replace("--", "--no-"),)
    if isinstance(value, tuple):
        return tuple(word for each in value for word in option_words(name, each))
    if isinstance(value, int) and name.endswith("_ms"):
        return option, f"{value / 1000:.10g}s"
    return option, '""' if value == "" else shell_word(str(value))


def _budget(text: str) -> Changes:
    share, number = text.endswith("%"), text.removesuffix("%")
    if re.fullmatch(BUDGET, text) is None:
        raise ConfigError(
            f"invalid budget {text!r}",
            hint=f"use a number of nodes from 1 to {NODES_MAX}, or a percentage from 1% to 100%",
        )
    if share:
        return {"budget_percent": int(number)}
    return {"budget": int(number), "budget_percent": 0}
