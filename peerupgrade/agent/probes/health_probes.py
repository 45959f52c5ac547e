"""Probes the program beside a node: is it healthy, and which version does it run?"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager, suppress
from functools import partial
from socket import socket
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from urllib.parse import urlsplit

import msgspec

from peerupgrade.adapters.listening import tcp_listeners
from peerupgrade.agent.commands.command_runs import ask_program
from peerupgrade.agent.config.command_line import command_label
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.texts import decode, plain
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.model.probing import Probing
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.runtime.program.health_checks import HealthCheck
from peerupgrade.settings import is_loopback, split_address

if TYPE_CHECKING:
    from aiohttp import ClientResponse


Connect: TypeAlias = Callable[[tuple[Any, ...]], socket]

_HEALTHY = range(200, 400)
_PORTS = {"http": 80, "https": 443}
_ANSWER_BYTES_MAX = 1 << 20  # a Prometheus server may return a thousand series
_ERROR_BYTES_MAX, _ERROR_CHARS_MAX = 1 << 16, 300


class Route(NamedTuple):
    """Overrides where the HTTP request of a probe is sent, for example to a release under test.

    Attributes:
        target: The path of a Unix socket, or a host and port, that gets the request as plain HTTP.
            With None, the URL decides.
        connect: Creates the TCP socket for the request. It is not used for a Unix socket.
    """

    target: str | tuple[str, int] | None = None
    connect: Connect | None = None


_DIRECT = Route()


def health_checks(settings: AgentSettings) -> list[HealthCheck]:
    """Return a check for each of `health_url`, `health_address` and `health_command` that is set.

    A check raises an error if the program is unhealthy. An invalid address raises `ConfigError`.
    """
    checks: list[HealthCheck] = []
    if settings.health_url:
        checks.append(partial(check_url, settings.health_url))
    if settings.health_address:
        checks.append(partial(_check_address, *split_address(settings.health_address)))
    if settings.health_command:
        checks.append(partial(check_command, settings.health_command, settings.health_timeout_s))
    return checks


def restart_checks(settings: AgentSettings, report: Callable[[], None]) -> list[HealthCheck]:
    """Make a health check that calls `report` when the program was restarted from outside.

    Ordinary health probes can miss a short restart. This check notices it, because the probed port
    then has a new listening socket. The result is a list with that one check. It is empty if the
    agent runs the program itself, or if no local port is probed.
    """
    addresses = [(urlsplit(settings.health_url).hostname or "", port_of(settings.health_url))]
    if settings.health_address:
        addresses.append(split_address(settings.health_address))
    known = {port: set[str]() for host, port in addresses if port and is_loopback(host)}

    async def check() -> None:
        before = dict(known)
        for port, sockets in before.items():
            known[port] = await asyncio.to_thread(_listeners, port) or sockets
        if any(sockets and sockets.isdisjoint(known[port]) for port, sockets in before.items()):
            report()

    return [check] if known and not settings.run else []


def _listeners(port: int) -> set[str]:
    """Return the inodes of the sockets that listen on a port; empty except on Linux."""
    addresses = tcp_listeners("tcp") | tcp_listeners("tcp6")
    return {inode for inode, address in addresses.items() if address.endswith(f":{port:04X}")}


def running_version(settings: AgentSettings) -> Callable[[], Awaitable[str]] | None:
    """Make a function that asks the program for its version; None if that is not configured."""
    if settings.version_url:
        return partial(_version_at, settings.version_url)
    if settings.version_command:
        return partial(
            version_by, "version_command", settings.version_command, settings.health_timeout_s
        )
    return None


def probing(settings: AgentSettings) -> Probing:
    """Collect the intervals and thresholds of the health probes from the settings."""
    return Probing(
        interval_s=settings.health_interval_s,
        timeout_s=settings.health_timeout_s,
        failures=settings.health_failures,
        successes=settings.health_successes,
        wait_s=settings.step_timeout_s,
        window=settings.health_window,
        ratio=settings.health_ratio,
        required=bool(settings.version_url or settings.version_command),
    )


def port_of(url: str) -> int | None:
    """Return a URL's port; None if it names none, and is neither `http` nor `https`."""
    split_url = urlsplit(url)
    return split_url.port or _PORTS.get(split_url.scheme)


async def check_url(url: str, *, timeout_s: float | None = None, route: Route = _DIRECT) -> None:
    """Raise `UnavailableError` unless a URL answers in time with a status from 200 to 399.

    The body is not read, because it may be endless. `route` can send the request to another socket
    than the URL names.
    """
    async with _answer_of(url, timeout_s=timeout_s, route=route) as answer:
        if answer.status not in _HEALTHY:
            raise _refusal(url, answer)


