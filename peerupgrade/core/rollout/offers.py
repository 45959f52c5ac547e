"""Keeps advice to the commands that would be accepted now.

Theory of operation: each advised command is put to the very rule that decides about it when an
operator gives it, so advice and refusals cannot disagree.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from functools import cache
from itertools import takewhile

from msgspec.structs import replace

from peerupgrade.core.calendar.windows import ALWAYS
from peerupgrade.core.data.progress import format_version
from peerupgrade.core.messages.requests import (
    SetBake,
    SetDowngrade,
    SetFreezes,
    SetRepartition,
    SetRollout,
)
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.ways import (
    A_WORKING_RELEASE,
    ASK_WHY,
    DEPLOY_FIX,
    Act,
    If,
    Refusal,
    Way,
    Ways,
    install,
)
from peerupgrade.core.raising.blockers import highest_installed
from peerupgrade.core.raising.downgrade import (
    RequestDowngrade,
    check_obstacles,
    unverified_obstacle,
)
from peerupgrade.core.raising.freezes import RemoveFreeze
from peerupgrade.core.rollout import commands
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.core.rollout.downgrade import StartDowngrade
from peerupgrade.core.rollout.members import are_all_ephemeral, names_in_turn
from peerupgrade.core.rollout.rollback import failing_with_older, rollback_target
from peerupgrade.errors import PeerUpgradeError

CommandRequest = SetRollout | SetDowngrade | SetFreezes | SetBake | SetRepartition
_CHECKS_PER_KIND_MAX = 10
_CHANGES: dict[str, tuple[str, object]] = {
    "--canary": ("canary", 0),
    "--bake": ("bake_ms", 0),
    "--soak": ("soak_ms", 0),
    "--probation": ("probation_ms", 0),
    "--not-before": ("not_before", ""),
    "--window": ("windows", (ALWAYS,)),
}


def command_of(way: Way, scheme: str, by: str) -> commands.OperatorCommand | None:
    """Return the command that a way has for its first node; None if other rules decide on it."""
    node, now, first = "".join(way.nodes[:1]), "--now" in way.arguments, "".join(way.arguments[:1])
    if way.act in (Act.ROLLBACK, Act.ROLL_OUT, Act.DOWNGRADE):
        version = format_version(scheme, first) if first != A_WORKING_RELEASE else None
        if version is None:
            return None
        if way.act == Act.ROLL_OUT:
            return commands.StartRollout(version, by)
        only_acting = RequestDowngrade(version, by, converts_back="--convert-back" in way.arguments)
        return only_acting if way.act == Act.DOWNGRADE else StartDowngrade(version, by, now=now)
    if way.act == Act.CHANGE:
        if first == "--budget":
            return commands.ChangeRollout({"budget": int(way.arguments[1])}, by)
        return commands.ChangeRollout(dict(map(_CHANGES.__getitem__, way.arguments[::2])), by)
    known: dict[str, commands.OperatorCommand] = {
        Act.RETRY: commands.RetryNode(node, by),
        Act.SKIP: commands.SkipNode(node, by, now=now),
        Act.RESUME: commands.ResumeRollout(by),
        Act.PAUSE: commands.PauseRollout(by, "errors"),
        Act.ABORT: commands.AbortRollout(by, now=now),
        Act.RESTART: commands.StartTask("restart", by),
        Act.END_BAKE: EndBake(by),
        Act.UNFREEZE: RemoveFreeze(first.strip("'"), by),
    }
    return known.get(way.act)


class Offers:
    """Decides which ways may be offered in one state of the cluster."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._offered = cache(self._offer)  # many blockers name the same way
        self._answers: defaultdict[object, list[bool]] = defaultdict(list)

    def of(self, ways: Iterable[Way], kind: str = "") -> Ways:
        """Return the ways that are open now, with the version of a rollback named.

        Asking a rule can take time for each member. So once many blockers of one `kind` have had a
        command checked for their nodes, the further ones get the last answer.
        """
        offered = []
        for way in ways:
            answers = self._answers[kind, way.act, way.arguments] if way.nodes else []
            if len(answers) < _CHECKS_PER_KIND_MAX:
                answers.append((found := self._offered(way)) is not None)
            else:
                found = way if answers[-1] else None
            offered.append(found)
        return tuple(dict.fromkeys(filter(None, offered)))

    def _offer(self, way: Way) -> Way | None:
        snapshot = self._snapshot
        if way.words and not snapshot.verified:  # a repair is possible, but no command after it
            return replace(way, then=tuple(takewhile(self._offered, way.then)))
        if way.words or snapshot.record is None:
            return way
        if not snapshot.verified:  # members may be excluded once they have had time to report
            is_early = snapshot.is_change_unnoticed or snapshot.now_ms < snapshot.quarantine_ends_ms
            return way if way.act == Act.EXCLUDE and not is_early else None
        if (
            "--now" in way.arguments
            and not way.condition
            and _would_leave_partial_install(snapshot, way)
        ):
            return None  # mutant: R80 half
        if not is_formed(snapshot):
            return _accepted(snapshot, way, snapshot.record.scheme)
        completed = _with_version(snapshot, way)
        if completed and completed.act == Act.ROLLBACK and _target_fails(snapshot, completed):
            completed = completed.only(If.OLDER_WORKS)  # mutant: R80 target
        return completed and _accepted(snapshot, completed, snapshot.record.scheme)


