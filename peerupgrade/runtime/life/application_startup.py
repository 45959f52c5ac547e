"""The startup of the application in this process, however and whenever its node is started (R33).

A release that fails in its own startup must not raise the acting version. But an application may
wait for the upgrade in its startup, and would then wait for itself. The node is sure of such a wait
only in its own methods. After 20 seconds, it also lets the cluster go on as far as the application
*can* be waiting (R68):

    It still asks for the version, or has an `on_acting` callback.    The version may rise.
    A member has a `before` hook for the new version.                 Those hooks may run.

Nothing is let go beside an older member: no such wait could end then, and a rollout would take the
next node down while this one does not serve yet.

Migrations wait for the end of the startup, which some programs never report. So a startup also ends
at once when it waits in `wait_migrated` or `wait_settled`, and after 20 seconds in which it keeps
working at the new version. An integration is sure to report the end, so its startup gets another 20
seconds after `wait_settled`, in which it can still fail, and does not end by working. A startup
that shows no such sign may be hanging, so time alone never ends it.

A startup may also wait for peers, which do not operate before their own startups have ended. The
node sees only that the program keeps asking for them. If the startup's own task does so, that is a
wait. Another task may merely be watching in the background, so it counts only after 20 seconds.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, nullcontext
from math import inf
from mmap import mmap
from typing import Any

from peerupgrade.adapters.stop_signals import until_stop_signal
from peerupgrade.adapters.threads import running_loop
from peerupgrade.core.data.progress import hook_versions
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import StartupNeed
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.raising.blockers import has_raise_ahead, lowest_installed
from peerupgrade.core.raising.schema_bake import awaited_schemas, rivals

SLOW_S = 20.0
_PEERS_S, _SAME_QUESTION_S = 3.0, 0.4


class ApplicationStartup:
    """What is known of the startup.

    Attributes:
        is_expected: Whether the application reports its startup.
        is_integrated: Whether an integration makes that report, so that it is sure to come.
        need: How far the cluster may go meanwhile.
        is_let_go: Whether the startup holds nothing back, although it has not succeeded yet.
        ends_at_s: When the startup ends without a report, because it has waited for a version.
        has_asked: Whether the application has asked for the version since this was last cleared.
        keeps_working: Whether it evidently serves, although it has not reported its startup.
        is_shutting_down: Whether it has announced that it stops accepting connections.
        task: The task that runs the startup, or else has started the node; None if that is unknown.
        peer_watchers: For each `watch_peers` that waits now, whether it does so in that task.
    """

    def __init__(self) -> None:
        self.is_expected = self.is_integrated = self.is_let_go = self.has_asked = False
        self.keeps_working = self.is_shutting_down = False
        self.ends_at_s = inf
        self.need: StartupNeed | None = None
        self.task: asyncio.Task[Any] | None = None
        self.peer_watchers: list[bool] = []
        # The first and the last two questions for peers, of the startup's task and of all others.
        self._asked_s: dict[bool, tuple[float, ...]] = {}
        # A server may start the node before it forks, and report the success in a worker.
        self._has_succeeded = self._inherited = mmap(-1, 1)

    def begin(self, *, is_integrated: bool = False) -> None:
        """Expect a startup, whose success no sibling of this process can report."""
        if not self.is_pending:
            self.need, self.ends_at_s = None, inf
            self.is_integrated = self.is_let_go = self.keeps_working = False
            self._asked_s = {}
        self.task = _current_task()
        self.is_shutting_down = False
        self.is_integrated |= is_integrated
        self._inherited = self._has_succeeded
        self.is_expected, self._has_succeeded = True, mmap(-1, 1)

    def succeed(self) -> None:
        """Note that the application has started."""
        self._has_succeeded[0] = self._inherited[0] = 1

    def wait_began(self, *, for_data: bool) -> None:
        """Let the cluster go on, because the startup would otherwise wait for itself."""
        self.need = StartupNeed.RAISE
        self.is_let_go |= for_data or not self.is_integrated

    def wait_ended(self, now_s: float, *, has_waited: bool) -> None:
        """Let the startup end soon. Without `has_waited`, its version had been reached before."""
        if has_waited or not self.is_integrated:
            self.ends_at_s = min(self.ends_at_s, now_s + SLOW_S)

    def asked_for_peers(self, now_s: float, *, is_own: bool) -> None:
        """Note a question for the peers. `is_own` says that it is from the startup's task."""
        times = self._asked_s.get(is_own, ())
        if not times or now_s >= times[-1] + _SAME_QUESTION_S:
            self._asked_s[is_own] = (*times[:1], *times[1:][-1:], now_s)

    def waits_for_peers(self, now_s: float) -> bool:
        """True if the startup has kept asking for the peers, and has not ceased to."""
        if not (self.is_pending and self.is_closed):
            return False
        for is_own in set(self.peer_watchers):
            self.asked_for_peers(now_s, is_own=is_own)
        for is_own, (first_s, *later) in list(self._asked_s.items()):
            patience_s = _PEERS_S if is_own else SLOW_S  # mutant: background watch
            previous_s, last_s = later if len(later) > 1 else (first_s, first_s)
            goes_on = now_s < last_s + 2 * (last_s - previous_s) + 1  # mutant: asked before
            if goes_on and last_s >= first_s + patience_s:
                return True
        return False

    def stoppable(self, *, applies: bool = True) -> AbstractAsyncContextManager[None]:
        """Return a block for a wait that a stop signal ends, even one that has come earlier."""
        is_told = self.is_pending and self.is_shutting_down
        return until_stop_signal(is_told=is_told) if applies else nullcontext()

    def end(self) -> None:
        """Hold nothing back any longer. An integration will still report a failure."""
        self.is_let_go = True
        if not self.is_integrated:
            self.succeed()

    def forget(self) -> None:
        """Expect no startup, because the node has stopped, or the startup is the parent's."""
        self.is_expected = self.is_shutting_down = False
        self.task = None

    @property
    def is_caller(self) -> bool:
        """True in the task of the startup, and everywhere in a startup whose task is unknown."""
        return self.is_pending if self.task is None else self.task is _current_task()

    @property
    def is_pending(self) -> bool:
        """True until an expected startup has succeeded."""
        return self.is_expected and not self._has_succeeded[0]

    @property
    def is_closed(self) -> bool:
        """True while the application accepts no connections from its peers."""
        is_starting = self.is_pending if self.is_integrated else self.holds_back
        return self.is_shutting_down or (is_starting and not self.keeps_working)

    @property
    def holds_back(self) -> bool:
        """True if the startup holds back any part of an upgrade."""
        return self.is_pending and not self.is_let_go


def _current_task() -> asyncio.Task[Any] | None:
    return asyncio.current_task() if running_loop() else None


def is_upgrade_due(snapshot: FormedSnapshot) -> bool:
    """True if a raise, a migration or a contraction may be waiting for nothing but a startup."""
    record, lowest = snapshot.record, lowest_installed(snapshot)
    is_newer = lowest is not None and lowest > record.data
    return is_newer or any(not rivals(snapshot, one) for one in awaited_schemas(snapshot))


def possible_need(snapshot: FormedSnapshot, *, watches_version: bool) -> StartupNeed | None:
    """Return what a slow startup can be waiting for; None if it is merely slow."""
    if not has_raise_ahead(snapshot):  # mutant: startup limit
        return None
    if watches_version:  # mutant: startup timer
        return StartupNeed.RAISE
    hooks = (hook_versions(member, HookPhase.BEFORE) for member in snapshot.members.values())
    has_hook = any(version > snapshot.record.acting for versions in hooks for version in versions)
    return StartupNeed.HOOKS if has_hook else None
