"""The stages of an upgrade test, and its verdict.

Theory of operation: the stages follow a deploy that is rolled back once, all on the same data. The
test ends at the first failure, because that may have spoilt the data for later stages.

A failure is blamed on the upgrade only if each release passes alone. The first stage shows that for
the old release, and runs the check twice, because a check that cannot be repeated would fail at the
second stage. The new release is tried alone, on empty data, only after a failure.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from itertools import product, takewhile

from peerupgrade.core.model.member import Member
from peerupgrade.core.raising.contractions import HAS_DELAY
from peerupgrade.core.reasons.member_reasons import contraction_due, contraction_stuck
from peerupgrade.upgradetest.plan import Plan
from peerupgrade.upgradetest.releases import private_databases
from peerupgrade.upgradetest.result import (
    NotTestedError,
    StageError,
    StageResult,
    UpgradeTestResult,
    Verdict,
)
from peerupgrade.upgradetest.rounds import Rounds
from peerupgrade.upgradetest.site import NEW, OLD, POLL_S, Site, open_site
from peerupgrade.wording.sentences import counted

# The name of each stage, with the usual remedy for a failure in it.
_STAGES = {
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


async def run_upgrade_test(plan: Plan, progress: Callable[[str], None]) -> UpgradeTestResult:
    """Run an upgrade test. `progress` is told what it does."""
    began_s = time.monotonic()
    result = UpgradeTestResult([StageResult(at, name) for at, name in enumerate(_STAGES, 1)])

    def tell(doing: str) -> None:
        passed = list(takewhile(lambda stage: stage.result == "passed", result.stages))
        progress(f"stage {len(passed) + 1}: {doing}")

    async with open_site(plan, tell) as site:
        await _Test(site, result).run()
    result.took_s, result.commands_s = (
        round(time.monotonic() - began_s, 1),
        round(site.commands_s, 1),
    )
    return result


class _Test:
    def __init__(self, site: Site, result: UpgradeTestResult) -> None:
        self._site, self._clusters, self._result = site, site.clusters, result
        self._rounds = Rounds(site)
        self._stopped: list[Member] = []
        self._had_node = False

    async def run(self) -> None:
        steps = (
            self._old,
            self._prepared,
            self._both,
            self._rolled_back,
            self._new,
            self._complete,
        )
        for stage, step in zip(self._result.stages, steps, strict=True):
            began_s, before = time.monotonic(), self._rounds.requests
            error = await _failure_of(step)
            stage.requests = self._rounds.requests - before
            stage.took_s = round(time.monotonic() - began_s, 1)
            if error is not None:
                stage.result = "failed"
                await self._blame(stage, error)
                break
            stage.result = "passed" if stage.requests else "left out"
        self._result.notes += self._rounds.notes

    async def _blame(self, stage: StageResult, error: StageError) -> None:
        def conclude(verdict: Verdict, summary: str, error: StageError, remedy: str) -> None:
            result.verdict, result.summary, result.remedy = verdict, summary, remedy
            result.failure = error.failure

        result, remedy = self._result, _STAGES[stage.name]
        if isinstance(error, NotTestedError):
            conclude("not_tested", "The upgrade was not tested.", error, error.remedy)
        elif stage.number == 1:
            is_of_check = stage.requests and not self._site.problem()
            remedy = remedy if is_of_check else "Correct the command, or add --install."
            conclude(
                "release_fails", "The old release fails alone, before any upgrade.", error, remedy
            )
        elif stage is not result.stages[-1] and (alone := await _failure_of(self._new_alone)):
            summary = "The new release also fails alone, so this says nothing about the upgrade."
            conclude("release_fails", summary, alone, "Correct the new release, or the check.")
            result.notes.append(f"At stage {stage.number}: {error.failure.reason}.")
            if not self._site.plan.reset:
                result.notes.append(
                    "Only the store and {data} were emptied for that. Other data needs --reset."
                )
        else:
            conclude("upgrade_fails", f"The upgrade fails at stage {stage.number}.", error, remedy)

    async def _new_alone(self) -> None:
        await self._site.reset()
        await self._site.prepare(NEW)
        await self._site.start(NEW)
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
        try:
            await site.install(OLD)
            await site.install(NEW)
            await site.reset()
        except StageError as error:
            failure = error.failure
            raise NotTestedError(failure.reason, "Correct that command.", failure.output) from None
        installed_s = time.time()
        await site.prepare(OLD)
        await site.start(OLD)
        await self._rounds.run("with the old release alone", OLD, is_first_stage=True)
        await self._rounds.run("for a second time on the same data", OLD, is_first_stage=True)
        if file := next(private_databases(site.directories[OLD], installed_s), None):
            problem = f"each release has its own copy of the database {file}"
            if not any(site.data.iterdir()):
                remedy = "Put it in {data}, as in --env DATABASE_URL=sqlite:///{data}/db."
                raise NotTestedError(problem, remedy)
            self._result.notes.append(f"Not all data was shared: {problem}.")
        self._had_node = bool(await self._clusters.members())
        await self._clusters.hold()

    async def _prepared(self) -> None:
        await self._site.prepare(NEW)
        await self._rounds.run("with the old release", OLD)

    async def _both(self) -> None:
        await self._site.start_server(NEW)
        requests = max(2, self._result.stages[1].requests)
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

    async def _rolled_back(self) -> None:
        await self._restart(OLD)
        await self._rounds.run("after the rollback", OLD)

    async def _new(self) -> None:
        await self._clusters.hold()
        await self._restart(NEW)
        await self._rounds.run("after the second deploy", NEW)

    async def _complete(self) -> None:
        clusters, notes = self._clusters, self._result.notes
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
        self._result.notes += [f"Not tested: {evidence}." for evidence in await waiting()]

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


async def _failure_of(step: Callable[[], Awaitable[None]]) -> StageError | None:
    try:
        await step()
    except StageError as error:
        return error
    return None
