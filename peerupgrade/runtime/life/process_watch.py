"""Tells the cluster whether this process has started, whether it works, and how it ends.

These are the only facts about an embedded node's own program that count for the verdict on its
release, apart from its health checks. `core/raising/undisturbed.py` draws the conclusions.
"""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from math import inf

from msgspec.structs import replace

from peerupgrade.adapters.threads import running_loop
from peerupgrade.core.explain.failed_starts import mutual_wait, mutual_waiters
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.inputs import ProcessSeen, ProgramChanged, ProgramState
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import Leave, ReadSnapshot
from peerupgrade.core.model.member import Intake, ProcessReport, StartupNeed
from peerupgrade.core.model.notes import WARM_UP_NOTE
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.model.snapshot import FormedSnapshot, is_formed
from peerupgrade.core.model.work import EXPIRY_MS, NO_NOTES, WorkNotes, WorkReport
from peerupgrade.core.raising.startup import SETTLING_S, SLOW_S, Phase
from peerupgrade.core.raising.work_notes import is_noted
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.driving.waiters import finishes_within
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.forks.family import Parent
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.tricks.exit_status import is_exiting_with_error, watching_exits

_log = logging.getLogger("peerupgrade")

_SLOW_LOOK_S, _REPORT_S = 2.0, 1.0
_CLOSING_S = 0.25  # a store that hangs must not delay a shutdown for long
_NOTING_S = 0.5  # after SIGTERM, the node has one second in all to leave
_RECOUNT_S = 10.0  # between reports that differ only in their counts; each wakes the master
_STARTING, _STARTED = ProgramChanged(ProgramState.STARTING), ProgramChanged(ProgramState.STARTED)
_WARMING_UP = ProgramChanged(ProgramState.STARTING, WARM_UP_NOTE)
_LETS_GO = {
    None: "It holds the acting version back",
    StartupNeed.HOOKS: "It may be waiting for a `before` hook, so those may run now",
    StartupNeed.RAISE: "It may be waiting for the new version, so that may become active now",
}


