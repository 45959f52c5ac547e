"""Describes the progress of a rollout, for several commands."""

from __future__ import annotations

from collections import defaultdict
from functools import partial

from peerupgrade.api.assessed import concerns_of
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import Rollout, RolloutMember, Upgrade
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.terminal.descriptions import concern_lines, progress_bar
from peerupgrade.cli.terminal.values import plain, span
from peerupgrade.core.explain.delays import is_delay, is_failure, is_work_between_turns
from peerupgrade.core.model.names import NAMES_IN_HISTORY_MAX, join_names, names_in_prose
from peerupgrade.core.model.rollout_kinds import RolloutOutcome
from peerupgrade.core.model.step_names import shown_step

_LASTING_REPORTS = 2
_REPEATED_CHARS_MAX = 30  # a longer error is told only once on a screen
_NAMED_MAX = 10  # more nodes that are down are counted by their step
_IS_NEXT = "is next"


def without_errors(text: str, rollout: Rollout, told: str) -> str:
    """Remove the long errors of nodes from `text`, if the screen already has them in `told`."""
    for member in rollout.members:
        for note in (member.note, member.health.note if member.health is not None else ""):
            if len(note) > _REPEATED_CHARS_MAX and plain(note) in told:
                text = text.replace(f": {plain(note)}", "")
    return text


def failures(upgrade: Upgrade) -> dict[str, str]:
    """Return what is wrong with each node whose step or program has failed."""
    return {
        plain(blocker.subject): plain(blocker.evidence)
        for blocker in upgrade.blockers
        if is_failure(blocker)
    }


def with_failed_nodes(text: str, upgrade: Upgrade) -> str:
    """Add the nodes that fail by now to a text about a pause, if there are several."""
    failed = failures(upgrade)
    names = join_names(failed, NAMES_IN_HISTORY_MAX)
    return f"{text}; failing now: {names}" if len(failed) > 1 else text


def timeout_text(upgrade: Upgrade) -> str:
    """Say what `--wait` was still waiting for when its time was over."""
    if upgrade.is_outdated:
        return "the store does not answer or is not verified, so the outcome is not known"
    if upgrade.rollout is not None:
        return "the rollout goes on"
    if upgrade.switch_pending:
        return "the rollout has ended, but not every node has switched to its version"
    return "the rollout has ended, but a migration or a program is still in doubt"


def goal_text(rollout: Rollout) -> str:
    """Describe what a rollout does on every node, such as "to VERSION" or "task NAME"."""
    if rollout.kind.keeps_versions:
        return f"task {plain(rollout.task)}"
    # A rollback keeps the version of its rollout, which is the release that it removes.
    return f"{'back from' if rollout.rollback else 'to'} {plain(rollout.version)}"


def short_progress(rollout: Rollout) -> str:
    """Return a rollout's progress bar, followed by the busy nodes, grouped by their step."""
    names_by_step: defaultdict[str, list[str]] = defaultdict(list)
    for member in filter(is_busy, rollout.members):
        names_by_step[step_text(member)].append(plain(member.name))
    are_named = sum(map(len, names_by_step.values())) <= _NAMED_MAX
    parts = [_bar(rollout)]
    for step, names in names_by_step.items():
        nodes = names_in_prose(names, _NAMED_MAX) if are_named else counted(len(names), "node")
        if step == _IS_NEXT and len(names) > 1:
            parts.append(f"{nodes} are next")
        else:
            parts.append(f"{step} on {nodes}" if step.endswith(" failed") else f"{nodes} {step}")
    return ", ".join(parts)


def waiting_text(upgrade: Upgrade) -> str:
    """Return the progress line that `--wait` prints, or "" if there is nothing to wait for."""
    rollout = upgrade.rollout
    if upgrade.verified is False:
        return "waiting until the nodes have verified the store, which may have lost writes"
    if rollout is None:
        return "waiting until every node has switched" if upgrade.switch_pending else ""
    release = f"rollback of {rollout.version}" if rollout.rollback else rollout.version
    what = rollout.task if rollout.kind.keeps_versions else release
    is_idle = not any(map(is_busy, rollout.members))
    work = partial(is_work_between_turns, converts_back=bool(upgrade.converting_back_from))
    waits = [blocker.evidence for blocker in upgrade.blockers if is_idle and work(blocker)]
    return ", ".join([f"{what}: {short_progress(rollout)}", *waits[:1]])


