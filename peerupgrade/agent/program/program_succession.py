"""Lets a new release of the running program take over without a pause.

Theory of operation: the new release starts beside the earlier one, with sockets that no client
reaches. Once it is healthy, it gets all new connections. The earlier release accepts the
connections already queued for it, is told to stop, and finishes its requests. If the new release
does not become healthy, it is ended, and the earlier one has served all the time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from peerupgrade.agent.program.program_run import ProgramRun, ProgramStarter


class Succession:
    """Replaces the running program by a new release without refusing a connection.

    `report` is called for each release that has been stopped, with a short detail for the event
    stream and a sentence for the log.
    """

    def __init__(self, starter: ProgramStarter, report: Callable[[str, str], None]) -> None:
        self._starter = starter
        self._report = report
        self._ending: asyncio.Task[None] | None = None
        self._alone = asyncio.Event()  # unset while two releases run
        self._alone.set()

    async def replace(
        self,
        old: ProgramRun,
        versions: tuple[str, str],
        variables: Mapping[str, str],
        switch_to: Callable[[ProgramRun], None],
        report_wait: Callable[[str], None],
    ) -> bool:
        """Start a new release beside the running one, and switch over once it is healthy.

        `switch_to` is called with the new run as soon as that gets all new connections.

        Returns:
            True after the switch. False if the old run ended before it, so that nothing serves.

        Raises:
            ProgramError: The new release does not become healthy. The old one keeps serving.
        """
        self._alone.clear()
        last = None
        try:
            last = new = await self._starter.start(versions, variables, old)
            healthy = asyncio.create_task(
                new.until_healthy(self._starter.settings, old.versions[0], report_wait)
            )
            try:
                await asyncio.wait((healthy, old.exited), return_when=asyncio.FIRST_COMPLETED)
                if old.exited.done():
                    return False
                healthy.result()
            finally:
                healthy.cancel()
            self._starter.use(new)
            switch_to(new)
            last = old
        finally:
            self._ending = asyncio.create_task(self._end(last, served=last is old))
            await asyncio.wait([self._ending])
            self._ending.result()
        return True

    async def until_alone(self) -> None:
        """Wait until at most one release of the program is running."""
        await self._alone.wait()

    async def _end(self, run: ProgramRun | None, *, served: bool) -> None:
        """Stop the old or the new release after the two have run side by side in an upgrade.

        `run` is the release that is no longer needed. If `served` is true, it has been serving
        clients, so first wait until it has accepted the connections in its queue.
        """
        try:
            if run is None or run.sockets is None:
                return
            if served:
                await run.sockets.until_accepted(self._starter.settings.run_stop_s)
            try:
                how = await self._starter.end(run)
            finally:
                run.sockets.retire()
            version = run.versions[0]
            sentence = f"The program of release {version} has been stopped. It {how}."
            self._report(f"{version} stopped: {how}", sentence)
        finally:
            self._alone.set()
