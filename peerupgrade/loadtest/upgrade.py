"""Takes a cluster through one upgrade under a scenario, and checks the raise while measuring it.

Every time counts from the moment at which the last node gets its new version or, after a restart,
asks to be admitted with it. No node may have switched before that, and every node must switch,
confirm, and hear of that version afterwards.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

from peerupgrade.core.model.names import join_names
from peerupgrade.loadtest.crowd import Crowd
from peerupgrade.loadtest.processes import Marks
from peerupgrade.loadtest.scenarios import Scenario
from peerupgrade.loadtest.store import StoreFacts

_MISSED = {
    "switched": "did not switch to {version}",
    "confirmed": "did not confirm {version}",
    "heard": "did not hear by gossip that {last} has {version}",
}
_NAMES_MAX = 20


@dataclass(frozen=True, slots=True)
class Upgrade:
    """What was seen in one upgrade. Times are on the monotonic clock of this process.

    Attributes:
        violations: A sentence for each check that has failed.
        cpu_s: The processor time of all workers, until shortly after the last upgrade.
        busy_s: The longest time that a worker computed, or waited for a processor, until its nodes
            had switched.
        store: The store's counters before and after the raise; None if it does not show them.
        outage_s: For how long the store was unusable since the previous upgrade.
    """

    began_s: float
    marks: Marks
    violations: list[str]
    cpu_s: float
    busy_s: float
    store: tuple[StoreFacts, StoreFacts] | None
    outage_s: float

    def checked(self) -> Upgrade:
        """Return this upgrade, or raise `RuntimeError` with its violations."""
        if self.violations:
            raise RuntimeError(" ".join(self.violations))
        return self


async def upgrade(crowd: Crowd, version: str, scenario: Scenario, *, leads: bool = True) -> Upgrade:
    """Upgrade all nodes to a version. With `leads`, the scenario first chooses the master."""
    last = crowd.names[-1]
    await _upgrade_others(crowd, version)
    if leads:
        await crowd.lead(scenario.master(crowd))
    await asyncio.sleep(crowd.quiet_s)
    for worker in crowd.workers:
        await worker.compare_clocks()
    await scenario.prepare(crowd, version)
    # The last node still has the old version, so any open gate is too early, whatever clocks say.
    early = {name for share in await crowd.ask("active", version=version) for name in share}
    async with crowd.place.meter() as read_store:
        before, cpu_s = await read_store(), sum(await crowd.ask("cpu_s"))
        await crowd.ask("expect", last=last, version=version)
        ordered_s = time.monotonic()
        await scenario.upgrade_last(crowd, version)
        cpu_s = sum(await crowd.ask("cpu_s")) - cpu_s
        has_converged, witness = partial(crowd.all, "has_converged"), crowd.worker_of(last)
        has_ended = await crowd.reaches(has_converged, crowd.patience_s)
        if not has_ended and await witness.ask("outage_s"):
            has_ended = await crowd.reaches(has_converged, crowd.recovery_s)
        waited_s = time.monotonic() - ordered_s
        after = await read_store()
    marks, busy_s = await crowd.marks(version), max(await crowd.ask("busy_s"))
    for name, more in (await scenario.finish(crowd, version)).items():
        marks[name] = marks.get(name, {}) | more
    began_s = marks[last].get("upgraded") or marks[last].get("asked", ordered_s)
    early |= _switched_before(marks, began_s, 2 * crowd.clock_error_s)
    violations = [f"{_named(early)} switched to {version} too early."] if early else []
    violations += _left_behind(crowd, marks, version)
    # An outage of the store can replace the master, and so prevent a fault that was meant for it.
    outage_s = await witness.ask("outage_s")
    if not has_ended:
        why = " ".join(filter(None, dict.fromkeys(await crowd.ask("why"))))
        violations.append(f"The test gave up after {waited_s:.0f} s. {why}".strip())
    elif scenario.struck and not (outage_s or any("struck" in one for one in marks.values())):
        violations.append(f"The raise to {version} proves nothing: no node was {scenario.struck}.")
    await crowd.ask("forget")
    store = (before, after) if before and after and not outage_s else None
    return Upgrade(began_s, marks, violations, cpu_s, busy_s, store, outage_s)


async def _upgrade_others(crowd: Crowd, version: str) -> None:
    others = crowd.names[:-1]
    await crowd.install(others, version)

    async def admitted() -> bool:
        marks = await crowd.marks(version)
        return all("admitted" in marks[name] for name in others)

    await crowd.until(admitted, f"were admitted with {version}")
    await crowd.gossip_agrees()


def decided_s(marks: Marks) -> float:
    """Return when the message was sent that made the store raise the version; 0 if unknown.

    That is the master's commit, or the last acknowledgement if the commit was sent ahead.
    """
    commits_s = [one["asks for raised"] for one in marks.values() if "committed raised" in one]
    return min(commits_s, default=max(one.get("acknowledged", 0.0) for one in marks.values()))


def _switched_before(marks: Marks, began_s: float, error_s: float) -> set[str]:
    """Return the nodes that switched before the last upgrade, or before the master's decision."""
    allowed_s = max(began_s, decided_s(marks)) - error_s
    return {name for name, one in marks.items() if one.get("switched", allowed_s) < allowed_s}


def _left_behind(crowd: Crowd, marks: Marks, version: str) -> Iterator[str]:
    names, last = set(crowd.names), crowd.names[-1]
    for mark, text in _MISSED.items():
        missed = {name for name in names if mark not in marks[name]}
        if mark == "heard":
            missed = missed - {last} if crowd.gossips else set()
        if missed:
            yield f"{_named(missed)} {text.format(version=version, last=last)}."
        names -= missed


def _named(names: set[str]) -> str:
    return join_names(names, _NAMES_MAX)