async def fetch(url: str, **parameters: str) -> str:
    """Return the text at a URL, which is requested with `parameters` as its query string.

    Raises:
        UnavailableError: The connection failed, or there was an error status.
        ConfigError: The text is too long.
    """
    async with _answer_of(url, parameters) as answer:
        chunks = answer.content.iter_any()
        if answer.status not in _HEALTHY:
            raise _refusal(url, answer, await bounded.beginning(chunks, _ERROR_BYTES_MAX))
        try:
            return decode(await bounded.joined(chunks, _ANSWER_BYTES_MAX), "replace")
        except bounded.TooLargeError:
            raise ConfigError(
                f"{url} returned more than {_ANSWER_BYTES_MAX:,} bytes",
                hint="give a URL or a query with a shorter answer",
            ) from None


def _refusal(url: str, answer: ClientResponse, body: bytes = b"") -> UnavailableError:
    """Build the error for a bad HTTP status, with the explanation that Prometheus may send."""
    said = ""
    with suppress(ValueError, RecursionError):
        decoded = msgspec.json.decode(body)
        said = str(decoded.get("error") or "") if isinstance(decoded, dict) else ""
    return UnavailableError(
        f"{url} returned status {answer.status}", hint=masked(said)[:_ERROR_CHARS_MAX]
    )


@asynccontextmanager
async def _answer_of(
    url: str,
    parameters: Mapping[str, str] | None = None,
    *,
    timeout_s: float | None = None,
    route: Route = _DIRECT,
) -> AsyncGenerator[ClientResponse]:
    import aiohttp

    asked, headers = url, {}
    if route.target is not None:  # as a proxy would pass it on
        split_url = urlsplit(url)
        user, at, headers["Host"] = split_url.netloc.rpartition("@")
        host, port = ("localhost", 80) if isinstance(route.target, str) else route.target
        place = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        asked = split_url._replace(scheme="http", netloc=user + at + place).geturl()
    connector = (
        aiohttp.UnixConnector(route.target)
        if isinstance(route.target, str)
        else aiohttp.TCPConnector(socket_factory=route.connect)
    )
    timeout = aiohttp.ClientTimeout(timeout_s)
    try:
        async with (
            aiohttp.ClientSession(connector=connector, timeout=timeout) as session,
            session.get(asked, params=parameters, headers=headers, allow_redirects=False) as answer,
        ):
            yield answer
    except aiohttp.ClientConnectorCertificateError as error:
        why = getattr(error.certificate_error, "verify_message", error)
        raise UnavailableError(
            f"the certificate of {url} is not trusted: {why}",
            hint="name the file of its authority in SSL_CERT_FILE, or ask with a command instead:"
            " curl -fksS URL",
        ) from error
    except (aiohttp.ClientError, TimeoutError) as error:
        raise UnavailableError(f"{url} does not answer", hint=str(error)) from error


async def _version_at(url: str) -> str:
    return _version_in(await fetch(url), url)


async def version_by(
    setting: str, command: str, timeout_s: float, variables: Mapping[str, str] | None = None
) -> str:
    """Run a command with `ask_program`; return the version it prints, or raise `ConfigError`."""
    text = await ask_program(
        setting, command, timeout_s=timeout_s, variables=variables, answer="the version"
    )
    return _version_in(text, command_label(setting, command))


def _version_in(text: str, where: str) -> str:
    """Read a version from plain text or the JSON key `version`, or raise `ConfigError`."""
    version: object = plain(text)
    with suppress(msgspec.DecodeError, RecursionError):
        decoded = msgspec.json.decode(text)
        version = decoded.get("version") if isinstance(decoded, dict) else version
    if not isinstance(version, str) or not version or "\n" in version:
        raise ConfigError(
            f"{where} returned {text[:60]!r} instead of a version",
            hint='return the version alone, or JSON such as {"version": "2.0"}',
        )
    return version


async def _check_address(host: str, port: int) -> None:
    try:
        _, writer = await asyncio.open_connection(host, port)
    except OSError as error:
        raise UnavailableError(f"nothing listens on {host}:{port}", hint=str(error)) from error
    writer.close()


async def check_command(command: str, timeout_s: float) -> None:
    """Run a `health_command`; raise `ProgramError` if it fails, `TimeLimitError` if it hangs."""
    await ask_program("health_command", command, timeout_s=timeout_s)
