"""Classifies the members of a rollout: pending, in their turn, upgraded, or rolled back.

Theory of operation: the rollout keeps no list of the members that are done. These functions work
that out from what each member reports: its installed version, and the progress of its latest turn.
The ids of rollouts and turns sort by time (`parse_id`), so a turn belongs to a rollout if its id is
the higher one.

A cluster can have thousands of members, so most rules classify a single member, and `groups` caches
the results. The cache key is the record without its turns, which is why the members in their turn
are subtracted afterwards.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import lru_cache
from math import inf
from operator import attrgetter
from typing import Any, TypeAlias

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness, stopped_names
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import (
    good_release,
    is_rejected_release,
    is_too_late,
    release_to_restore,
)
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import NaturalKey, join_names, natural_key, sort_naturally
from peerupgrade.core.model.record import FormedRecord, RolloutRecord
from peerupgrade.core.model.rollout import Rollout, TurnProgress
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.service import (
    is_broken,
    is_drained,
    is_in_doubt,
    is_unconfirmed,
    is_unhealthy,
    serves_nobody,
)
from peerupgrade.core.model.snapshot import (
    RolloutSnapshot,
    Snapshot,
    has_rollout,
    once_for_each,
)
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.undisturbed import blamed_members

_LABEL, _LAST = "upgrade", "last"
_DECIMAL = re.compile(r"[0-9]{1,15}(\.[0-9]{1,15})?")

_Rank: TypeAlias = tuple[bool, bool, NaturalKey, tuple[bool, float, NaturalKey], str, NaturalKey]


def takes_part(member: Member) -> bool:
    """True if rollouts and tasks may take this member down.

    An ephemeral node is replaced by its platform. It would be drained, and then wait for an
    installation or a restart that never comes.
    """
    return not member.ephemeral


def are_all_ephemeral(members: Collection[Member]) -> bool:
    """True if there is at least one member, and all are ephemeral, so that none gets a turn."""
    return bool(members) and not any(map(takes_part, members))


@once_for_each
def rollout_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that the current rollout lists, and that its percentages refer to."""
    # A node can return from its turn as an ephemeral one.
    in_turn = [name for name in names_in_turn(snapshot) if name in snapshot.members]
    return groups.names_where(snapshot, _is_listed).union(in_turn)


def _is_listed(member: Member) -> bool:
    """True if a member takes part in rollouts, or has had a turn although it is ephemeral."""
    return takes_part(member) or member.turn_progress is not None


def turn_order(member: Member, master: str, strategy: Strategy) -> tuple[_Rank, NaturalKey]:
    """Return the key that sorts members for their turns: by `_rank`, and then by name."""
    return _rank(member, master, strategy), natural_key(member.id)


def _rank(member: Member, master: str, strategy: Strategy) -> _Rank:
    """Return the key by which a rollout sorts its members into the order of their upgrades.

    These criteria apply, the most important first. Members with the label `upgrade=last` come at
    the very end, and the master just before them. With the option `one_zone`, members are grouped
    by zone. With the option `order_by`, they are sorted by the value of that label: numbers, then
    texts, then members without the label. Finally, older versions come first, and the zone breaks
    ties.
    """
    last, zone = is_last(member), member.zone if strategy.one_zone else ""
    value = member.labels.get(strategy.order_by) if strategy.order_by else ""
    is_master = member.id == master and not last
    by_label = (value is None, _number(value or ""), natural_key(value or ""))
    by_version = member.installed.key
    return (last, is_master, natural_key(zone), by_label, by_version, natural_key(member.zone))


def _number(text: str) -> float:
    """Parse a label's value as a number for sorting; any other text becomes infinity."""
    return float(text) if _DECIMAL.fullmatch(text) else inf


def is_last(member: Member) -> bool:
    """True if the member has the label `upgrade=last`, so rollouts upgrade it after the rest."""
    return member.labels.get(_LABEL) == _LAST


@once_for_each
def pending_members(snapshot: Snapshot) -> Sequence[Member]:
    """List the members of `pending_names` in the rollout's normal order."""
    places, names = _by_queue_position(snapshot), pending_names(snapshot)
    pending: list[Member] = []
    for place in sorted(places):
        pending += groups.by_name(snapshot, places[place] & names)
    return pending


