"""The command `rollback`, which installs an older release.

Theory of operation: during a rollout, the command begins the rollback of that rollout; see the
module `rollback`. Otherwise it begins a downgrade, which is a rollout of its own. The command names
the release to install, so repeating it does not go back any further.

No member may have a release below the acting version, and the older release must be able to read
everything that is stored. `raising/downgrade` ensures both: it lowers the acting version first, and
the same write to the store begins the rollout. If the acting version is low enough already, only
the rollout begins. The rollout takes no member down before all have confirmed the lower version,
and it keeps the acting version from rising until its end. Everything else is as in an upgrade.

If members have a step that gets the release ready, such as a download, the rollout begins first,
and the master asks for the lower acting version once all have prepared (R45). So a release that
they cannot get changes nothing.

Operators may have installed the older release by hand already, so that no node can serve. Then the
rollout has no turn to give, and the command only lowers the acting version. It still begins a
rollout, because lowering the version without a rollout leaves a hold that would stop the next
upgrade.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.messages.requests import SetDowngrade, SetRollout
from peerupgrade.core.model import advised
from peerupgrade.core.model.good_release import (
    ever_removed,
    good_release,
    is_build_of,
    is_rejected_release,
    is_too_late,
)
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.record import ClusterRecord, has_formed
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    ASK_WHY,
    Way,
    Ways,
    fix,
    install,
    look,
    run,
    wait,
)
from peerupgrade.core.raising.blockers import highest_installed
from peerupgrade.core.raising.downgrade import (
    AGAIN_AFTERWARDS,
    RequestDowngrade,
    check_obstacles,
    obstacles,
    request_downgrade,
    requested_obstacles,
)
from peerupgrade.core.raising.obstacles import Obstacle
from peerupgrade.core.reasons.rollout_reasons import in_progress, remedies_to_end
from peerupgrade.core.refusals import ephemeral_text
from peerupgrade.core.rollout.changes import (
    changes_of,
    check_has_effect,
    leave_out,
    replace_turn,
    with_rollout,
)
from peerupgrade.core.rollout.members import are_all_ephemeral, pending_members, takes_part
from peerupgrade.core.rollout.rollback import (
    end_rollback_early,
    failing_with_older,
    needs_repair,
    reopened_rollback,
    roll_back_all,
    rollback_target,
)
from peerupgrade.core.rollout.turns import turn_progress

SEE_VERSIONS = look("peerupgrade members lists the installed versions")
_WAIT_FOR_END = wait("wait until the rollout has ended")


class StartDowngrade(Struct, frozen=True):
    """The command to install an older version on every member, except those in `skip`.

    `strategy` has the options of the rollout, such as how many nodes may be down at once. Options
    that delay or roll back a newer version do not apply. With `now`, the running steps of the
    rollout that is rolled back are interrupted. With `converts_back`, documents in newer formats
    are converted back before any node is taken down. `is_unknown` says that the cluster has no
    record of the release, and that the operator has not confirmed it.
    """

    version: Version
    by: str
    reason: str = ""
    strategy: Strategy = ONE_BY_ONE
    skip: tuple[str, ...] = ()
    now: bool = False
    converts_back: bool = False
    is_unknown: bool = False


def start_downgrade(snapshot: Snapshot, command: StartDowngrade) -> SetDowngrade | SetRollout:
    """Return the request to the store that begins a rollout of an older version.

    If that version is below the acting version, the acting version is lowered before any node is
    taken down.

    Raises:
        RefusedError: Something forbids the downgrade; the message lists all obstacles.
        UnknownMemberError: The command asks to skip a node that is not a member.
    """
    check_obstacles(rollout_obstacles(snapshot, command))
    record = snapshot.record
    assert has_formed(record), "otherwise there was an obstacle"
    if (rollback := as_rollback(snapshot, command)) is not None:
        entry = HistoryKind.ROLLED_BACK, command.by, command.reason
        return SetRollout(record.revision, rollback, *entry)
    rollout = new_downgrade(snapshot, record, command)
    if rollout.version < record.acting and _prepares_first(snapshot, rollout):
        rollout = replace(rollout, lowers_later=True)
    elif rollout.version < record.acting:
        request = RequestDowngrade(
            rollout.version, command.by, command.reason, command.converts_back
        )
        return request_downgrade(snapshot, request, rollout)
    kind = f"{HistoryKind.DOWNGRADE_TO} {rollout.version}"
    return SetRollout(record.revision, rollout, kind, command.by, command.reason)


def as_rollback(snapshot: Snapshot, command: StartDowngrade) -> Rollout | None:
    """Return the rollback of the current or last rollout, if the command amounts to that.

    Once a rollout has ended, a downgrade is preferred, because it obeys all options. A rollback is
    used then only if a member needs a repair that a downgrade would miss.
    """
    if not is_formed(snapshot):
        return None
    record, rollout = snapshot.record, snapshot.record.rollout
    if rollout is None:
        back = reopened_rollback(snapshot, command.by, command.reason)
        if back is None or not pending_members(with_rollout(snapshot, back)):
            return None
        if not needs_repair(snapshot, back):
            return None
    elif rollout.kind.can_be_rolled_back:
        back = roll_back_all(snapshot, rollout, now=command.now)
        back = replace(back, aborted_by=command.by, is_ordered=True)
    else:
        return None
    good = good_release(record, back)
    if is_too_late(record, back) or not is_build_of(good, command.version):
        return None
    if rollout is not None and rollout.phase is RolloutPhase.ROLLING_BACK:
        # The rollback is running already. Starting it afresh would undo the pause and the skips
        # that operators have ordered since.
        return _repeated(snapshot, rollout, now=command.now)  # mutant: R40 repeated
    changes = changes_of(command.strategy)
    # A budget given as a number replaces a percentage that the upgrade had.
    if "budget" in changes:
        changes = {"budget_percent": 0, **changes}
    strategy = dataclasses.replace(back.strategy, **changes)
    return leave_out(snapshot, replace(back, strategy=strategy), command.skip)


def _repeated(snapshot: Snapshot, rollback: Rollout, *, now: bool) -> Rollout | None:
    """Return a running rollback after an operator has ordered it, too; None if nothing changes.

    It is no longer unattended. With `now`, the steps left over from its upgrade are interrupted.
    Nothing else changes, because a pause or a skip must outlast a repetition of the command.
    """
    changed = replace(rollback, is_ordered=True) if rollback.rolls_back_unattended else rollback
    for turn in rollback.turns if now else ():
        progress = turn_progress(snapshot.members.get(turn.node), turn)
        if turn.abandoned and not (progress and progress.is_restoring):
            changed = replace_turn(changed, replace(turn, interrupts=turn.interrupts + 1))
    return None if changed is rollback else changed


def _prepares_first(snapshot: Snapshot, rollout: Rollout) -> bool:
    """True if members get the older release ready, as by a download, before the version falls."""
    newer = (member for member in snapshot.members.values() if member.installed > rollout.version)
    return any(
        member.prepares and takes_part(member) and member.id not in rollout.skipped_set
        for member in newer
    )


def new_downgrade(snapshot: Snapshot, record: ClusterRecord, command: StartDowngrade) -> Rollout:
    """Build the rollout that installs an older version, without checking that it is allowed.

    Raises:
        RefusedError: One of the command's options would have no effect.
        UnknownMemberError: The command asks to skip a node that is not a member.
    """
    version = _build_before(snapshot, record, command.version)
    rollout = Rollout(record.next_id, version, command.by, command.reason, snapshot.now_ms)
    rollout = replace(
        rollout, strategy=command.strategy, downgrade=True, converts_back=command.converts_back
    )
    check_has_effect(rollout, changes_of(command.strategy))
    return leave_out(snapshot, rollout, command.skip)


def _build_before(snapshot: Snapshot, record: ClusterRecord, version: Version) -> Version:
    """Add the build that members had before their last turn, such as `+g1a2b`, to `version`.

    The version is returned as it is if it names a build already, or if no such build is known.
    """
    if version.build:
        return version
    last = (member.turn_progress for member in snapshot.members.values())
    replaced = (progress.before for progress in last if progress is not None)
    builds = (before for before in replaced if before == version)
    return next((build for build in builds if not is_rejected_release(record, build)), version)


def rollout_obstacles(snapshot: Snapshot, command: StartDowngrade) -> list[Obstacle]:
    """List everything that forbids this downgrade, including the lowering of the acting version."""
    version = command.version
    if not is_formed(snapshot) or not snapshot.verified:
        return obstacles(snapshot, version)
    record = snapshot.record
    if record.downgrade is None and as_rollback(snapshot, command) is not None:
        return []
    if record.rollout is not None:
        return [_running_rollout_obstacle(snapshot, record.rollout, command)]
    found = requested_obstacles(record)
    if not found and version < record.acting:
        found = obstacles(snapshot, version, converts_back=command.converts_back)
    newer = [member for member in snapshot.members.values() if member.installed > version]
    if not newer and version < record.acting:  # only the acting version is left to lower
        found += _unknown_release(snapshot, version)
    elif are_all_ephemeral(newer):
        names = [member.id for member in newer]
        way = install(
            version, *names, words="roll back with the platform that runs their containers"
        )
        if version < record.acting:
            flags = " --convert-back" if command.converts_back else ""
            way = fix(f"run `peerupgrade rollback {version}{flags} --wait`").before(way)
        evidence = ephemeral_text(names)
        if version == record.acting and record.bake is not None and not holds_of(record):
            evidence += (
                f"; {record.bake.version} is not active yet, but its bake time is running."
                " `peerupgrade hold --reason rollback` keeps it from becoming active meanwhile"
            )
        found.append(Obstacle(Rule.EPHEMERAL, evidence, (way,)))
    elif {member.id for member in newer if takes_part(member)} <= set(command.skip):
        evidence = f"no node has a newer version than {version}"
        if newer:
            evidence = f"every node with a newer version than {version} is skipped"
        found.append(Obstacle(Rule.NOTHING_TO_DO, evidence, (SEE_VERSIONS,)))
    elif command.is_unknown:
        found += _unproved_release(snapshot, command, newer)
    return found


def _unproved_release(
    snapshot: FormedSnapshot, command: StartDowngrade, newer: Iterable[Member]
) -> list[Obstacle]:
    """Return an obstacle unless every host gets an unknown release before anything changes.

    That is not enough for a release that exists, but was rolled back before it became active.
    """
    version, good = command.version, rollback_target(snapshot)
    hosts = (member for member in newer if takes_part(member) and member.id not in command.skip)
    blind = [one.id for one in hosts if not one.prepares or one.prepare_only_checks]
    if any(is_build_of(version, release) for release in ever_removed(snapshot.record)):
        evidence = f"{version} was rolled back, and the cluster has no record of acting at it"
    # A mistyped version would become the acting version, and a host would go down for it (R45).
    elif not blind:  # mutant: R45 unknown
        return []
    else:
        evidence = (
            f"the cluster has no record of {version}, and no prepare step on {join_names(blind)}"
            " could show that it exists"
        )
    ways = [run(advised.RollBack(good)).to("return to the last good release")] if good else []
    confirm = run(advised.RollBack(version, allow_unknown=True))
    ways.append(replace(confirm, condition=f"if {version} exists and works here"))
    return [Obstacle(Rule.UNKNOWN_RELEASE, evidence, tuple(ways))]


def _unknown_release(snapshot: FormedSnapshot, version: Version) -> list[Obstacle]:
    """Return an obstacle if there are no members, and no sign that the release exists (R45)."""
    if snapshot.members or version in (rollback_target(snapshot), refused_as_old(snapshot)):
        return []
    evidence = f"the cluster has no members, and no node has tried to join with {version}"
    way = fix(f"check the version, start a node with {version}, and repeat this command")
    return [Obstacle(Rule.NOTHING_TO_DO, evidence, (way,))]


def refused_as_old(snapshot: FormedSnapshot) -> Version | None:
    """Return the release that the store has refused last, if that was below the acting version."""
    refused = snapshot.refused_release
    if refused is None or refused.rule != Rule.INSTALLED_BELOW_ACTING:
        return None
    version = format_version(snapshot.record.scheme, refused.installed)
    return version if version is not None and version < snapshot.record.acting else None


def _running_rollout_obstacle(
    snapshot: FormedSnapshot, rollout: Rollout, command: StartDowngrade
) -> Obstacle:
    """Return the obstacle that a running rollout is to the command, with remedies that fit."""
    version, good = command.version, rollback_target(snapshot)
    evidence, again = in_progress(rollout), run(advised.RollBack(version))
    acting, first = snapshot.record.acting, again
    if version < acting < (highest_installed(snapshot) or acting):
        # The acting version cannot be lowered before the newer release is gone again.
        first = run(advised.RollBack(acting)).before(AGAIN_AFTERWARDS)
    ways: Ways = (after_abort(rollout, first),)
    if repeated_rollout(snapshot, command) is not None:
        evidence = f"the rollback to {version} has begun already"
        ways = (ASK_WHY,) if rollout.pause else (wait("wait for its end, or add --wait"), ASK_WHY)
    elif good and rollout.kind.can_be_rolled_back and not is_too_late(snapshot.record, rollout):
        evidence += f", and the last good release is {good}"
        if rollout.phase is not RolloutPhase.ROLLING_BACK:
            back = run(advised.RollBack(good))
            ways = (back.before(_WAIT_FOR_END, again) if version < good else back,)
        elif version > good:
            ways = remedies_to_end(rollout)
        elif failing_with_older(snapshot, good):  # that rollback may never end by itself
            stop = end_rollback_early(with_rollout(snapshot, rollout))
            ways = (stop.before(AGAIN_AFTERWARDS), *ways)
    return Obstacle(Rule.ROLLOUT_UNDER_WAY, evidence, ways)


def after_abort(rollout: Rollout, way: Way) -> Way:
    """Return the remedy of ending the rollout, followed by `way`, which the rollout blocks."""
    if rollout.phase.goes_forward:
        return run(advised.Abort()).before(_WAIT_FOR_END, way)
    return _WAIT_FOR_END.before(way)


def repeated_rollout(
    snapshot: FormedSnapshot, command: StartDowngrade
) -> Rollout | EndedRollout | None:
    """Return the current or last rollout if it does, or has done, what the command asks for."""
    record = snapshot.record
    last = record.rollout or record.rollout_end
    if last is None or last.phase is RolloutPhase.ABORTED:
        return None
    goal = last.version
    if last.phase is RolloutPhase.ROLLING_BACK:
        goal = good_release(record, last)
    elif last.kind is not RolloutKind.DOWNGRADE:
        return None
    left_out = map(snapshot.members.get, set(last.skipped).difference(command.skip))
    # A member that the rollout has skipped, but the command does not, still has to go back.
    covers_all = not any(member and member.installed > goal for member in left_out)
    return last if covers_all and is_build_of(goal, command.version) else None
