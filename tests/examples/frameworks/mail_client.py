"""Connects a test to a mail server in the same process; `server` is its handler."""

import asyncio
import socket
from typing import Any

from aiosmtpd.smtp import SMTP


async def connect(server: Any) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    ours, theirs = socket.socketpair()
    loop = asyncio.get_running_loop()
    await loop.connect_accepted_socket(lambda: SMTP(server, hostname="test", loop=loop), theirs)
    return await asyncio.open_connection(sock=ours)