def finished_text(upgrade: Upgrade, rollout_id: str) -> str:
    """Return the final progress line of `--wait`, for a rollout that has ended as intended."""
    ended = next(
        candidate
        for candidate in (upgrade.last_rollout, upgrade.last_task)
        if candidate and candidate.id == rollout_id
    )
    is_rollback = ended.outcome == RolloutOutcome.ROLLED_BACK
    release = f"rollback of {ended.version}" if is_rollback else ended.version
    what = ended.task if ended.turn_kind.keeps_version else release
    return f"{what}: {progress_bar(1.0)}"


def rollout_text(upgrade: Upgrade, rollout: Rollout) -> str:
    """Describe a rollout's progress, with the remaining time unless a wait has no known end."""
    delays = [blocker for blocker in upgrade.blockers if _is_delay(blocker, rollout)]
    is_known = rollout.remaining_s and all(blocker.until_ms for blocker in delays)
    left = f", about {span(rollout.remaining_s)} left" if is_known else ""
    verb = "rolled back" if rollout.rollback else "done"
    count = f"{plain(rollout.done)} of {plain(rollout.total)} nodes {verb}"
    return f"{_bar(rollout)}, {count}{', waiting' if delays else ''}{left}"


def _is_delay(blocker: Blocker, rollout: Rollout | None) -> bool:
    # Of all phases of a rollout, only a probation needs the acting version to rise.
    needs_raise = rollout is None or (
        bool(rollout.strategy and rollout.strategy.probation_s) and not rollout.rollback
    )
    return is_delay(blocker, needs_raise=needs_raise)


class Delays:
    """Tracks why a rollout is waiting, so that `--wait` prints only the reasons that last.

    Urgent reasons, which need an operator, always count. Others, such as a period without upgrades,
    count only while no node is being upgraded.
    """

    def __init__(self) -> None:
        # For each blocker's code and nodes, the number of consecutive polls that showed it.
        self._reports: dict[tuple[str, tuple[str, ...]], int] = {}

    def lasting(self, upgrade: Upgrade) -> list[str]:
        """Return a line for each reason to wait that has just lasted for two polls in a row."""
        rollout = upgrade.rollout
        is_idle = rollout is not None and not any(map(is_busy, rollout.members))
        delays = (blocker for blocker in upgrade.blockers if _is_delay(blocker, rollout))
        concerns = {(concern.code, concern.subjects): concern for concern in concerns_of(delays)}
        self._reports = {
            key: self._reports.get(key, 0) + 1
            for key in concerns
            if is_idle or concerns[key].urgent
        }
        return [
            "waits: " + " ".join(concern_lines(concerns[key]))
            for key, reports in self._reports.items()
            if reports == _LASTING_REPORTS
        ]


def has_step(member: RolloutMember) -> bool:
    """True if a node is being upgraded, or has begun its prepare step."""
    return member.state == "in_progress" or (member.state == "waiting" and member.step is not None)


def is_busy(member: RolloutMember) -> bool:
    """True if a node is in an upgrade step that has not ended, rather than only waiting."""
    return has_step(member) and member.step_state != "ended"


def step_text(member: RolloutMember) -> str:
    """Describe a node's current upgrade step, adding the step's state unless that is "running"."""
    if member.step is None:
        return _IS_NEXT
    if (member.step, member.step_state) == ("prepare", "ended"):
        return "prepared"
    state = "" if member.step_state in ("running", None) else f" {plain(member.step_state)}"
    return f"{plain(shown_step(member.step))}{state}"


def _bar(rollout: Rollout) -> str:
    unknown = rollout.done is None or rollout.total is None
    return progress_bar(None if unknown else (rollout.done or 0) / max(1, rollout.total or 0))
