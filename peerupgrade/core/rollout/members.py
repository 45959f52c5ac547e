"""Members of a rollout: which are upgraded, pending or rolled back, and in which order."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from functools import lru_cache
from math import inf

from peerupgrade.core.model.member import HealthState, Member, is_healthy
from peerupgrade.core.model.names import NaturalKey, natural_key
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnState
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.snapshot import Snapshot, is_down, once_for_each
from peerupgrade.core.model.versions import Version

_LABEL, _LAST = "upgrade", "last"
_DECIMAL = re.compile(r"[0-9]{1,15}(\.[0-9]{1,15})?")


def turn_order(
    member: Member, master: str, strategy: Strategy
) -> tuple[bool, bool, NaturalKey, tuple[bool, float, NaturalKey], Version, NaturalKey, NaturalKey]:
    """Sort key: oldest version first, zone by zone, then the master, then members labelled last.

    With `one_zone`, each zone is finished before the next one begins, whatever its versions. So the
    order does not depend on how long an upgrade takes. With `order_by`, the values of that label
    count next: numbers first, then texts, then members without it.

    The label takes precedence over mastership, because mastership can be handed over to an upgraded
    member.
    """
    last, first = is_last(member), member.zone if strategy.one_zone else ""
    value = member.labels.get(strategy.order_by) if strategy.order_by else ""
    late = member.id == master and not last
    zone, name = natural_key(member.zone), natural_key(member.id)
    chosen = (value is None, _number(value or ""), natural_key(value or ""))
    return (last, late, natural_key(first), chosen, member.installed, zone, name)


def _number(text: str) -> float:
    """Return a decimal number, such as a load; any other text comes after all numbers."""
    return float(text) if _DECIMAL.fullmatch(text) else inf


def is_last(member: Member) -> bool:
    """True if the label `upgrade=last` makes this member wait for all others."""
    return member.labels.get(_LABEL) == _LAST


@once_for_each
def pending_members(snapshot: Snapshot) -> Sequence[Member]:
    """List the members whose upgrade or rollback has not begun, in order."""
    record = snapshot.record
    if record is None or record.rollout is None:
        return []
    rollout, master = record.rollout, record.master
    under_way = {turn.node for turn in rollout.turns}
    found = [
        member
        for member in snapshot.members.values()
        if member.id not in under_way
        and needs_turn(record, rollout, member)
        and (member.id not in rollout.skipped_set or member.id in rollout.rolling_back_set)
    ]
    if rollout.rollback:  # in reverse order
        return sorted(
            found, key=lambda member: (member.id == master, upgrade_number(rollout, member))
        )
    returning, strategy = rollout.rolling_back_set, rollout.strategy
    return sorted(
        found,
        key=lambda member: (
            member.id not in returning,
            turn_order(member, master, strategy),
        ),
    )


def is_rolling_back(rollout: Rollout, member: Member) -> bool:
    """True if the rollout returns this member to its previous version."""
    return rollout.rollback or member.id in rollout.rolling_back_set


def needs_turn(record: ClusterRecord, rollout: Rollout, member: Member) -> bool:
    """True if the member does not have the version yet that the rollout installs on it.

    A task has to begin on every member.
    """
    if rollout.task:
        return not _is_in(rollout, member.turn_progress)
    if is_rolling_back(rollout, member):
        if passed_by_raise(record, rollout, [member]) is not None:  # mutant: return behind
            return False  # a member has restored a raise that the store had lost
        return not has_version_back(rollout, member)
    if rollout.downgrade:
        assert record.acting is not None
        return member.installed > rollout.version >= record.acting
    return not member.installed.satisfies(rollout.version)


def has_version_back(rollout: Rollout, member: Member) -> bool:
    """True if the member has exactly what it had before this rollout (R40)."""
    earlier, progress = version_before(rollout, member), member.turn_progress
    if earlier is None or progress is None:
        return True
    # mutant: R40 all
    return not progress.partly_installed and member.installed.is_same_build(earlier)


def upgrade_number(rollout: Rollout, member: Member) -> tuple[int, ...]:
    """Sort key of the upgrade or task in this rollout, newest first; () if there was none."""
    progress = member.turn_progress
    if progress is None or not is_work_of(rollout, progress):
        return ()
    return tuple(-number for number in parse_id(progress.turn))  # mutant: turn order


def is_work_of(rollout: Rollout, progress: TurnProgress | None) -> bool:
    """True if a member's latest upgrade or task is the work of this rollout."""
    if progress is None or rollout.task:
        return _is_in(rollout, progress)
    return version_replaced(rollout, progress) is not None


def _is_in(rollout: Rollout, progress: TurnProgress | None) -> bool:
    return progress is not None and parse_id(progress.turn) > parse_id(rollout.id)


def version_before(rollout: Rollout, member: Member) -> Version | None:
    """Return the version that the member had before this rollout; None if it was not upgraded.

    After an abandoned rollback, this is the version that it should have been rolled back to.
    """
    progress = member.turn_progress
    return None if progress is None else version_replaced(rollout, progress)