@once_for_each
def pending_names(snapshot: Snapshot) -> frozenset[str]:
    """Name the members that still wait for their upgrade or rollback, if there is a rollout."""
    queued = frozenset[str]().union(*_by_queue_position(snapshot).values())
    return queued - names_in_turn(snapshot) - passed_over(snapshot)


@once_for_each
def unfinished_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the names of the members that wait for their upgrade, or are being upgraded."""
    return pending_names(snapshot) | names_in_turn(snapshot)


def _by_queue_position(snapshot: Snapshot) -> Mapping[tuple[Any, ...], frozenset[str]]:
    if not has_rollout(snapshot):
        return {}
    return groups.grouped(snapshot, _queue_position, groups.record_without_turns(snapshot))


def _queue_position(record: RolloutRecord, member: Member) -> tuple[Any, ...] | None:
    """Return a member's sort key in the rollout's queue; None if it is done or skipped."""
    rollout = record.rollout
    rolls_back_alone = member.id in rollout.rolling_back_set
    is_left_out = member.id in rollout.skipped_set and not rolls_back_alone
    if is_left_out or not needs_turn(record, rollout, member):
        return None
    if rollout.phase is RolloutPhase.ROLLING_BACK:
        # The latest upgrade is undone first, and the master's own comes last. Members that are
        # older than the good release follow after that, because they do not have the bad one.
        is_behind = member.installed < good_release(record, rollout)
        return is_behind, member.id == record.master, upgrade_number(rollout, member)
    # A member with a rejected release may be broken without showing it, so it gets the fix early.
    is_suspect = has_rejected_release(record, member) and not is_last(member)
    return not rolls_back_alone, not is_suspect, _rank(member, record.master, rollout.strategy)


def has_rejected_release(record: RolloutRecord, member: Member) -> bool:
    """True if the rollout is an upgrade, and the member still has a rejected release.

    Its program may be broken although it counts as healthy, because checks end with their rollout.
    """
    return record.rollout.kind is RolloutKind.UPGRADE and is_rejected_release(
        record, member.installed
    )


@once_for_each
def names_in_turn(snapshot: Snapshot) -> frozenset[str]:
    """Return the names of the members that the rollout is upgrading right now."""
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    return frozenset([turn.node for turn in rollout.turns] if rollout is not None else ())


def names_in_maintenance(snapshot: Snapshot) -> frozenset[str]:
    """Return the members whose slot an operator or a script holds."""
    return frozenset(slot.id for slot in snapshot.slots.values() if not slot.rollout_id)


def stopped_unplanned(snapshot: Snapshot) -> frozenset[str]:
    """Return the stopped members that neither the rollout nor a script has taken down."""
    stopped = stopped_names(snapshot)
    if not stopped:
        return stopped
    # A store that has lost writes can show a member as drained whose turn has long ended. Only its
    # slot then tells that the rollout took it down, and that it may have the newer release by now.
    drained = {
        name
        for name in stopped.intersection(snapshot.slots)
        if not snapshot.members[name].process.has_stopped
    }
    return stopped - drained - names_in_turn(snapshot) - names_in_maintenance(snapshot)


@once_for_each
def passed_over(snapshot: Snapshot) -> frozenset[str]:
    """Return the stopped members that a rollback or a downgrade treats as skipped (R70).

    A rollback is urgent, and such a host may be gone for good. If it returns in time, it gets its
    turn like any other.
    """
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    if rollout is None or not rollout.takes_all_back:
        return frozenset()
    stopped = stopped_unplanned(snapshot)
    # Some member has to show that the older release exists, before the acting version falls (R45).
    is_unproven = rollout.phase is RolloutPhase.PREPARING and len(stopped) == len(snapshot.members)
    return frozenset() if is_unproven else stopped


def running_turns(snapshot: Snapshot, liveness: Liveness) -> frozenset[str]:
    """Return the members in a turn that are alive, so that their turn can be expected to end."""
    return names_in_turn(snapshot).difference(liveness.verdicts)


def is_rolling_back(rollout: Rollout, member: Member) -> bool:
    """True if the rollout returns this member to the last good release."""
    return rollout.phase is RolloutPhase.ROLLING_BACK or member.id in rollout.rolling_back_set


def goes_back(rollout: Rollout, member: Member) -> bool:
    """True if the rollout returns this member to an older release, in a rollback or a downgrade."""
    return rollout.kind is RolloutKind.DOWNGRADE or is_rolling_back(rollout, member)


def awaiting_repair(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that serve nobody, and still wait for their first rollback turn.

    While there are any, the bad release on them may be the reason why the good release does not
    work elsewhere (R64).
    """
    names = _names_where(snapshot, _awaits_repair)
    return names and names & pending_names(snapshot)


