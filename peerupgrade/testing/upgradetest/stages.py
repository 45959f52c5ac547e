"""The stages of an upgrade test.

Theory of operation: the stages follow a deploy that is rolled back once, all on the same data. The
test ends at the first failure, because that may have spoilt the data for later stages.

The first stage runs the check twice, because a check that cannot be repeated would otherwise fail
at the second stage. Without a check, only the stages that can migrate the database are run.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from itertools import product

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.model.member import Member
from peerupgrade.core.raising.contractions import HAS_DELAY
from peerupgrade.core.reasons.member_reasons import contraction_due, contraction_stuck
from peerupgrade.testing.upgradetest import confinement
from peerupgrade.testing.upgradetest.inspection import Inspection
from peerupgrade.testing.upgradetest.result import (
    NotTestedError,
    StageError,
    StageResult,
    UpgradeTestResult,
)
from peerupgrade.testing.upgradetest.rounds import Rounds
from peerupgrade.testing.upgradetest.site import NEW, OLD, POLL_S, Site

# The name of each stage, with the usual remedy for a failure in it.
STAGES = {
    "old release alone": "Let the check use only what both releases offer, and make it"
    " repeatable, for example with new names each time.",
    "old release, new one prepared": "The old release must work with the new schema. Only add in"
    " this deploy, give a required column a default in the database (Django: db_default), and drop"
    " or rename afterwards: see `peerupgrade guide sql` or `peerupgrade guide django`.",
    "both releases": "Each release must understand what the other one writes, queues or links to."
    " Let the new release accept both forms, and keep old jobs and files. Let it write the new form"
    " only behind a gate, or from the next deploy on.",
    "old release after a rollback": "The old release must start and work with what the new one has"
    " left. Write the new form only behind a gate, or first deploy a release that accepts it.",
    "new release, gates closed": "The new release must start and work with what the old one has"
    " left, also after a rollback. Keep reading the old form until all data is converted.",
    "new release, upgrade complete": "Look at the code behind the new gates, and at the migrations"
    " and contractions. In production, this would show only when a rollback is refused.",
}
# The releases take turns after this many requests. Two requests that are less than 32 apart then go
# to different releases in some round. With single turns, the first and the third never would.
_TURN_LENGTHS = (1, 2, 4, 8, 16)
_STUCK_S = 10.0  # a killed master is replaced within this time
_REPORT_S = 1.0


class Stages:
    """One run through the stages, which fills `result` apart from its verdict.

    Args:
        allowed: The shell's variables whose databases are known to be used and disposable.

    Attributes:
        is_prepared: `prepare` has succeeded for the new release.
    """

    def __init__(
        self, site: Site, repeats: Stages | None = None, allowed: Collection[str] = ()
    ) -> None:
        self._allowed = allowed
        self._site, self._clusters, self._repeats = site, site.clusters, repeats
        self.result = UpgradeTestResult([StageResult(*one) for one in enumerate(STAGES, 1)])
        self.inspection = Inspection(site, self.result)
        self._rounds = Rounds(site)
        self._stopped: list[Member] = []
        self._had_node = False
        self.is_prepared: bool = False

    async def run(self, last: int = len(STAGES)) -> StageError | None:
        """Run the stages up to the number `last`, and return the first failure."""
        plan, result = self._site.plan, self.result
        steps = (  # each with the command without which it would test nothing
            (self._old, plan.prepare or plan.run),
            (self._prepared, plan.prepare),
            (self._both, plan.run),
            (self._rolled_back, plan.check),
            (self._new, plan.check),
            (self._complete, plan.check),
        )
        for stage, (step, command) in zip(result.stages[:last], steps, strict=False):
            stage.result = "left out"
            if command and (error := await self._run_stage(stage, step)):
                return error
        if not plan.check:
            result.not_tested.append("Requests, jobs and a rollback. They need --run and --check.")
            result.not_tested.append(
                "Whether each release can use the values that the other stores."
            )
        result.not_tested += self.inspection.gaps()
        if rest := sorted({*plan.accept} - {finding.name for finding in result.findings}):
            result.not_tested.append(f"Whatever else the settings accept: {', '.join(rest)}.")
        if error := await failure_of(self.inspection.require_migrated):
            result.stages[1].result = "left out"
        elif error := await failure_of(self.inspection.require_edits_applied):
            self._site.stage = 2 if plan.prepare else 3  # where the migrations have run
            result.stages[self._site.stage - 1].result = "failed"
        return error or await failure_of(self.inspection.require_none_forgotten)

    async def _run_stage(
        self, stage: StageResult, step: Callable[[], Awaitable[None]]
    ) -> StageError | None:
        began_s, tested = time.monotonic(), self.result.tested
        self._site.stage = stage.number
        error = await failure_of(step)
        stage.requests = self._rounds.requests - tested.requests
        if not error and (stage.requests or not self._site.plan.check):
            stage.result = "passed"
            error = await failure_of(lambda: self._rounds.hear_out(is_usual=stage.number == 1))
        if error:
            stage.result = "failed"
        stage.took_s = round(time.monotonic() - began_s, 1)
        tested.requests, tested.paths = self._rounds.requests, sorted(self._rounds.paths)
        return error

    async def new_alone(self) -> None:
        """Try the new release on empty data."""
        await self.inspection.start_fresh()
        for _ in range(2):
            await self._rounds.run("with the new release alone", NEW)

    async def _restart(self, release: str) -> None:
        await self._site.stop()
        self._stopped = await self._clusters.members()
        await self._clusters.forget(self._stopped)
        await self._site.start(release)

    # --- the stages -------------------------------------------------------------------------------

    async def _old(self) -> None:
        site = self._site
        await site.protect_databases(self._allowed)
        try:
            await site.install()
            await confinement.require_given(site)  # `reset` may call the migration tool, too
            await site.reset()
        except StageError as error:
            remedy = error.remedy or "Correct that command."
            raise NotTestedError(error.failure.reason, remedy, error.failure.output) from None
        self.inspection.mark_installed()
        await site.prepare(OLD)
        await site.start(OLD)
        if site.plan.check and confinement.migrating_command(site):  # otherwise `begin` stops
            confinement.require_seen(site, is_seen=await self.inspection.sees_tables())
        await self._choose_check()
        await self._rounds.run("for a second time on the same data", OLD, is_first_stage=True)
        await self.inspection.begin()
        self._had_node = bool(await self._clusters.members())
        await self._clusters.hold()

    async def _choose_check(self) -> None:
        """Run the first round. If the check needs a new feature, take the old release's check."""

        async def first_round() -> None:
            self._rounds = Rounds(site)
            await self._rounds.run("with the old release alone", OLD, is_first_stage=True)

        site = self._site
        if not (error := await failure_of(first_round)):
            return
        first = self._rounds
        if self._repeats or site.problem() or not first.requests:
            raise error
        # A check that passes at its second attempt is unreliable, and lacks no feature.
        fails_again = await failure_of(first_round)
        site.check_directory = site.directories[OLD]
        if not fails_again or await failure_of(first_round):
            self._rounds = first
            raise error
        self.result.not_tested.append(
            "What the working tree adds to the check. That check fails on the old release, so the"
            " old release's own check was used."
        )

    async def _prepared(self) -> None:
        async with self.inspection.around(self._rounds, is_start=False):
            error = await failure_of(lambda: self._site.prepare(NEW))
            # A command that cannot run twice for one release explains no later failure.
            if error and not (self._repeats and self._repeats.is_prepared):
                raise error
        self.is_prepared = True
        # The check comes first, because a failed request says more than a finding alone.
        await self._rounds.run("with the old release", OLD)
        self.inspection.require_no_finding()

    async def _both(self) -> None:
        async with self.inspection.around(self._rounds, is_start=True):
            await self._site.start_server(NEW)
        self.inspection.require_no_finding()
        requests = max(2, len(self._rounds.latest))
        lengths = [length for length in _TURN_LENGTHS if length < requests]
        for length, (first, second) in product(lengths, ((OLD, NEW), (NEW, OLD))):
            await self._clusters.hold()  # only the new release may have a node
            situation = f"with turns of {counted(length, 'request')} and the {first} release first"
            await self._rounds.run(situation, *[first] * length, *[second] * length)
        if self._site.plan.workers:
            await self._rounds.run("with the new server and old workers", NEW)
            await self._site.start_workers(NEW)
            await self._rounds.run("with the old server and new workers", OLD)
        await self._rounds.run("with all requests going to the new release", NEW)
        await (
            self.inspection.compare_definitions()
        )  # a server may migrate after it has begun to listen
        self.inspection.require_no_finding()

    async def _rolled_back(self) -> None:
        await self._restart(OLD)
        await self._rounds.run("after the rollback", OLD)

    async def _new(self) -> None:
        await self._clusters.hold()
        await self._restart(NEW)
        await self._rounds.run("after the second deploy", NEW)

    async def _complete(self) -> None:
        clusters, notes = self._clusters, self.result.notes
        await clusters.forget(self._stopped)
        if not await clusters.members():
            notes.append("Stage 6 is left out, because no node has joined the test's store.")
            return
        if await clusters.have_risen():
            why = (
                "both releases have one version"
                if self._had_node
                else "the old release has no node"
            )
            notes.append(f"No gate was closed at any stage, because {why}.")
            await clusters.release()
        else:
            await clusters.hold("pause")
            await clusters.release()
            await self._wait("the raise", clusters.have_risen)
            await self._rounds.run("with open gates", NEW)
            await clusters.release("pause")
            await self._wait("the migrations", clusters.have_migrated)
        await self._contract()
        await self._rounds.run("after migrations and contractions", NEW)

    async def _contract(self) -> None:
        """Let the contractions run that wait for a bake time which no command can end."""

        async def waiting() -> list[str]:
            codes = (contraction_due.code, contraction_stuck.code)
            return [one.evidence for one in await self._clusters.blockers() if one.code in codes]

        async def are_over() -> bool:
            return all(HAS_DELAY in evidence for evidence in await waiting())

        async def await_report(limit_s: float) -> None:
            """A member reports a waiting contraction only after it has asked its database."""
            until_s = time.monotonic() + limit_s
            while time.monotonic() < until_s and not await waiting():  # noqa: ASYNC110
                await asyncio.sleep(3 * POLL_S)

        await await_report(_REPORT_S)
        if not await are_over():
            self._site.variables["PEERUPGRADE_BAKE_S"] = "1"
            await self._restart(NEW)
            await await_report(_STUCK_S / 2)
            is_soon = all(one.bake_ms <= 1000 * _STUCK_S for one in await self._clusters.members())
            if is_soon or any(blocker.is_urgent for blocker in await self._clusters.blockers()):
                await self._wait("a contraction", are_over)
        self.result.notes += [f"Not tested: {evidence}." for evidence in await waiting()]

    async def _wait(self, what: str, is_over: Callable[[], Awaitable[object]]) -> None:
        """Wait for the clusters, but not for a blocker that needs an operator."""
        site, began_s = self._site, time.monotonic()
        site.tell(f"waiting for {what}")
        printed, since_s = {one: one.printed for one in site.running}, dict[str, float]()
        while not await is_over():
            site.require_alive()
            await self._clusters.end_bake()
            now_s, blockers = time.monotonic(), await self._clusters.blockers()
            urgent = [blocker for blocker in blockers if blocker.is_urgent]
            is_stuck = any(now_s > since_s.setdefault(one.code, now_s) + _STUCK_S for one in urgent)
            if is_stuck or now_s > began_s + site.plan.timeout_s:
                evidence = "; ".join(blocker.evidence for blocker in urgent or blockers)
                output = {process.name: process.output(start) for process, start in printed.items()}
                raise StageError(f"{what} did not finish: {evidence}", output)
            await asyncio.sleep(3 * POLL_S)


async def failure_of(step: Callable[[], Awaitable[None]]) -> StageError | None:
    """Run a step, and return its failure instead of raising it."""
    try:
        await step()
    except StageError as error:
        return error
    return None
