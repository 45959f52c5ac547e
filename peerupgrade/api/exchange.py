"""Sends one HTTP request over its own connection.

It does not use aiohttp, whose import would double the start-up time of a command.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any
from urllib.parse import SplitResult

import h11

_READ_BYTES = 65536


@asynccontextmanager
async def exchange(
    url: SplitResult,
    request: h11.Request,
    body: bytes,
    silence_max_s: float,
    tls: ssl.SSLContext | None,
) -> AsyncGenerator[tuple[int, AsyncIterator[bytes]]]:
    """Send an HTTP request on a new connection, and yield the response's status and body.

    Without a `tls` context, the connection is plain HTTP.

    Raises:
        OSError: The connection failed.
        TimeoutError: Nothing was received for `silence_max_s`.
        h11.ProtocolError: The response is not HTTP.
    """
    async with asyncio.timeout(silence_max_s):
        reader, writer = await asyncio.open_connection(
            url.hostname,
            url.port or (443 if tls else 80),
            ssl=tls,
        )
    try:
        connection = h11.Connection(h11.CLIENT)
        for event in (request, h11.Data(data=body), h11.EndOfMessage()):
            writer.write(connection.send(event) or b"")

        async def receive() -> Any:
            while (event := connection.next_event()) is h11.NEED_DATA:
                async with asyncio.timeout(silence_max_s):
                    connection.receive_data(await reader.read(_READ_BYTES))
            return event

        async def receive_body() -> AsyncIterator[bytes]:
            while isinstance(event := await receive(), h11.Data):
                yield bytes(event.data)

        while isinstance(response := await receive(), h11.InformationalResponse):
            pass
        if not isinstance(response, h11.Response):
            raise ConnectionResetError("the connection was closed")
        yield response.status_code, receive_body()
    finally:
        writer.close()
        with suppress(OSError):
            await writer.wait_closed()
