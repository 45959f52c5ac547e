"""Describes the progress of a rollout, for several commands."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from peerupgrade.api.client import Client
from peerupgrade.api.concerns import find_concerns, make_headline
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import Rollout, RolloutMember, Upgrade
from peerupgrade.cli.terminal.descriptions import concern_lines, progress_bar
from peerupgrade.cli.terminal.values import plain, span
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.reasons import rollout_reasons
from peerupgrade.wording.sentences import counted

_LASTING_REPORTS = 2
_REPEATED_CHARS_MAX = 30  # a longer error is told only once on a screen
# These explain why a rollout takes no node down for a while.
_TIMED = (rollout_reasons.soaking.code, rollout_reasons.baking.code)
_HEADLINE_CHARS_MAX = 60  # of evidence, which then fits on the first line
_NAMED_MAX = 10  # more nodes that are down are counted by their step


async def headline_text(
    client: Client, blockers: Sequence[Blocker] | None, upgrade: Upgrade, *, brief: bool = False
) -> str:
    """Say whether an operator is needed. Outside of an upgrade, a stopped node is no blocker.

    With `brief`, an error is only named, because the screen lists the blockers below.
    """
    members = (await client.members()).members if blockers == () else ()
    headline = make_headline(blockers, upgrade.rollout, members, upgrade.now_ms)
    text = headline.text
    for one in (blockers or ()) if brief and headline.state == "urgent" else ():
        if len(one.evidence) > _HEADLINE_CHARS_MAX:
            about = f" ({one.subject})" if one.subject else ""
            text = text.replace(one.evidence, f"{one.code.replace('_', ' ')}{about}, see below")
    return plain(text)


def without_errors(text: str, rollout: Rollout, told: str, where: str) -> str:
    """Refer to the errors of nodes that `told` has, instead of repeating them in `text`.

    `where` says where the screen has them: "above" or "below".
    """
    for member in rollout.members:
        if member.step is not None:  # the store has the exact name of the step
            name = plain(member.name)
            text = text.replace(f"{name}: {member.step} ", f"{name}: {shown_step(member.step)} ")
        for note in (member.note, member.health.note if member.health is not None else ""):
            if len(note) > _REPEATED_CHARS_MAX and plain(note) in told:
                text = text.replace(f": {plain(note)}", f", see {where}")
    return text


def goal_text(rollout: Rollout) -> str:
    """Describe what the rollout does on every node."""
    return f"task {plain(rollout.task)}" if rollout.task else f"to {plain(rollout.version)}"


def short_progress(rollout: Rollout) -> str:
    """Describe the progress, with the current step of each node that is down."""
    busy = [member for member in rollout.members if is_busy(member)]
    if len(busy) <= _NAMED_MAX:
        parts = [f"{plain(member.name)} {step_text(member)}" for member in busy]
    else:
        counts = Counter(map(step_text, busy))
        parts = [f"{counted(count, 'node')} {step}" for step, count in counts.items()]
    return ", ".join([_bar(rollout), *parts])


def waiting_text(upgrade: Upgrade) -> str:
    """Describe what `--wait` waits for now; "" if the response does not tell."""
    rollout = upgrade.rollout
    if rollout is None:
        return "waiting until every node has switched" if upgrade.switch_pending else ""
    what = rollout.task or f"{'rollback of ' if rollout.rollback else ''}{rollout.version}"
    is_idle = not any(map(is_busy, rollout.members))
    waits = [one.evidence for one in upgrade.blockers if is_idle and one.code in _TIMED]
    return ", ".join([f"{what}: {short_progress(rollout)}", *waits[:1]])


def finished_text(upgrade: Upgrade, rollout_id: str) -> str:
    """Return the last line of progress, for a rollout that has ended as it was meant to."""
    ended = next(
        one for one in (upgrade.last_rollout, upgrade.last_task) if one and one.id == rollout_id
    )
    what = (
        ended.task or f"{'rollback of ' if ended.outcome == 'rolled back' else ''}{ended.version}"
    )
    return f"{what}: {progress_bar(1.0)}"


def rollout_text(upgrade: Upgrade, rollout: Rollout) -> str:
    """Describe the progress; the remaining time only while nothing waits for an operator."""
    waits = not all(one.in_progress for one in upgrade.blockers)
    left = f", about {span(rollout.remaining_s)} left" if rollout.remaining_s else ""
    verb = "rolled back" if rollout.rollback else "done"
    count = f"{plain(rollout.done)} of {plain(rollout.total)} nodes {verb}"
    return f"{_bar(rollout)}, {count}{', waiting: see below' if waits else left}"


class Delays:
    """What a rollout waits for: a freeze while no node is down, or at any time an operator."""

    def __init__(self) -> None:
        # Code and subjects -> consecutive reports.
        self._reports: dict[tuple[str, tuple[str, ...]], int] = {}

    def lasting(self, upgrade: Upgrade) -> list[str]:
        """Describe what the last report had, too, each once."""
        rollout = upgrade.rollout
        is_idle = rollout is not None and not any(map(is_busy, rollout.members))
        found = {
            (one.code, one.subjects): one
            for one in find_concerns(upgrade.blockers)
            if not one.in_progress
        }
        self._reports = {
            key: self._reports.get(key, 0) + 1 for key in found if is_idle or found[key].urgent
        }
        return [
            "waits: " + " ".join(concern_lines(found[key]))
            for key, reports in self._reports.items()
            if reports == _LASTING_REPORTS
        ]


def has_step(member: RolloutMember) -> bool:
    """True if the node is being upgraded, or prepares for it."""
    return member.state == "in_progress" or (member.state == "waiting" and member.step is not None)


def is_busy(member: RolloutMember) -> bool:
    """True unless the node only waits, for example with the version prepared."""
    return has_step(member) and member.step_state != "ended"


def step_text(member: RolloutMember) -> str:
    """Describe the current step of a node upgrade, with its state unless it runs."""
    if member.step is None:
        return "is next"
    if (member.step, member.step_state) == ("prepare", "ended"):
        return "prepared"
    state = "" if member.step_state in ("running", None) else f" {plain(member.step_state)}"
    return f"{plain(shown_step(member.step))}{state}"


def _bar(rollout: Rollout) -> str:
    unknown = rollout.done is None or rollout.total is None
    return progress_bar(None if unknown else (rollout.done or 0) / max(1, rollout.total or 0))
