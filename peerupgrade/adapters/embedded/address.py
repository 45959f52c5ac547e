"""Chooses the Unix socket or loopback port of the Redis server that peerupgrade starts itself.

The socket is in the server's data directory. Temporary directories would give shorter paths, but
the system may clean them while the server runs, for example after a logout.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
import socket
import sys
from dataclasses import dataclass
from pathlib import Path

from peerupgrade.errors import ConfigError

# sun_path without its final NUL.
_SOCKET_PATH_BYTES = 103 if sys.platform == "darwin" else 107


# Below the ephemeral range: an outgoing connection could otherwise take the port between a crash
# and a restart, even a client that connects to itself.
_PORTS = range(10_000, 32_000)


@dataclass(frozen=True)
class Address:
    """The Unix socket or TCP port of an embedded server, which it keeps across restarts."""

    port: int
    socket_path: Path | None

    def config(self) -> list[str]:
        """Return the lines of Redis configuration that make the server listen at this address."""
        if self.socket_path is None:
            return ["bind 127.0.0.1", f"port {self.port}"]
        return ["port 0", f"unixsocket {quoted(self.socket_path)}", "unixsocketperm 700"]

    @property
    def exists(self) -> bool:
        """False if the server's Unix socket file was removed, so that no client can connect."""
        return self.socket_path is None or self.socket_path.exists()

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a plain connection to the server."""
        if self.socket_path is None:
            return await asyncio.open_connection("127.0.0.1", self.port)
        return await asyncio.open_unix_connection(self.socket_path)


def choose_address(data_dir: Path, *, tcp: bool, port: int) -> Address:
    """Choose a socket in `data_dir`, or a loopback port with `tcp` or if that path is too long.

    A `port` other than 0 is preferred, because clients may know it from an earlier start. If no
    port is free, this raises `ConfigError`.
    """
    path = data_dir / "server.sock"
    if not tcp and len(os.fsencode(path)) <= _SOCKET_PATH_BYTES:
        return Address(0, path)
    return Address(port if port and _is_free(port) else free_port(), None)


def free_port() -> int:
    """Find a free port of 127.0.0.1, or raise `ConfigError`.

    It is below the range of outgoing connections, which could take it while its server restarts.
    """
    for _ in range(100):
        port = _PORTS[secrets.randbelow(len(_PORTS))]
        if _is_free(port):
            return port
    raise ConfigError(
        f"no free port on 127.0.0.1 in {_PORTS.start}-{_PORTS.stop - 1} after 100 attempts",
        hint="use a unix socket, or end the programs that hold the ports",
    )


def _is_free(port: int) -> bool:
    with socket.socket() as probe, contextlib.suppress(OSError):
        # Connections of an earlier server may still be closing.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind(("127.0.0.1", port))
        return True
    return False


def quoted(value: str | Path) -> str:
    """Quote a value for a Redis configuration file, with every unusual byte escaped."""
    plain = frozenset(b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-+=:@")
    escaped = "".join(chr(b) if b in plain else f"\\x{b:02x}" for b in os.fsencode(value))
    return f'"{escaped}"'
