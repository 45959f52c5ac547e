"""Lets a new release of the running program take over without a pause.

Theory of operation: the new release starts beside the earlier one, with sockets that no client
reaches. Once it is healthy, it gets all new connections. The earlier release accepts the
connections already queued for it, is told to stop, and finishes its requests. If the new release
does not become healthy, it is ended, and the earlier one has served all the time.

If the earlier release has ended, its sockets stay in place without a program. So clients wait
there, and still cannot reach the new release before it is healthy.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple

from peerupgrade.adapters.listening import ListeningSockets
from peerupgrade.agent.program.program_run import ProgramRun, ProgramStarter


class Start(NamedTuple):
    """What a new release is started with.

    Attributes:
        versions: Its installed and its lowest supported version.
        report_wait: Shows operators what it is waiting for.
        is_untried: Whether it comes with an upgrade, and not with a rollback or a restart.
    """

    versions: tuple[str, str]
    variables: Mapping[str, str]
    report_wait: Callable[[str], None]
    is_untried: bool


class Succession:
    """Replaces the running program by a new release without refusing a connection.

    `report` is called for each release that has been stopped, with a short detail for the event
    stream and a sentence for the log. `on_end` is called whenever `is_under_way` becomes false.
    """

    def __init__(
        self,
        starter: ProgramStarter,
        report: Callable[[str, str], None],
        on_end: Callable[[], None],
    ) -> None:
        self._starter = starter
        self._report, self._on_end = report, on_end
        self._ending: asyncio.Task[None] | None = None
        self._alone = asyncio.Event()  # unset while two releases run
        self._alone.set()

    async def replace(
        self,
        old: ProgramRun | None,
        start: Start,
        switch_to: Callable[[ProgramRun], None],
        until_unwanted: Callable[[], Awaitable[object]],
    ) -> bool:
        """Start a new release beside `old`, if that runs, and switch over once it is healthy.

        `switch_to` is called with the new run as soon as that gets all new connections.

        Returns:
            True after the switch. False if `until_unwanted` has returned before it.

        Raises:
            ProgramError: The new release does not become healthy. The old one keeps serving.
        """
        self._alone.clear()
        last, earlier = None, None
        try:
            last = new = await self._starter.start(
                start.versions, start.variables, old, is_hidden=True
            )
            healthy = asyncio.create_task(
                new.until_healthy(
                    self._starter.settings, old, start.report_wait, is_untried=start.is_untried
                )
            )
            unwanted = asyncio.ensure_future(until_unwanted())
            try:
                await asyncio.wait((healthy, unwanted), return_when=asyncio.FIRST_COMPLETED)
                if unwanted.done():
                    return False
                healthy.result()
            finally:
                healthy.cancel()
                unwanted.cancel()
            earlier = self._starter.use(new)
            switch_to(new)
            last = None if old is None or old.exited.done() else old
        finally:
            self._ending = asyncio.create_task(self._end(last, earlier))
            await asyncio.wait([self._ending])
            self._ending.result()
        return True

    @property
    def is_under_way(self) -> bool:
        """True from the start of a new release until one of the two releases has ended."""
        return not self._alone.is_set()

    async def until_alone(self) -> None:
        """Wait until at most one release of the program is running."""
        await self._alone.wait()

    async def _end(self, run: ProgramRun | None, earlier: ListeningSockets | None) -> None:
        """Stop the old or the new release after the two have run side by side in an upgrade.

        `run` is the release that is no longer needed. After a switch, `earlier` has the sockets
        that clients have used until then. `run` first gets the time to accept their queues.
        """
        sockets = earlier or (run.sockets if run is not None else None)
        try:
            if run is None:
                return
            if earlier is not None:
                await earlier.until_accepted(self._starter.settings.run_stop_s)
            how, version = await self._starter.end(run), run.versions[0]
            sentence = f"The program of release {version} has been stopped. It {how}."
            self._report(f"{version} stopped: {how}", sentence)
        finally:
            if sockets is not None:
                sockets.retire()
            self._alone.set()
            self._on_end()
