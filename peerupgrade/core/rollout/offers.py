"""Removes from advice the commands that the cluster would refuse now (R79).

Theory of operation: a remedy (`Way`) that names a command is checked by passing that command to
`apply_command`, without sending the result to the store. The same code decides when an operator
gives the command, so advice and refusals cannot disagree.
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
from peerupgrade.core.rollout.members import are_all_ephemeral, names_in_turn
from peerupgrade.core.rollout.rollback import failing_with_older, rollback_target
from peerupgrade.core.rollout.rollback_command import StartDowngrade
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
    """Return the command that a remedy stands for, applied to the first of its nodes.

    The result is None if `apply_command` does not handle the remedy, or if it names no valid
    version.
    """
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
        Act.RETRY: commands.RetryNode(node, by, unprepared="--unprepared" in way.arguments),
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
    """Decides which remedies may be offered in one state of the cluster."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._offered = cache(self._offer)  # many blockers name the same remedy
        self._answers: defaultdict[object, list[bool]] = defaultdict(list)

    def of(self, ways: Iterable[Way], kind: str = "") -> Ways:
        """Return the remedies that are possible now, with the version of each rollback filled in.

        Checking one command can take time in proportion to the number of members. So a command is
        checked only for the first few nodes with a blocker of one `kind`. Further nodes get the
        last answer.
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
        """Return the remedy as it should be shown, or None if it must not be offered."""
        snapshot = self._snapshot
        # A remedy with `words` is not a command, so it is possible even with an unverified store.
        # The commands that should follow it may not be.
        if way.words and not snapshot.verified:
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
            # Interrupting the repair of a partial install could put that install into service.
            return None
        if not is_formed(snapshot):
            return _accepted(snapshot, way, snapshot.record.scheme)
        completed = _with_version(snapshot, way)
        if completed and completed.act == Act.ROLLBACK and _target_fails(snapshot, completed):
            # The older release is failing, too. Only the operator can tell whether it would work
            # again, so the advice states that condition.
            completed = completed.only(If.OLDER_WORKS)
        return completed and _accepted(snapshot, completed, snapshot.record.scheme)


def _with_version(snapshot: FormedSnapshot, way: Way) -> Way | None:
    """Fill in the version of a rollback; return None if the remedy is not possible.

    If all members are ephemeral, a rollout or a rollback becomes advice to use the platform that
    runs their containers.
    """
    goes_back = way.act == Act.ROLLBACK and all(word.startswith("--") for word in way.arguments)
    if not goes_back and (way.act, way.arguments) != (Act.ROLL_OUT, (A_WORKING_RELEASE,)):
        return way
    record, on_platform = snapshot.record, are_all_ephemeral(snapshot.members.values())
    if not goes_back:
        if on_platform:
            return DEPLOY_FIX
        can_begin = snapshot.members and not (record.rollout or record.downgrade)
        return way if can_begin else None
    if (target := rollback_target(snapshot)) is None:
        return None
    if on_platform and target >= record.acting:
        return install(target, words=f"let the platform deploy {target} again")
    return replace(way, arguments=(str(target), *way.arguments))


def _target_fails(snapshot: FormedSnapshot, rollback: Way) -> bool:
    """True if the release at which this rollback would end is failing on some members."""
    release = format_version(snapshot.record.scheme, rollback.arguments[0])
    goes_further = any(way.act == Act.ROLLBACK for way in rollback.then)
    return not goes_further and bool(failing_with_older(snapshot, release))


def _accepted(snapshot: Snapshot, way: Way, scheme: str) -> Way | None:
    """Return the remedy if its command would be accepted now, and None if it would be refused.

    For a rollback that only a running rollout prevents, the result is the advice to abort that
    rollout first.
    """
    command = command_of(way, scheme, "")
    try:
        if command is not None:
            # This is a dry run: the request is discarded, and only a refusal matters.
            commands.apply_command(snapshot, command)
    except Refusal as refused:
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
    """True if a remedy would interrupt a node while it replaces a partial install."""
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
