"""Keeps advice from spreading a bad release, or taking down the last host that serves (R80).

Theory of operation: a blocker knows only its own member, so its remedies can be right for that
member and wrong for the cluster. "Install the newest release" is harmful while that release crashes
elsewhere. All advice therefore passes through here, where the whole cluster is known.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache, partial

from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.liveness.conditions import MemberCondition, condition_of
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import advised, groups
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.member import Member, MembershipState, is_healthy
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import (
    fails_with,
    is_drained,
    is_failing,
    is_in_doubt,
)
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, has_rollout
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import ROLL_BACK, ROLL_OUT_FIX, Act, If, Way, run, wait
from peerupgrade.core.raising.blockers import highest_installed
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.budget import rollout_budget
from peerupgrade.core.rollout.bystanders import failed_bystanders
from peerupgrade.core.rollout.members import pending_names
from peerupgrade.core.rollout.rollback import (
    end_rollback_early,
    failing_with_older,
    rollback_target,
)

_GOES_ON = (Act.SKIP, Act.RESUME, Act.CHANGE, Act.END_BAKE, Act.RELEASE)
_STARTS = (TurnStep.RESTART, TurnStep.RETURN)


def failing_members(snapshot: Snapshot, liveness: Liveness) -> list[Member]:
    """Return the members that are in service, although their program is known to fail."""
    failing = groups.members_where(snapshot, _shows_errors)
    return [member for member in failing if _is_in_service(member) and liveness.is_alive(member.id)]


def _shows_errors(member: Member) -> bool:
    """True from the first failed probe on, although that is not yet enough for any decision."""
    return is_failing(member) or (is_healthy(member.health) and is_in_doubt(member))


def _is_in_service(member: Member) -> bool:
    return member.membership is MembershipState.SERVING and not is_drained(member)


def _has(release: Version, member: Member) -> bool:
    return member.installed == release


def _is_too_new(release: Version, oldest: Version, member: Member) -> bool:
    return _has(release, member) and member.lowest > oldest


def with_caution(
    blockers: Iterable[Blocker], snapshot: FormedSnapshot, liveness: Liveness
) -> Iterator[Blocker]:
    """Yield the blockers without the remedies that would do harm, and with a rollback instead."""
    ahead = _release_ahead(snapshot)
    rollout = snapshot.record.rollout
    is_spreading = rollout is not None and rollout.phase.goes_forward and snapshot.verified
    goes_back = rollout is not None and (ahead is None or rollout.kind is RolloutKind.DOWNGRADE)
    doubt_about = cache(partial(_doubt, snapshot))

    def doubt(way: Way) -> str:
        if isinstance(way.command, advised.RollOut):
            return doubt_about(way.command.version)
        if way.act == Act.INSTALL:
            return doubt_about(format_version(snapshot.record.scheme, way.arguments[0]))
        return doubt_about(ahead) if way.act in _GOES_ON and not way.condition else ""

    for blocker in _with_remedy_to_stop(blockers, snapshot):
        ways = [way for way in blocker.ways if not _does_harm(way, snapshot, liveness)]
        if goes_back and liveness.is_alive(blocker.subject):  # the last host may be the cause
            dropped = (way for way in blocker.ways if way.act == Act.SKIP and way not in ways)
            ways += [way.only(If.VICTIM) for way in dropped]
        if is_spreading and doubt_about(ahead):  # an exclusion would remove what holds it back
            ways = [ROLL_BACK if way.act == Act.EXCLUDE else way for way in ways]
        ways = [_with_outage_named(way, snapshot) for way in ways]
        risky = [way for way in ways if doubt(way)]
        ways = [way for way in ways if way not in risky]
        ways += [way.only(If.TRUSTED) if way.act in _GOES_ON else ROLL_OUT_FIX for way in risky]
        if why := doubt(blocker.ways[0]):
            yield replace(blocker.noting(why, why), ways=(ROLL_BACK, ROLL_OUT_FIX, *ways))
        else:
            yield replace(blocker, ways=tuple(ways) or (wait("wait until another node serves"),))


def _with_outage_named(way: Way, snapshot: FormedSnapshot) -> Way:
    """Say so if an exclusion leaves a rollout with one member, which it then takes down."""
    if way.act != Act.EXCLUDE or len(snapshot.members) != len(way.nodes) + 1:
        return way
    last = snapshot.members.keys() - set(way.nodes)
    if len(last) != 1 or not last <= pending_names(snapshot):
        return way
    return way.to(f"go on with {min(last)} alone, which has no other node to serve during its turn")


def _with_remedy_to_stop(
    blockers: Iterable[Blocker], snapshot: FormedSnapshot
) -> Iterable[Blocker]:
    """Add the remedy for the case that the target of a rollback fails, too."""
    if not has_rollout(snapshot) or not groups.names_where(snapshot, _is_troubled):
        return blockers
    failed = failing_with_older(snapshot, rollback_target(snapshot))
    if not failed:
        return blockers
    stop = end_rollback_early(snapshot).only(If.OLDER_BROKEN)
    goes_back, has_more = snapshot.record.rollout.takes_all_back, bool(pending_names(snapshot))

    def with_choice(blocker: Blocker) -> Blocker:
        ways = blocker.ways
        goes_on = [way for way in ways if way.act in (Act.SKIP, Act.RESUME)]
        if not goes_back:
            ways = (*ways, stop.only(If.BOTH_BROKEN)) if ROLL_BACK in ways else ways
        elif not has_more:
            ways = tuple(way.to("end the rollback") if way in goes_on else way for way in ways)
            if blocker.subject in failed:
                ways += _return_to_newer(snapshot.members[blocker.subject], stop)
        elif goes_on or blocker.subject in failed:
            kept = (way for way in ways if way.act != Act.ABORT and way not in goes_on)
            ways = (*kept, stop, *(way.only(If.OLDER_WORKS) for way in goes_on))
        return replace(blocker, ways=ways)

    return map(with_choice, blockers)


def _return_to_newer(member: Member, stop: Way) -> tuple[Way, ...]:
    """Return the remedy that gives a member its newer release again, if that had worked there."""
    progress = member.turn_progress
    if progress is None or not progress.may_return:
        return ()
    again = run(advised.RollOut(progress.before))
    return (replace(stop, purpose="").before(wait("wait until the rollback has ended"), again),)


def _is_troubled(member: Member) -> bool:
    turn = member.turn_progress
    return is_failing(member) or (turn is not None and turn.state is TurnState.FAILED)


def _release_ahead(snapshot: FormedSnapshot) -> Version | None:
    """Return the release that the cluster gets if it goes on; None during a rollback."""
    rollout = snapshot.record.rollout
    if rollout is None or rollout.kind.keeps_versions:
        return highest_installed(snapshot)
    return None if rollout.phase is RolloutPhase.ROLLING_BACK else rollout.version


def _doubt(snapshot: FormedSnapshot, release: Version | None) -> str:
    """Say what speaks against a release, or return "". The active one is needed in any case."""
    record = snapshot.record
    if release is None or release <= record.acting:
        return ""
    if is_rejected_release(record, release):
        holders = groups.join_members(snapshot, groups.names_where(snapshot, _has, release))
        return f"{release} was rejected" + (f", and is on {holders}" if holders else "")
    if failing := groups.names_where(snapshot, fails_with, release):
        return f"{release} fails on {groups.join_members(snapshot, failing)}"
    if groups.names_where(snapshot, _is_too_new, release, record.acting):
        return f"{release} does not support {record.acting}"
    if has_rollout(snapshot) and failed_bystanders(snapshot):
        return f"older nodes fail beside {release}"
    pause = record.rollout.pause if record.rollout is not None else None
    if (
        pause is not None
        and pause.faulty_node in snapshot.excluded
        and pause.faulty_node not in snapshot.members
    ):
        return f"{pause.faulty_node} was excluded since"
    is_crashing = any(crash.installed == release for crash in snapshot.crashes)
    return f"{release} has crashed" if is_crashing else ""


def _does_harm(way: Way, snapshot: FormedSnapshot, liveness: Liveness) -> bool:
    rollout = snapshot.record.rollout
    if way.act == Act.SKIP and rollout is not None and rollout.kind is RolloutKind.DOWNGRADE:
        # A lower acting version needs every member's answer, so the rollback would stall.
        must_answer = rollout.version < snapshot.record.acting or not snapshot.record.is_settled
        if must_answer and not all(map(liveness.is_alive, way.nodes)):
            return True
    return _takes_last(way, snapshot, liveness)


def _takes_last(way: Way, snapshot: FormedSnapshot, liveness: Liveness) -> bool:
    """True if a remedy would stop the only member that serves, while the cluster has others."""
    if isinstance(way.command, advised.Change):
        return bool(dict(way.command.changes).get("budget", 0) >= max(1, len(snapshot.members)))
    is_about_one = way.act in (Act.INSTALL, Act.SKIP) and len(way.nodes) == 1
    if not (is_about_one or way.act == Act.RESUME) or len(snapshot.members) == 1:
        return False
    idle = groups.names_where(snapshot, _is_idle, groups.record_without_turns(snapshot))
    down = idle | liveness.unreachable
    if len(down) != len(snapshot.members) - 1:
        return False
    (last,) = snapshot.members.keys() - down
    if way.act == Act.INSTALL:
        return way.nodes == (last,)
    if way.act == Act.RESUME and has_rollout(snapshot) and rollout_budget(snapshot) <= len(down):
        return False
    # A skip frees the budget even if its node does not come back.
    skipped = [snapshot.members[name] for name in way.nodes if name in down]
    stays_down = way.act == Act.RESUME or any(_stays_down(one, liveness) for one in skipped)
    return stays_down and last in pending_names(snapshot)


def _stays_down(member: Member, liveness: Liveness) -> bool:
    turn = member.turn_progress
    has_failed = turn is not None and turn.state is TurnState.FAILED and turn.step in _STARTS
    is_untried = turn is not None and turn.state is TurnState.RUNNING and turn.has_installed
    return has_failed or is_untried or is_in_doubt(member) or not liveness.is_alive(member.id)


def _is_idle(record: ClusterRecord, member: Member) -> bool:
    condition = condition_of(record, member)
    is_up = not condition.counts_as_down or condition is MemberCondition.SWITCHING
    return not is_up or is_in_doubt(member)
