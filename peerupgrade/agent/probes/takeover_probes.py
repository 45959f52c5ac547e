"""Checks a new release that runs beside the serving one, before it gets any clients.

Theory of operation: a process that stays alive may still ignore its sockets, for example behind a
start script. So the new release must accept a connection at each of them, and pass the probes that
can be made to reach it:

    a URL with one of its ports   The request is led to the new socket.
    any other URL                 It probably leads through a proxy, which reaches only the serving
                                  release. So the request is sent to the new sockets themselves.
                                  They may not understand it, because the proxy changes the path or
                                  the protocol. That is assumed if the serving release fails in the
                                  same way.
    a command                     If it names a Unix socket, it is given the new one instead.
"""

from __future__ import annotations

import asyncio
import logging
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from peerupgrade.adapters.listening import ListeningSockets, is_path, temporary_path
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.agent.probes.health_probes import check_command, check_url, version_in_header_at
from peerupgrade.agent.probes.http_requests import Request, Route, port_of
from peerupgrade.agent.probes.version_answers import header_of
from peerupgrade.base.wording.secrecy import shown_url
from peerupgrade.errors import PeerUpgradeError, UnavailableError
from peerupgrade.runtime.program.health_checks import Received

log = logging.getLogger("peerupgrade")

_RETRY_S = 0.5  # between probes of a program that starts


def warn_of_late_probes(settings: AgentSettings) -> None:
    """Warn if the only health probe cannot check a new release before that release gets clients."""
    is_only_probe = settings.health_command and not (settings.health_url or settings.version_url)
    if settings.run_listen and is_only_probe and not _command_for_new_release(settings):
        log.warning(
            "health_command reaches a new release only after it has taken over the sockets of"
            " run_listen; add health_url, so that a broken release gets no request"
        )


def _command_for_new_release(settings: AgentSettings) -> str:
    """Return the health command, rewritten to probe a new release that has no clients yet.

    The paths of the program's Unix sockets are replaced by the temporary ones of that release. The
    result is "" if the command names no such socket.
    """
    command = settings.health_command
    for name in {Path(address).name for address in settings.run_listen if is_path(address)}:
        named = rf"(?<![\w.-]){re.escape(name)}(?![\w.-])"
        command = re.sub(named, lambda match: temporary_path(match[0]), command)
    return "" if command == settings.health_command else command


@dataclass(slots=True)
class TakeoverProbes:
    """Probes a new release that runs beside the serving one and has no clients yet.

    `why_unused` explains why the release might not be accepting connections at an address.
    """

    _settings: AgentSettings
    _sockets: ListeningSockets
    _why_unused: Callable[[str], Awaitable[str]]
    _failure: str = "it has just been started"

    async def until_passed(self, report_wait: Callable[[str], None]) -> None:
        """Wait up to `step_timeout_s` until the release is healthy, or raise `UnavailableError`.

        `report_wait` gets an explanation while the release ignores one of its sockets.
        """
        settings = self._settings
        try:
            async with asyncio.timeout(settings.step_timeout_s):
                await asyncio.sleep(settings.healthy_after_s)
                for address in self._sockets.descriptors:
                    await self._until_accepted(address, report_wait)
                await self._until_probes_pass()
        except TimeoutError:
            raise UnavailableError(
                f"is not healthy after {settings.step_timeout_s:g} s", hint=self._failure
            ) from None

    async def _until_accepted(self, address: str, report_wait: Callable[[str], None]) -> None:
        self._failure = f"it has not accepted a connection at {address}"
        is_late = False
        with self._sockets.connection(address):
            while not await self._sockets.is_served(address, self._settings.health_timeout_s):
                self._failure, is_late = await self._why_unused(address), True
                report_wait(self._failure)
        if is_late:
            report_wait("")

    async def _until_probes_pass(self) -> None:
        settings, successes = self._settings, 0
        self._failure = "its probe has not answered"
        while successes < settings.health_successes:
            try:
                for url in filter(None, (settings.health_url, settings.version_url)):
                    await self._check_url(url)
                if command := _command_for_new_release(settings):
                    await check_command(command, settings.health_timeout_s)
                successes += 1
            except PeerUpgradeError as error:
                successes, self._failure = 0, str(error)
                await asyncio.sleep(min(settings.health_interval_s, _RETRY_S))

    async def _check_url(self, url: str) -> None:
        sockets = self._sockets
        if sockets.leads_here(port_of(url)):
            await self._ask(url, Route(connect=sockets.probe))
            return
        passed = [await self._passes_at(url, address) for address in sockets.descriptors]
        if not any(passed):
            log.warning(
                "the new release takes over without its probe, because the serving one does not"
                " answer %s at the sockets of run_listen either",
                shown_url(url),
            )

    async def _passes_at(self, url: str, address: str) -> bool:
        """Request `url` from the new release's socket for `address`; return True on success.

        Return False if the old release, which still serves, answers the same probe with the same
        error, because the failure then proves nothing. Raise `UnavailableError` for any other
        failure.
        """
        public = self._sockets.target(address)
        own = temporary_path(address) if is_path(address) else public
        try:
            await self._ask(url, Route(own, self._sockets.probe))
        except UnavailableError as error:
            try:
                await self._ask(url, Route(public))
            except UnavailableError as earlier:
                if earlier.message == error.message:
                    return False
            raise
        return True

    async def _ask(self, url: str, route: Route) -> None:
        settings = self._settings
        request = Request(url, settings.probe_headers, route)
        if url != settings.health_url and (header := header_of(settings.version_field)):
            await version_in_header_at(request, header, settings.health_timeout_s, Received())
        else:
            await check_url(request, settings.health_timeout_s)