class ProcessWatch:
    """Watches the process during one lifetime of its node."""

    def __init__(
        self, declared: Declaration, connected: ConnectedNode, parent: Parent | None
    ) -> None:
        self._declared, self._startup = declared, declared.startup
        # gunicorn lets its workers end in order, and their jobs may need what they have set up.
        self._parent = None if servers.is_gunicorn() else parent
        is_anonymous = connected.core.membership.config.ephemeral
        self._name = (declared.role.program or servers.command_name()) if is_anonymous else ""
        self._connected, self._membership = connected, connected.core.membership
        self._is_timed = self._is_ending = self._explains_wait = False
        self._counted_s, self._jobs_due_s = -inf, inf
        self._program = _STARTED if connected.core.supervision is None else _STARTING
        self._has_operated, self._turn, self._bake_ms = False, "", 0
        self._membership.process = self._report()  # for the admission

    @property
    def has_failed(self) -> bool:
        """True if an end of the process at this moment is a crash, however graceful it is."""
        answers = self._declared.answers
        if self._report().failed > 0 or self._startup.is_pending or is_exiting_with_error():
            return True
        # A release that is replaced before it was ever ready must not pass its bake time.
        if self._declared.work.was_never_ready(self._notes):
            return True
        return answers.is_warming_up and not answers.has_been_ready  # mutant: stop unready

    @property
    def _notes(self) -> WorkNotes:
        record = self._membership.record
        return record.work if record is not None else NO_NOTES

    def update(self) -> None:
        """Tell the node what has changed. Any thread may call this."""
        driver, startup = self._connected.driver, self._startup
        if driver.stopped.is_set():
            return
        if running_loop() is not self._connected.loop:
            with suppress(RuntimeError):  # the loop has just ended
                self._connected.loop.call_soon_threadsafe(self.update)
            return
        startup.tick(self._connected.ports.clock.now_s())
        self._is_ending &= not startup.is_pending
        if (report := self._report()) != self._membership.process:
            driver.feed(ProcessSeen(report))
        program = _STARTING if startup.phase is Phase.HOLDS_ALL else _STARTED
        # A rollout must not drain the next node while this one is not ready for requests (R69).
        if self._declared.answers.is_warming_up:  # mutant: warm-up
            program = _WARMING_UP
        if program != self._program:
            self._program = program
            driver.feed(program)
        if startup.holds_back and not self._is_timed:
            self._is_timed = True
            driver.tasks.keep(self._time_startup)
        if report.waits_for_peers and not self._explains_wait:
            self._explains_wait = True
            driver.tasks.keep(self._explain_wait)

    def _expects_clients(self) -> bool:
        """Return False if the program starts or is drained, or has been since the last call."""
        progress, last_turn = self._membership.disk.newest.turn_progress, self._turn
        had_operated = self._has_operated
        self._has_operated |= self._membership.operating is not None
        self._turn = progress.turn if progress else ""
        is_drained = progress is not None and progress.state is not TurnState.ENDED
        # A drained program fails its readiness probe on purpose, which must not stop the rollout.
        if is_drained or self._turn != last_turn:  # mutant: drained probe
            return False
        return had_operated and self._startup.phase is not Phase.HOLDS_ALL

    def _report(self) -> ProcessReport:
        told, now_s = self._membership.process, self._connected.ports.clock.now_s()
        told = replace(told, intakes=self._intakes())
        if self._membership.config.observes:  # its requests say nothing about the release
            need = self._startup.need
            return replace(told, may_vanish=True, startup_need=need, program=self._name)
        self._declared.answers.follow(
            now_s,
            expects_clients=self._expects_clients(),
            is_shutting_down=self._startup.is_shutting_down,
        )
        failed, answered = self._declared.answers.failures(now_s)
        if failed and told.failed and now_s < self._counted_s + _RECOUNT_S:
            failed, answered = told.failed, told.answered
        else:
            self._counted_s = now_s
        return replace(
            told,
            failed=failed,
            answered=answered,
            may_vanish=self._is_ending or servers.is_pool_child(),
            startup_need=self._startup.need,
            has_just_failed=self._declared.answers.has_just_failed(now_s),
            is_closed=self._startup.is_closed,
            jobs=self._jobs(now_s),
            waits_for_peers=self._startup.waits_for_peers(now_s),
            program=self._name,
            job_sources=self._declared.application.master_jobs.sources,
            hook_sources=self._declared.application.hooks.sources,
            put_back=self._declared.application.put_backs.report(now_s),
            work=self._work(now_s),
        )

    def _work(self, now_s: float) -> WorkReport:
        """Return the report on routes and tasks, whose failures expire after a bake time."""
        config, record = self._membership.config, self._membership.record
        asked_ms = [config.bake_ms]
        if record is not None and record.bake is not None:
            asked_ms.append(record.bake.ends_at_ms - record.bake.began_at_ms)
        if record is not None and record.rollout is not None:
            asked_ms.append(record.rollout.strategy.bake_ms)
        # Failures cancel the record's bake time, so its length has to be remembered.
        self._bake_ms = max(self._bake_ms, *asked_ms)
        answers, bake_s = self._declared.answers, (self._bake_ms or EXPIRY_MS) / 1000
        report = self._declared.work.report(
            now_s, config.installed, self._notes, answers.not_ready, bake_s
        )
        return replace(report, hangs=answers.hangs)

    def _intakes(self) -> tuple[Intake, ...]:
        readers = self._declared.application.intakes.copy()  # another thread may add one
        return tuple(Intake(name, tuple(sorted(readers[name]()))) for name in sorted(readers))

    def _jobs(self, now_s: float) -> tuple[str, ...]:
        """Return the master jobs that this process may be given.

        A pool ends its children without exit handlers, so the `finally` of a job would not run
        there. A child therefore leaves a job to its parent for as long as the parent can run it.
        """
        jobs = {*self._declared.application.master_jobs}
        if jobs and self._parent is not None:
            parent = self._parent.gate_state()
            if parent.is_running and now_s < parent.lease_until_s:
                jobs -= self._declared.parents_jobs
        return tuple(sorted(jobs))

    # --- a slow startup ---------------------------------------------------------------------------

    async def _time_startup(self) -> None:
        startup, membership = self._startup, self._membership
        await self._connected.waiters.until(lambda: membership.operating is not None)
        await asyncio.sleep(SETTLING_S)
        startup.has_asked = False
        await asyncio.sleep(SLOW_S - SETTLING_S)
        now_s, has_warned = self._connected.ports.clock.now_s, False
        while startup.holds_back:
            snapshot = await self._snapshot()
            if not startup.holds_back:
                break
            need, listens = startup.need, self._declared.application.switches.tell_program
            startup.judge_slow(now_s(), snapshot, listens=listens)
            if not startup.holds_back:
                _log.warning(
                    "%s: The application has not reported the end of its startup, but keeps"
                    " working at the new version. The upgrade now goes on without that report.",
                    membership.config.id,
                )
                self.update()
                break
            record = membership.record
            is_upgrading = record and record.data and record.data < membership.config.installed
            if need != startup.need or (is_upgrading and not has_warned):
                has_warned = True
                _log.warning(
                    "%s: The application has been starting for over %.0f s. %s. Migrations wait for"
                    " node.startup_done(); a startup that needs them must call node.wait_migrated.",
                    *(membership.config.id, SLOW_S, _LETS_GO[startup.need]),
                )
                self.update()
            await asyncio.sleep(_SLOW_LOOK_S)
        self._is_timed = False

    async def _explain_wait(self) -> None:
        """Log once that this startup and those of the peers wait for each other, if they do."""
        name, peer_list = self._membership.config.id, self._connected.core.peer_list
        while self._membership.process.waits_for_peers and peer_list is not None:
            snapshot = await self._snapshot()
            alive = {peer.name: peer for peer in peer_list.peers or () if peer.is_alive}
            if snapshot is not None:
                names = mutual_waiters(snapshot, {name, *alive}.__contains__)
            else:  # gossip does not tell what a startup waits for
                names = [name, *(peer.name for peer in alive.values() if not peer.operating)]
            if name in names and len(names) > 1:
                _log.warning("%s: %s; %s", name, *mutual_wait(names))
                return
            await asyncio.sleep(_SLOW_LOOK_S)
        self._explains_wait = False

    async def _snapshot(self) -> FormedSnapshot | None:
        with suppress(PeerUpgradeError):
            reply = await self._connected.ports.store.call(ReadSnapshot())
            if isinstance(reply, SnapshotRead) and is_formed(snapshot := reply.snapshot):
                return snapshot
        return None

    # --- the end ----------------------------------------------------------------------------------

    def watch_end(self, resources: AsyncExitStack, are_children_idle: Callable[[], bool]) -> None:
        """Notice `sys.exit` and an unhandled SIGTERM, until the resources are closed."""
        from peerupgrade.tricks.termination import before_termination  # it needs POSIX

        if self._membership.config.bake_ms:
            resources.enter_context(watching_exits)
        remove = before_termination(
            lambda: asyncio.run_coroutine_threadsafe(
                self._terminated(are_children_idle), self._connected.loop
            )
        )
        resources.callback(remove)

    def close(self) -> None:
        """Tell the peers that the program accepts no more connections, and end its master jobs."""
        self._startup.is_shutting_down = True
        self.update()

    async def announce_shutdown(self) -> None:
        """Do the same as `close`, and wait for the store and for the jobs."""
        membership = self._membership

        def is_told() -> bool:
            reported = membership.registration.reported.process
            return reported.announced == membership.process.announced or not membership.registered

        self.close()
        await self._wait_briefly(is_told, _CLOSING_S)
        await self.wait_for_jobs()

    async def wait_for_jobs(self) -> None:
        """Wait for the master jobs after `close`. All calls share one `stop_timeout_s`."""
        connected, now_s = self._connected, self._connected.ports.clock.now_s()

        def have_ended() -> bool:
            return not connected.core.jobs.running or connected.driver.stopped.is_set()

        timeout_s = self._declared.effective_settings.stop_timeout_s
        self._jobs_due_s = min(self._jobs_due_s, now_s + timeout_s)
        if await finishes_within(connected.waiters.until(have_ended), self._jobs_due_s - now_s):
            self._jobs_due_s = inf

    async def wait_until_noted(self) -> None:
        """Give the master a moment to note this process's last work, before that is forgotten."""
        membership = self._membership

        def is_done() -> bool:
            record = membership.record if membership.registered else None
            return record is None or is_noted(
                record, membership.config.installed, membership.process
            )

        self.update()
        if not is_done():
            await self._wait_briefly(is_done, _NOTING_S)

    async def announce_end(self) -> None:
        """Tell the store that the process was asked to end, and may not stop its node first."""
        if self.has_failed:
            return
        self._is_ending = True
        self.update()
        await self._wait_briefly(lambda: self._membership.registration.reported.process.may_vanish)

    async def _terminated(self, are_children_idle: Callable[[], bool]) -> None:
        """Say goodbye without stopping the node, whose guards would then refuse work."""
        membership = self._membership
        # A named node stays a member, as after any kill. The signal may be part of a restart, and
        # only a member can serve again while the store is down. Process 1 survives the signal.
        if not membership.config.ephemeral or os.getpid() == 1 or not are_children_idle():
            await self.announce_end()
            return
        await self.wait_until_noted()
        await self._wait_briefly(lambda: leave_of(membership) is not None)
        if (leave := leave_of(membership)) and membership.store_failed_s is None:
            if not self._connected.conditions.is_stopping:
                self._connected.driver.stopped.set()  # or it would miss its membership, and rejoin
            await self._connected.ports.store.call(replace(leave, has_failed=self.has_failed))

    async def _wait_briefly(self, reached: Callable[[], bool], limit_s: float = _REPORT_S) -> None:
        def is_over() -> bool:
            is_down = self._membership.store_failed_s is not None
            return reached() or is_down or self._connected.driver.stopped.is_set()

        await finishes_within(self._connected.waiters.until(is_over), limit_s)


def leave_of(membership: Membership) -> Leave | None:
    """Return the request that would end a node's present registration, if it has one."""
    if not membership.registration.registered or membership.record is None:
        return None
    return Leave(membership.config.id, membership.newest_incarnation, membership.record.generation)