def _awaits_repair(record: RolloutRecord, member: Member) -> bool:
    return serves_nobody(member) and awaits_first_rollback_turn(record, member)


def awaits_first_rollback_turn(record: RolloutRecord, member: Member) -> bool:
    """True if a rollback or a downgrade applies to the member, and has not given it a turn yet."""
    rollout, progress = record.rollout, member.turn_progress
    was_tried = progress is not None and progress.is_restoring and _began_during(rollout, progress)
    return goes_back(rollout, member) and not was_tried


def needs_turn(record: FormedRecord, rollout: Rollout, member: Member) -> bool:
    """True if the rollout has yet to install its version on this member, or to roll it back.

    For a task, such as a restart, it is true until the task has begun on the member, and again if
    the task was abandoned there.
    """
    if is_rolling_back(rollout, member):
        # A rollback is never started this late, but a member may since have restored a raise that
        # the store had lost. A node could then no longer serve with the older release.
        if is_too_late(record, rollout):  # mutant: return behind
            return False
        is_back = runs_good_release(record, rollout, member)
        return _is_listed(member) and (not is_back or needs_second_turn(rollout, member))
    if not takes_part(member):
        return False
    match rollout.kind:
        case RolloutKind.RESTART | RolloutKind.TASK:
            has_begun = _began_during(rollout, member.turn_progress)
            # A member's own report looks the same whether it has completed or abandoned the task,
            # so the rollout keeps a list of the latter.
            return not has_begun or member.id in rollout.task_given_up  # mutant: task given up
        case RolloutKind.DOWNGRADE:
            may_serve = rollout.phase is RolloutPhase.PREPARING or rollout.version >= record.acting
            is_back = member.installed <= rollout.version
            return may_serve and (not is_back or needs_second_turn(rollout, member))
        case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
            if _began_during(rollout, member.turn_progress):
                return not member.installed.satisfies(rollout.version)
            return lacks_release(member, rollout.version)


def needs_second_turn(rollout: Rollout, member: Member) -> bool:
    """True if a member was rolled back without preparing, and has not come up since (R76)."""
    progress = member.turn_progress
    # After a failed prepare step, the turn was ended only to let other members go back first. The
    # next one stays open if it fails, so that an operator can retry it. A rollout that goes on
    # beside the member would end that turn, too, and so repeat it for ever.
    if progress is not None and not (progress.skipped_prepare or rollout.takes_all_back):
        return False
    # The files of the release may be gone. A second turn runs the prepare step to get them back.
    # mutant: R76 second
    return progress is not None and progress.needs_second_turn and _began_during(rollout, progress)


def lacks_release(member: Member, version: Version) -> bool:
    """True if a member has an older version, or only a partial install of this one (R66)."""
    progress = member.turn_progress
    # An installer may change the reported version first. Going by the version alone, a second
    # rollout would pass over a member whose installation has failed.
    is_partial = progress is not None and progress.partly_installed  # mutant: R66 again
    return not member.installed.satisfies(version) or (is_partial and member.installed == version)


def runs_good_release(record: FormedRecord, rollout: Rollout, member: Member) -> bool:
    """True if a member has a complete install of the very build that a rollback leads to (R40)."""
    is_partial = member.turn_progress is not None and member.turn_progress.partly_installed
    good = release_to_restore(record, rollout, version_before(rollout, member) or member.installed)
    # It is not enough that the member lacks the new release. A failed installation can leave the
    # old version number on files that have changed.
    return not is_partial and member.installed.is_same_build(good)  # mutant: R40 all


def upgrade_number(rollout: Rollout, member: Member) -> tuple[int, ...]:
    """Return a key that sorts the most recently changed members first; () for an unchanged one."""
    progress = member.turn_progress
    if progress is None or not is_work_of(rollout, progress):
        return ()
    # The numbers are negated, so that a rollback undoes the upgrades in reverse order.
    return tuple(-number for number in parse_id(progress.turn))


