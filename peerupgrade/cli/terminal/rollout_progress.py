"""Describes the progress of a rollout, for several commands."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from peerupgrade.api.client import Client
from peerupgrade.api.concerns import find_concerns, make_headline
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import Rollout, RolloutMember, Upgrade
from peerupgrade.cli.terminal.descriptions import concern_lines, progress_bar
from peerupgrade.cli.terminal.values import counted, plain, span

_LASTING_REPORTS = 2
_NAMED_MAX = 10  # more nodes that are down are counted by their step


async def headline_text(
    client: Client, blockers: Sequence[Blocker] | None, upgrade: Upgrade
) -> str:
    """Say whether an operator is needed. Outside of an upgrade, a stopped node is no blocker."""
    members = (await client.members()).members if blockers == () else ()
    return plain(make_headline(blockers, upgrade.rollout, members, upgrade.now_ms).text)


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
    if rollout is not None:
        return f"{rollout.task or rollout.version}: {short_progress(rollout)}"
    return "waiting until every node has switched" if upgrade.switch_pending else ""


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
        return "starting"
    if (member.step, member.step_state) == ("prepare", "ended"):
        return "prepared"
    state = "" if member.step_state in ("running", None) else f" {plain(member.step_state)}"
    return f"{plain(member.step)}{state}"


def _bar(rollout: Rollout) -> str:
    unknown = rollout.done is None or rollout.total is None
    return progress_bar(None if unknown else (rollout.done or 0) / max(1, rollout.total or 0))