def _with_version(snapshot: FormedSnapshot, way: Way) -> Way | None:
    """Name the version of a rollback. A cluster of containers gets releases from its platform."""
    goes_back = way.act == Act.ROLLBACK and all(word.startswith("--") for word in way.arguments)
    if not goes_back and (way.act, way.arguments) != (Act.ROLL_OUT, (A_WORKING_RELEASE,)):
        return way
    record, on_platform = snapshot.record, are_all_ephemeral(snapshot.members.values())
    if not goes_back:
        can_begin = snapshot.members and not (record.rollout or record.downgrade)
        return DEPLOY_FIX if on_platform else way if can_begin else None
    if (target := rollback_target(snapshot)) is None:
        return None
    if on_platform and target >= record.acting:
        return install(target, words=f"let the platform deploy {target} again")
    return replace(way, arguments=(str(target), *way.arguments))


def _target_fails(snapshot: FormedSnapshot, rollback: Way) -> bool:
    """True if the release fails at which a rollback would end."""
    release = format_version(snapshot.record.scheme, rollback.arguments[0])
    goes_further = any(way.act == Act.ROLLBACK for way in rollback.then)
    return not goes_further and bool(failing_with_older(snapshot, release))


def _accepted(snapshot: Snapshot, way: Way, scheme: str) -> Way | None:
    command = command_of(way, scheme, "")
    try:
        if command is not None:
            commands.apply_command(snapshot, command)  # mutant: R79
    except Refusal as refused:  # a rollback may be open once the rollout was aborted
        detours = (other for other in refused.ways if other.act == Act.ABORT)
        acting = snapshot.record.acting if snapshot.record is not None else None
        newest = max(filter(None, (highest_installed(snapshot), acting)), default=None)
        has_work = isinstance(command, StartDowngrade) and newest and newest > command.version
        detour = next(detours, None) if has_work else None
        return None if detour is None else replace(detour, condition=way.condition)
    except PeerUpgradeError:
        return None
    return way


def _would_leave_partial_install(snapshot: Snapshot, way: Way) -> bool:
    """True if a way interrupts a node that is replacing half a release, which would then serve."""
    names = way.nodes or names_in_turn(snapshot)
    turns = (snapshot.members[name].turn_progress for name in names if name in snapshot.members)
    replacing = (turn for turn in turns if turn and (turn.is_undoing or turn.replaces_half))
    return not all(turn.has_installed and turn.state is TurnState.FAILED for turn in replacing)


def carry_out(snapshot: Snapshot, command: commands.OperatorCommand) -> CommandRequest:
    """Do what `apply_command` does, but let a refusal offer only commands that are accepted."""
    try:
        if not snapshot.verified:
            check_obstacles([unverified_obstacle(snapshot)])
        return commands.apply_command(snapshot, command)
    except Refusal as refused:
        ways = Offers(snapshot).of(refused.ways) or (ASK_WHY,)
        raise Refusal(refused.message, refused.rule, *ways) from None