def is_work_of(rollout: Rollout, progress: TurnProgress | None) -> bool:
    """True if a member's latest upgrade or task, if any, was ordered by this rollout."""
    if progress is None or rollout.kind.keeps_versions:
        return _began_during(rollout, progress)
    return version_replaced(rollout, progress) is not None


def _began_during(rollout: Rollout, progress: TurnProgress | None) -> bool:
    """True if the turn that `progress` belongs to was given after this rollout had started."""
    return progress is not None and parse_id(progress.turn) > parse_id(rollout.id)


def _is_inherited(rollout: Rollout, progress: TurnProgress) -> bool:
    """True if the turn was an upgrade in the aborted rollout that this rollout continues."""
    if not rollout.continues or progress.is_restoring or progress.partly_installed:
        return False
    return parse_id(progress.turn) > parse_id(rollout.continues)


def version_before(rollout: Rollout, member: Member) -> Version | None:
    """Return the version that the member had before this rollout; None if it was not upgraded.

    If the member's rollback was abandoned, the result is the version that the rollback was meant to
    restore.
    """
    progress = member.turn_progress
    return None if progress is None else version_replaced(rollout, progress)


def version_replaced(rollout: Rollout, progress: TurnProgress) -> Version | None:
    """Return the version that a node had before its turn in this rollout; None without a turn."""
    if not (_began_during(rollout, progress) or _is_inherited(rollout, progress)):
        return None
    if progress.is_restoring:
        return progress.version
    is_for_rollout = progress.version.is_same_build(rollout.version)
    was_upgraded = is_for_rollout and not progress.before.satisfies(progress.version)
    return progress.before if was_upgraded else None


@lru_cache(maxsize=65536)
def parse_id(id_: str) -> tuple[int, ...]:
    """Split the id of a rollout or node upgrade into numbers that sort by time.

    The first number grows with each new master, and the second is the revision of the cluster
    record in which the work began. A third one, if present, tells apart node upgrades that began
    together.
    """
    return tuple(int(part) for part in id_.split("."))


def target_version(record: FormedRecord, rollout: Rollout, member: Member) -> Version:
    """Return the version that the rollout installs on a member; for a task, its current one."""
    if rollout.kind.keeps_versions:
        return member.installed
    if not is_rolling_back(rollout, member):
        return rollout.version
    return release_to_restore(record, rollout, version_before(rollout, member) or member.installed)


def names_in_doubt(snapshot: Snapshot) -> frozenset[str]:
    """Return members whose program's health is in doubt, unless an operator has skipped them.

    A stopped member is simply down, unless its program had failed before.
    """
    stopped = stopped_unplanned(snapshot) - groups.names_where(snapshot, is_unhealthy)
    return groups.names_where(snapshot, is_in_doubt) - stopped - _skipped_by_operator(snapshot)


def impaired_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the members whose condition counts as down, or whose latest probe has failed.

    Members that an operator has skipped are left out, because the skip tells the rollout to go on
    without them.
    """
    return groups.names_where(snapshot, _is_impaired) - _skipped_by_operator(snapshot)


def _is_impaired(member: Member) -> bool:
    return condition_of(None, member).counts_as_down or is_in_doubt(member)


def broken_by_rollout(snapshot: Snapshot) -> frozenset[str]:
    """Return the broken members that this rollout has changed, unless an operator skipped them."""
    return _names_where(snapshot, _is_changed_and_broken) - _skipped_by_operator(snapshot)


def is_downgrade_in_outage(snapshot: RolloutSnapshot) -> bool:
    """True if a downgrade has left a member broken, while others are broken by the newer release.

    The older release may fail only because of those others, so that waiting for the member, or for
    a soak time, would prolong the outage (R64).
    """
    is_downgrade = snapshot.record.rollout.kind is RolloutKind.DOWNGRADE
    return is_downgrade and bool(awaiting_repair(snapshot) and broken_by_rollout(snapshot))


def _is_changed_and_broken(record: RolloutRecord, member: Member) -> bool:
    return is_broken(member) and _is_changed(record, member)


def _skipped_by_operator(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that an operator has skipped, or has stopped during a rollback."""
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    if rollout is None:
        return frozenset()
    return rollout.skipped_set.difference(rollout.failed) | passed_over(snapshot)