def version_replaced(rollout: Rollout, progress: TurnProgress) -> Version | None:
    """Return what a node upgrade has replaced, as for `version_before`."""
    if not _is_in(rollout, progress):
        return None
    if progress.is_restoring:
        return progress.version
    was_upgraded = progress.version.is_same_build(
        rollout.version
    ) and not progress.before.satisfies(progress.version)
    return progress.before if was_upgraded else None


@lru_cache(maxsize=65536)
def parse_id(id_: str) -> tuple[int, ...]:
    """Split an id into epoch and revision."""
    return tuple(int(part) for part in id_.split("."))


def target_version(rollout: Rollout, member: Member) -> Version:
    """Return the version that the rollout installs on the member; for a task, what it has."""
    if rollout.task:
        return member.installed
    earlier = version_before(rollout, member) if is_rolling_back(rollout, member) else None
    return rollout.version if earlier is None else earlier


def is_unhealthy(member: Member) -> bool:
    """True if the program is known to be unhealthy."""
    return member.health is not None and member.health.state is HealthState.UNHEALTHY


@once_for_each
def unhealthy_members(snapshot: Snapshot) -> Sequence[Member]:
    """List members whose program is not known to be healthy, unless an operator skipped them."""
    members, left_out = snapshot.members.values(), _skipped_by_operator(snapshot)
    return [
        member for member in members if not is_healthy(member.health) and member.id not in left_out
    ]


@once_for_each
def drained_members(snapshot: Snapshot) -> Sequence[Member]:
    """List members that are still drained, unless an operator skipped them."""
    members, left_out = snapshot.members.values(), _skipped_by_operator(snapshot)
    return [member for member in members if is_drained(member) and member.id not in left_out]


def is_drained(member: Member) -> bool:
    """True if the member was drained for an upgrade and has not been undrained since."""
    # mutant: turn undraining
    return member.turn_progress is not None and member.turn_progress.state is not TurnState.ENDED


def _skipped_by_operator(snapshot: Snapshot) -> set[str]:
    """Return the names of members that were skipped by an operator, not by the rollout itself."""
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    return set(rollout.skipped) - set(rollout.failed) if rollout is not None else set()


@once_for_each
def upgraded_members(snapshot: Snapshot) -> Sequence[Member]:
    """List members whose upgrade in this rollout is complete."""
    record = snapshot.record
    if record is None or record.rollout is None:
        return []
    rollout, version = record.rollout, record.rollout.version
    under_way = {turn.node for turn in rollout.turns}
    return [
        member
        for member in snapshot.members.values()
        if member.id not in under_way
        and is_work_of(rollout, member.turn_progress)
        and member.installed.satisfies(version)
        and member.id not in rollout.skipped_set
    ]


def failed_after_upgrade(
    snapshot: Snapshot, failed: Collection[str] = ()
) -> list[tuple[Member, str]]:
    """List upgraded members that have become unhealthy or unreachable, with the reason."""
    found = []
    for member in upgraded_members(snapshot):  # mutant: health blame
        health = member.health
        if health is not None and health.state is HealthState.UNHEALTHY:
            how = f"is unhealthy: {health.note}"
        elif member.id in failed:
            how = "became unreachable"
        else:
            continue
        assert snapshot.record is not None
        assert snapshot.record.rollout is not None
        what = snapshot.record.rollout.result_text(member.installed)
        found.append((member, f"{member.id} {what}, and {how}"))
    return sorted(found, key=lambda one: natural_key(one[0].id))


def changed_members(snapshot: Snapshot, rollout: Rollout) -> list[Member]:
    """List all members that this rollout has upgraded, including skipped ones."""
    return [one for one in snapshot.members.values() if is_work_of(rollout, one.turn_progress)]


def members_not_back(snapshot: Snapshot) -> list[Member]:
    """List the members that were rolled back and do not serve yet, unless they were skipped."""
    record = snapshot.record
    rollout = record.rollout if record is not None else None
    if record is None or rollout is None or not rollout.rollback:
        return []
    under_way = {turn.node for turn in rollout.turns}
    return [
        member
        for member in changed_members(snapshot, rollout)
        if member.id not in rollout.skipped_set
        and member.id not in under_way
        and not needs_turn(record, rollout, member)
        and (is_drained(member) or is_down(record, member))
    ]


def nodes_left(snapshot: Snapshot) -> list[str]:
    """Return the names of all members for which the rollout still has something to do."""
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    turns = rollout.turns if rollout is not None else ()
    others = (*pending_members(snapshot), *members_not_back(snapshot))
    return [*(turn.node for turn in turns), *(member.id for member in others)]


def passed_by_raise(
    record: ClusterRecord, rollout: Rollout, members: Collection[Member]
) -> tuple[Member, Version] | None:
    """Find a member whose previous version is now below the acting version."""
    assert record.acting is not None
    for member in members:
        earlier = version_before(rollout, member)
        if earlier is not None and earlier < record.acting:  # mutant: health risen
            return member, earlier
    return None
