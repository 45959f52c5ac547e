"""Lets a new release of the running program take over without a pause.

Theory of operation: the new release starts beside the earlier one, with sockets that nothing leads
to. Once it is healthy, it gets all new connections. The earlier one accepts what is waiting for it,
is told to stop, and finishes its requests. If the new one does not become healthy, it is ended, and
the earlier one has served all the time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from peerupgrade.agent.program.program_run import ProgramRun, ProgramStarter


class Succession:
    """Replaces running programs.

    Args:
        starter: of the program.
        report: gets a sentence about each release that has ended.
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
        take_over: Callable[[ProgramRun], None],
        report_wait: Callable[[str], None],
    ) -> bool:
        """Replace a running program.

        Args:
            old: the program.
            versions: as for `ProgramRun`, of the one that replaces it.
            variables: added to its environment.
            take_over: is called with it as soon as it gets all new connections.
            report_wait: as in `TurnContext`.

        Returns:
            False if the earlier one has ended before, so that nothing serves.

        Raises:
            ConfigError: the new one does not become healthy; the earlier one goes on.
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
            take_over(new)
            last = old
        finally:
            self._ending = asyncio.create_task(self._end(last, served=last is old))
            await asyncio.shield(self._ending)
        return True

    async def until_alone(self) -> None:
        """Wait until not more than one release runs."""
        await self._alone.wait()

    async def _end(self, run: ProgramRun | None, *, served: bool) -> None:
        """End the release that gets no new connections."""
        try:
            if run is None or run.sockets is None:
                return
            if served:
                await run.sockets.until_accepted(self._starter.settings.run_stop_s)
            try:
                how = await self._starter.end(run)
            finally:
                run.sockets.close()
            version = run.versions[0]
            sentence = f"The program of release {version} has been stopped. It {how}."
            self._report(f"{version} stopped: {how}", sentence)
        finally:
            self._alone.set()
