"""Connects to one Redis or Valkey server, and authenticates."""

from __future__ import annotations

import asyncio
import socket
import ssl
from contextlib import aclosing, suppress
from typing import TypeVar

from peerupgrade.adapters.redis.errors import CONNECTION_ERRORS, ReplyError
from peerupgrade.adapters.redis.host_names import HostNames
from peerupgrade.adapters.redis.line import Line
from peerupgrade.adapters.redis.url import Address, StoreUrl
from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError

_DEAD_PEER_S = 3
_HELLO_ATTEMPTS = 3
_TLS_ROUND_TRIPS = 3  # one for TCP, and up to two for TLS

L = TypeVar("L", bound=Line)


async def dial(
    line: L,
    url: StoreUrl,
    address: Address | None,
    names: HostNames,
    *,
    username: str = "",
    password: str = "",
    db: int = 0,
) -> L:
    """Connect an unconnected `Line` object to one Redis server, log in and select the database.

    Return `line`, which is then an open Redis connection. `address` is None if the URL names a Unix
    socket. `username` is empty if there is only a password, and `password` is empty if the server
    needs none. The time limit of `line` applies to each round trip, and not to the name lookup.

    Raises:
        ReplyError: The server refuses the connection.
        OSError, ProtocolError: No connection could be made.
    """
    await _open(line, url, address, names)
    commands: list[tuple[str | int, ...]] = [("HELLO", 3), ("PING",)]
    if db:
        commands.insert(0, ("SELECT", db))
    if password:
        user = (username,) if username else ()
        commands.insert(0, ("AUTH", *user, password))
    try:
        for reply in line.begin_all(*commands):
            await reply
    except BaseException as error:
        await line.aclose()
        if isinstance(error, ConnectionResetError) and await _lacks_hello(
            line.timeout_s, url, address, names
        ):
            raise ConfigError(
                f"{url} cannot be the store, because it answers PING but closes the connection on"
                " HELLO 3, as twemproxy does",
                hint="give the URL of a server behind that proxy",
            ) from error
        raise
    return line


async def _lacks_hello(
    timeout_s: float, url: StoreUrl, address: Address | None, names: HostNames
) -> bool:
    """Tell a proxy that lacks HELLO from an outage.

    A server that dies just after its answer to PING looks like such a proxy, but only once. The
    verdict ends a starting node, so the same must happen on several connections in a row.
    """
    for _ in range(_HELLO_ATTEMPTS):
        if not await _hangs_up_on_hello(Line(timeout_s), url, address, names):
            return False
    return True


async def _hangs_up_on_hello(
    line: Line, url: StoreUrl, address: Address | None, names: HostNames
) -> bool:
    """Return True if a new connection gets an answer to PING, and is then closed on HELLO."""
    with suppress(*CONNECTION_ERRORS):
        await _open(line, url, address, names)
        async with aclosing(line):
            try:
                await line.ask("PING")
            except ReplyError as error:
                if error.code != "NOAUTH":
                    raise
            try:
                await line.ask("HELLO", 3)
            except ConnectionResetError:
                return True
    return False


async def _open(line: Line, url: StoreUrl, address: Address | None, names: HostNames) -> None:
    loop = asyncio.get_running_loop()
    if address is None:
        async with asyncio.timeout(line.timeout_s):
            await loop.create_unix_connection(lambda: line, url.path)
    else:
        tls = _tls_of(url) if url.tls else None
        transport = await _connect(line, address, names, tls)
        _detect_dead_peer(transport.get_extra_info("socket"))


async def _connect(
    line: Line, address: Address, names: HostNames, tls: ssl.SSLContext | None
) -> asyncio.Transport:
    """Connect to the first IP address of a host that accepts the connection."""
    host, port = address
    errors = []
    for ip in await names.addresses_of(host):
        try:
            async with asyncio.timeout(line.timeout_s * (_TLS_ROUND_TRIPS if tls else 1)):
                transport, _ = await asyncio.get_running_loop().create_connection(
                    lambda: line, ip, port, ssl=tls, server_hostname=host if tls else None
                )
        except ssl.SSLError:
            raise
        except OSError as error:
            errors.append(error)
        else:
            return transport
    raise errors[-1]


def _tls_of(url: StoreUrl) -> ssl.SSLContext:
    """Build the TLS context for connections to the store from the options in its URL.

    Raises:
        ConfigError: A file that the URL names cannot be used.
    """
    try:
        bounded.check_sizes(url.ca_file, url.certificate_file, url.key_file)
        tls = ssl.create_default_context(cafile=url.ca_file or None, capath=url.ca_path or None)
        tls.check_hostname = url.checks_name
        if not url.checks_certificate:
            tls.verify_mode = ssl.CERT_NONE
        tls.minimum_version = max(tls.minimum_version, url.tls_version_min or tls.minimum_version)
        if url.ciphers:
            tls.set_ciphers(url.ciphers)
        if url.certificate_file:  # with an empty passphrase, because nobody could enter one
            tls.load_cert_chain(url.certificate_file, url.key_file or None, password="")
    except OSError as error:
        names = ", ".join(
            filter(None, (url.ca_file, url.certificate_file, url.key_file, url.ciphers))
        )
        raise ConfigError(
            f"cannot use the certificates of {url} ({error.strerror or error})",
            hint=f"check {names}: PEM files that this user can read, without a passphrase",
        ) from error
    return tls


def _detect_dead_peer(connected: socket.socket) -> None:
    """Make the kernel detect a vanished peer in seconds, instead of minutes or hours."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    options = {
        "TCP_KEEPIDLE": 1,
        "TCP_KEEPINTVL": 1,
        "TCP_KEEPCNT": _DEAD_PEER_S - 1,
        "TCP_USER_TIMEOUT": _DEAD_PEER_S * 1000,  # milliseconds
    }
    for name, value in options.items():
        if hasattr(socket, name):
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