@once_for_each
def upgraded_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the names of the members whose upgrade in this rollout is complete."""
    return _names_where(snapshot, _is_upgraded) - names_in_turn(snapshot) - passed_over(snapshot)


def _is_upgraded(record: RolloutRecord, member: Member) -> bool:
    rollout = record.rollout
    return (
        is_work_of(rollout, member.turn_progress)
        and member.installed.satisfies(rollout.version)
        and member.id not in rollout.skipped_set
        and not needs_second_turn(rollout, member)
    )


def _names_where(
    snapshot: Snapshot, test: Callable[[RolloutRecord, Member], bool]
) -> frozenset[str]:
    """Name the members for which `test(record, member)` is true, if there is a rollout."""
    if not has_rollout(snapshot):
        return frozenset()
    return groups.names_where(snapshot, test, groups.record_without_turns(snapshot))


def failed_after_upgrade(
    snapshot: RolloutSnapshot, failed: Collection[str] = ()
) -> list[tuple[Member, str]]:
    """List upgraded members that are unhealthy, unreachable or disturbed, with the reason.

    `failed` names the members that are down. Each reason is a sentence for operators.
    """
    disturbed = blamed_members(snapshot)
    troubled = groups.names_where(snapshot, is_unhealthy).union(failed, disturbed)
    if not troubled:
        return []
    # Only upgraded members count. One that is unhealthy with its old release may have been so
    # before the rollout; `bystanders` judges those.
    blamed = upgraded_names(snapshot)  # mutant: health blame
    failures = []
    for member in groups.by_name(snapshot, troubled.intersection(blamed)):
        health, how = member.health, disturbed.get(member.id, "became unreachable")
        if health is not None and is_unhealthy(member):
            how = f"is unhealthy: {health.note}"
        what = snapshot.record.rollout.result_text(member.installed)
        failures.append((member, f"{member.id} {what}, and {how}"))
    return failures


def last_joined_ms(snapshot: Snapshot, names: Collection[str]) -> int:
    """Return when the last of these members joined the cluster; 0 if there are none."""
    members = map(snapshot.members.__getitem__, names)
    return max(map(attrgetter("joined_at_ms"), members), default=0)


def changed_members(snapshot: Snapshot, rollout: Rollout) -> list[Member]:
    """List all members that this rollout has upgraded, including skipped ones."""
    return [
        member for member in snapshot.members.values() if is_work_of(rollout, member.turn_progress)
    ]


def changed_names(snapshot: Snapshot) -> frozenset[str]:
    """Return the names of the members that the rollout in progress has worked on."""
    return _names_where(snapshot, _is_changed)


def _is_changed(record: RolloutRecord, member: Member) -> bool:
    return is_work_of(record.rollout, member.turn_progress)


def restored_unprepared(snapshot: Snapshot) -> tuple[str, ...]:
    """Name the members that this rollout has taken back without their prepare step (R76)."""
    return tuple(sort_naturally(_names_where(snapshot, _is_restored_unprepared)))


def _is_restored_unprepared(record: RolloutRecord, member: Member) -> bool:
    progress = member.turn_progress
    if progress is None or not (progress.is_restoring and is_work_of(record.rollout, progress)):
        return False
    has_skipped = progress.is_unprepared or progress.skipped_prepare
    return has_skipped and progress.is_installed(member.installed)


def members_not_back(snapshot: Snapshot) -> list[Member]:
    """List the members that were rolled back and do not serve yet, unless they were skipped.

    The list is empty unless all members go back, in a rollback or a downgrade.
    """
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    if rollout is None or not rollout.takes_all_back:
        return []
    down = _names_where(snapshot, _is_not_back) - names_in_turn(snapshot) - passed_over(snapshot)
    return groups.by_name(snapshot, down)


def _is_not_back(record: RolloutRecord, member: Member) -> bool:
    rollout = record.rollout
    return (
        is_work_of(rollout, member.turn_progress)
        and member.id not in rollout.skipped_set
        and not needs_turn(record, rollout, member)
        and (is_drained(member) or is_unconfirmed(record, member))
    )


def nodes_left(snapshot: Snapshot) -> str:
    """Name the first few members that the rollout has not finished; "" if there are none."""
    not_back = [member.id for member in members_not_back(snapshot)]
    left = unfinished_names(snapshot).union(not_back)
    if names_in_turn(snapshot) <= snapshot.members.keys():
        return groups.join_members(snapshot, left)
    return join_names(left)
