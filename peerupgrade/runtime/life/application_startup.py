"""Connects the state machine of a startup (`core/raising/startup.py`) with tasks and forks.

A startup may also wait for peers, which do not operate before their own startups have ended. The
node sees only that the program keeps asking for them. If the startup's own task does so, that is a
wait. Another task may merely be watching in the background, so it counts only after 20 seconds.
"""

from __future__ import annotations

import asyncio
from contextlib import AbstractAsyncContextManager, nullcontext
from mmap import mmap
from typing import Any

from peerupgrade.adapters.threads import running_loop
from peerupgrade.core.raising.startup import SLOW_S, Phase, Sign, Startup
from peerupgrade.tricks.stop_signals import until_stop_signal

_PEERS_S, _SAME_QUESTION_S = 3.0, 0.4


class ApplicationStartup(Startup):
    """The startup of the application in this process, however and whenever its node is started.

    Attributes:
        is_shutting_down: Whether it has announced that it stops accepting connections.
        task: The task that runs the startup, or else has started the node; None if that is unknown.
        peer_watchers: For each `watch_peers` that waits now, whether it does so in that task.
    """

    def __init__(self) -> None:
        super().__init__()
        self.is_shutting_down = False
        self.task: asyncio.Task[Any] | None = None
        self.peer_watchers: list[bool] = []
        # The first and the last two questions for peers, of the startup's task and of all others.
        self._asked_s: dict[bool, tuple[float, ...]] = {}
        # A server may start the node before it forks, and report the success in a worker.
        self._has_succeeded = self._inherited = mmap(-1, 1)

    def begin(self, *, is_integrated: bool = False) -> None:
        """Expect a startup, whose success no sibling of this process can report."""
        if not self.is_pending:
            self._asked_s = {}
        super().begin(is_integrated=is_integrated)
        self.task, self.is_shutting_down = _current_task(), False
        self._inherited, self._has_succeeded = self._has_succeeded, mmap(-1, 1)

    def forget(self) -> None:
        """Forget the task and the shutdown, too."""
        super().forget()
        self.task, self.is_shutting_down = None, False

    def see(self, sign: Sign) -> None:
        """Advance, and pass a success on to the process from which this one was forked."""
        super().see(sign)
        if sign is Sign.REPORTED or self._phase is Phase.SUCCEEDED:
            self._has_succeeded[0] = self._inherited[0] = 1

    @property
    def phase(self) -> Phase:
        """The state of the machine, unless a forked worker has reported the success."""
        return max(self._phase, Phase.SUCCEEDED) if self._has_succeeded[0] else self._phase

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
            patience_s = _PEERS_S if is_own else SLOW_S
            previous_s, last_s = later if len(later) > 1 else (first_s, first_s)
            goes_on = now_s < last_s + 2 * (last_s - previous_s) + 1
            if goes_on and last_s >= first_s + patience_s:
                return True
        return False

    def stoppable(self, *, applies: bool = True) -> AbstractAsyncContextManager[None]:
        """Return a block for a wait that a stop signal ends, even one that has come earlier."""
        is_told = self.is_pending and self.is_shutting_down
        return until_stop_signal(is_told=is_told) if applies else nullcontext()

    @property
    def is_caller(self) -> bool:
        """True in the task of the startup, and everywhere in a startup whose task is unknown."""
        return self.is_pending if self.task is None else self.task is _current_task()

    @property
    def is_closed(self) -> bool:
        """True while the application accepts no connections from its peers."""
        return self.is_shutting_down or not self.seems_to_serve


def _current_task() -> asyncio.Task[Any] | None:
    return asyncio.current_task() if running_loop() else None
