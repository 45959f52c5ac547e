"""Chooses the last good release, begins a rollback to it, and notes rejected releases (R40).

`core/model/good_release.py` explains these terms.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.model import advised, groups
from peerupgrade.core.model.good_release import (
    good_release,
    is_rejected_release,
    is_too_late,
    rejected_releases,
)
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.rollout import Rollout, Turn
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import (
    fails_after_return_to,
    fails_with,
    has_failed_verify,
    is_broken,
)
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import ASK_WHY, Way, run
from peerupgrade.core.raising.blockers import highest_installed
from peerupgrade.core.rollout.changes import abandon_turn, with_rollout
from peerupgrade.core.rollout.members import (
    is_work_of,
    members_not_back,
    names_in_turn,
    passed_over,
    pending_members,
    pending_names,
    takes_part,
    version_before,
)
from peerupgrade.core.rollout.turns import turn_progress

REJECTED_MAX = 16  # the list is limited because it is part of the cluster record


def with_last_good(snapshot: FormedSnapshot, rollout: Rollout) -> Rollout:
    """Return the rollout with the last good release noted, unless it has one already."""
    if rollout.last_good is not None or not rollout.kind.can_be_rolled_back:
        return rollout
    return replace(rollout, last_good=last_good_release(snapshot, rollout))


def last_good_release(snapshot: FormedSnapshot, rollout: Rollout | None = None) -> Version:
    """Return the last good release, as it was before `rollout` if one is given.

    That is the newest of the following releases that was not rejected: the release that all members
    have reached, the release of the last successful rollout, and the acting version. The first two
    can be newer than the acting version during a hold or a bake time, or if a node was skipped.
    """
    record, last = snapshot.record, snapshot.record.rollout_end
    members = filter(takes_part, snapshot.members.values())
    had = [(version_before(rollout, member) if rollout else None, member) for member in members]
    releases = [before or member.installed for before, member in had]
    lowest = min((release for release in releases if release >= record.acting), default=None)
    # A release above the acting version has not proved itself, so a broken member does not vouch
    # for it. That does not apply if the rollout has changed the member, which may be what broke it.
    candidates = [
        release
        for release, (before, member) in zip(releases, had, strict=True)
        if release == lowest and (release == record.acting or before or not is_broken(member))
    ]
    if last is not None and last.last_good is not None:
        candidates.append(last.last_good)
    if last is not None and last.has_succeeded:
        candidates.append(last.version)
    # Operators may have gone back by hand, so a release that is newer than all of these is ignored.
    newest = max(releases, default=record.acting)
    good = [
        release
        for release in candidates
        if record.acting <= release <= newest
        and not (rollout and release.satisfies(rollout.version))
        and not is_rejected_release(record, release)
    ]
    return max(good, default=record.acting)


def rollback_target(snapshot: FormedSnapshot) -> Version | None:
    """Return the release to which `peerupgrade rollback` leads by default; None if none is known.

    That is the last good release while anything is unfinished, and otherwise the version before the
    last upgrade.
    """
    record, rollout = snapshot.record, snapshot.record.rollout
    if rollout is not None and rollout.kind is RolloutKind.DOWNGRADE:
        return rollout.version
    if rollout is not None and rollout.kind.keeps_versions:
        rollout = None
    newest = highest_installed(snapshot) or record.acting
    if newest > record.acting and (rollout is None or is_too_late(record, rollout)):
        # The newest release was deployed by hand. It is treated as if a rollout had brought it.
        rollout = Rollout(record.next_id, newest, "", "", snapshot.now_ms)
    elif rollout is None and (back := reopened_rollback(snapshot)) and needs_repair(snapshot, back):
        rollout = back
    if rollout is not None:
        rollout = with_last_good(snapshot, rollout)
        if not is_too_late(record, rollout):
            return good_release(record, rollout)
        if rollout.last_good is not None and rollout.last_good < record.acting:
            return rollout.last_good
    if record.upgrade is not None:
        return format_version(record.scheme, record.upgrade.before)
    last = record.completion
    if last is not None and last.version == str(record.acting):
        return format_version(record.scheme, last.before)
    return None


def failing_with_older(snapshot: Snapshot, release: Version | None) -> frozenset[str]:
    """Return the members whose failure suggests that the target of a rollback no longer works.

    That is so if the release has failed on a member after a rollback or in its verify step, or if
    it fails on all members that still have it. The release may be broken for good, as by a
    migration, or it may only suffer from the newer one. The cluster cannot tell which.

    No member operates with a release below the acting version. Its agent may never have started the
    program, so failed probes say nothing about such a release.
    """
    if release is None or (is_formed(snapshot) and release < snapshot.record.acting):
        return frozenset()
    failing = groups.names_where(snapshot, fails_with, release)
    holders = (names for version, names in groups.by_installed(snapshot) if version == release)
    if all(names <= failing for names in holders):
        return failing
    unverified = failing & groups.names_where(snapshot, has_failed_verify)
    return groups.names_where(snapshot, fails_after_return_to, release) | unverified


def end_rollback_early(snapshot: RolloutSnapshot) -> Way:
    """Return the remedy that ends a downgrade or a rollback early.

    A rollback cannot be aborted, but it ends once its nodes are skipped. The waiting nodes come
    first, because they would get their turns as soon as the others are out of the way.
    """
    rollout = snapshot.record.rollout
    if rollout.phase is not RolloutPhase.ROLLING_BACK:
        return run(advised.Abort()).to("give up")
    begun = names_in_turn(snapshot).union(member.id for member in members_not_back(snapshot))
    left = filter(None, (pending_names(snapshot), begun - rollout.skipped_set))
    skips = [run(advised.Skip(), *sort_naturally(names)) for names in left]
    return skips[0].to("end the rollback early").before(*skips[1:]) if skips else ASK_WHY


def reopened_rollback(snapshot: FormedSnapshot, by: str = "", reason: str = "") -> Rollout | None:
    """Return the rollback of the last rollout that has ended; None if it cannot have one."""
    last = snapshot.record.rollout_end
    if last is None or not last.kind.can_be_rolled_back:
        return None
    again = Rollout(last.id, last.version, by, reason, snapshot.now_ms)
    again = replace(again, continues=last.continues, last_good=last.last_good, skipped=last.skipped)
    return roll_back_all(snapshot, again)


def needs_repair(snapshot: FormedSnapshot, rollback: Rollout) -> bool:
    """True if the rollout has left a partial install, or another build, on a member.

    A downgrade would pass over such a member, because its version is not newer than the good one.
    """
    good = good_release(snapshot.record, rollback)
    return any(
        member.installed <= good and is_work_of(rollback, member.turn_progress)
        for member in pending_members(with_rollout(snapshot, rollback))
    )


def roll_back_all(snapshot: FormedSnapshot, rollout: Rollout, *, now: bool = False) -> Rollout:
    """Turn a rollout into the return of every member to the last good release.

    Rollbacks that have begun continue. With `now`, the running steps of upgrades are interrupted.
    """
    rollout = with_last_good(snapshot, rollout)
    turns = tuple(
        _as_rollback_turn(snapshot, rollout, turn, now=now) if _upgrades(rollout, turn) else turn
        for turn in rollout.turns
    )
    skipped = filter(None, map(snapshot.members.get, rollout.skipped))
    behind = tuple(member.id for member in skipped if _is_behind(snapshot, rollout, member))
    left = replace(rollout, turns=turns, pause=None, skipped=behind, failed=(), rolling_back=())
    left = replace(left, preparing=(), prepare_only=False, on_probation=False)
    # A rollback may follow an abort. The flag `aborted` takes precedence, so it has to be cleared,
    # or the rollout would end without rolling anything back.
    return replace(left, rollback=True, aborted=False)  # mutant: command back


def _as_rollback_turn(snapshot: FormedSnapshot, rollout: Rollout, turn: Turn, *, now: bool) -> Turn:
    """Change an order to upgrade a member into an order to roll it back."""
    progress = turn_progress(snapshot.members.get(turn.node), turn)
    good = good_release(snapshot.record, rollout)
    if progress is not None and progress.is_undoing and progress.version != good:
        # The node is undoing its installation, but towards another release than the good one, so it
        # will change course again. The new attempt keeps a failure of the undo from pausing the
        # rollback.
        turn = replace(turn, attempt=progress.attempt + 1)  # mutant: R40 undone
    return abandon_turn(turn, now=now, restores=True)


def _upgrades(rollout: Rollout, turn: Turn) -> bool:
    """True if the order `turn` was given to upgrade a member, rather than to roll it back."""
    return turn.version == rollout.version and (turn.abandoned or not turn.restores)


def _is_behind(snapshot: FormedSnapshot, rollout: Rollout, member: Member) -> bool:
    """True if a skipped member stays skipped, because it has nothing that must be removed."""
    is_older = member.installed < good_release(snapshot.record, rollout)
    return is_older and not is_work_of(rollout, member.turn_progress)


def rejected_after(snapshot: FormedSnapshot, rollout: Rollout) -> tuple[Version, ...]:
    """Return the releases that count as rejected once this rollout has ended."""
    releases = list(rejected_releases(snapshot.record))
    if rollout.kind.can_be_rolled_back and not rollout.phase.goes_forward:
        releases.append(rollout.version)
    if rollout.kind is RolloutKind.DOWNGRADE and rollout.phase.goes_forward:
        done = (member.turn_progress for member in snapshot.members.values())
        releases += [work.before for work in done if work and is_work_of(rollout, work)]
        stopped = (snapshot.members[name].installed for name in sorted(passed_over(snapshot)))
        releases += [release for release in stopped if release > rollout.version]
        # If operators have removed the newer release by hand, no turn names it. The version that
        # the cluster had reached before the downgrade does.
        record, last = snapshot.record, snapshot.record.completion
        reached = None if last is None else format_version(record.scheme, last.version)
        left = record.downgraded_from or reached
        releases += [left] if left and left > record.acting else []
    by_text = {release.text: release for release in releases}
    return tuple(by_text.values())[-REJECTED_MAX:]
