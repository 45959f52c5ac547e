"""Warnings about a planned rollout: missing safeguards. They do not block it."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import join_names, names_in_prose
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.planning.capacity import PlannedNode
from peerupgrade.core.refusals import ephemeral_text


def soak_warnings(members: Iterable[Member], strategy: Strategy) -> tuple[str, ...]:
    """Warn if a planned rollout of `members` leaves no time between their turns."""
    if len(list(members)) <= 1 or strategy.soak_ms:
        return ()
    return (
        "no soak time: the next node is drained as soon as the last one is back; --soak 10s leaves"
        " time to notice a crash",
    )


def rejection_warnings(record: ClusterRecord | None, version: Version) -> tuple[str, ...]:
    """Warn if a rollout would bring back a release that was taken out, as a retry may."""
    if record is None or not is_rejected_release(record, version):
        return ()
    return (f"{version} was aborted or rolled back before; peerupgrade history says by whom",)


def condition_warnings(nodes: Iterable[PlannedNode]) -> tuple[str, ...]:
    """Say why members count as down, which a rollout may well get past."""
    down = [
        f"{one.member.id} {one.condition.value}" for one in nodes if one.condition.counts_as_down
    ]
    return (f"counted as down now: {join_names(down)}",) if down else ()


def install_warnings(members: Iterable[Member], version: Version) -> tuple[str, ...]:
    """Return a warning if an operator has to install the release on some of these members."""
    if not (names := [member.id for member in members if member.installs_by_hand]):
        return ()
    return (
        f"no install step on {names_in_prose(names)}: the rollout takes each out of service, and"
        f" waits until you install {version} there; set install_command, or register an install"
        " callback",
    )


def platform_warnings(names: Collection[str], version: Version) -> tuple[str, ...]:
    """Return a warning if there are ephemeral nodes, `names`, that need `version` as well."""
    if not names:
        return ()
    return (f"{ephemeral_text(names)}: deploy {version} there with their platform",)
