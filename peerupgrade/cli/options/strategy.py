"""Reads the strategy of a rollout from command-line options and a TOML file."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, TypeAlias

from cyclopts import Parameter

from peerupgrade.base.reading.declarations import Declaration
from peerupgrade.base.reading.texts import check_visible
from peerupgrade.base.reading.toml_file import read_toml
from peerupgrade.cli.options.declared import Option, make_options
from peerupgrade.cli.options.duration import DURATION
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import with_offset
from peerupgrade.core.calendar.zones import zone_hint
from peerupgrade.core.model.rollout_options import (
    OPTIONS,
    option_name,
    parse_options,
    portable_options,
)
from peerupgrade.errors import ConfigError

NewVersion: TypeAlias = Annotated[str, Parameter(help="Version to install on every node.")]


def _option(declared: Declaration) -> Option:
    option = Parameter(name=option_name(declared.name))
    if declared.plain is float:
        return declared, timedelta, (option, DURATION)
    return declared, declared.plain, (option,)


Options = make_options(__name__, map(_option, OPTIONS.values()))
Changes = make_options(__name__, map(_option, OPTIONS.values()), shows_defaults=False)
_NOT_GIVEN: Any = Options()
_NO_CHANGES: Any = Changes()


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ChosenStrategy:
    """A rollout's strategy as given on the command line: a file, and options that override it."""

    strategy: Annotated[
        Path | None,
        Parameter(
            help="TOML file with the options below, durations in seconds: soak_s = 600, windows ="
            ' ["sat 00:00-24:00"]. Options override it.',
        ),
    ] = None
    options: Annotated[Options, Parameter(name="*")] = _NOT_GIVEN  # type: ignore[valid-type]

    def given(self) -> dict[str, Any]:
        """Merge the file's and the command's options for the HTTP API, or raise `ConfigError`."""
        values = {} if self.strategy is None else _from_file(self.strategy)
        for name in OPTIONS:
            value = getattr(self.options, name)
            if value is not None:
                values[name] = value.total_seconds() if isinstance(value, timedelta) else value
        if isinstance(values.get("not_before"), str):
            values["not_before"] = with_offset(values["not_before"])
        values = portable_options(values)
        warn_of_zones(*values.get("windows", ()), values.get("not_before", ""))
        return values


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ChangedStrategy(ChosenStrategy):
    """The strategy options of `upgrade change`, where an omitted option keeps its value."""

    options: Annotated[Changes, Parameter(name="*")] = _NO_CHANGES  # type: ignore[valid-type]


def warn_of_zones(*times: str) -> None:
    """Print a hint for each time zone that may not be meant, such as `EST` in summer."""
    for hint in dict.fromkeys(map(zone_hint, times)):
        if hint:
            print_message(hint)


AS_IT_IS = ChosenStrategy()
UNCHANGED = ChangedStrategy()


def _from_file(path: Path) -> dict[str, Any]:
    values = read_toml(path, OPTIONS)
    for name, value in values.items():
        check_visible(f"{name} in {path}", value)
    if not values:
        print_message(f"warning: the strategy {path} is empty, so it sets no option")
    try:
        parse_options(values)
    except ConfigError as error:
        raise ConfigError(f"{path}: {error.args[0]}", hint=error.hint) from None
    return values
