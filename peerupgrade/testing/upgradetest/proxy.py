"""The load balancer of an upgrade test: it passes requests on in a fixed order, and notes them."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

import aiohttp
from aiohttp import web
from yarl import URL

from peerupgrade.testing.upgradetest.processes import Process

_OF_ONE_HOP = re.compile(
    r"connection|keep-alive|transfer-encoding|upgrade|expect|sec-websocket-.*", re.IGNORECASE
)
_BAD_GATEWAY = 502
_HEADER_BYTES_MAX = 65_536


@dataclass(slots=True)
class Exchange:
    """A request, with how much its server had printed before. Without an answer, `status` is 0."""

    method: str
    path: str
    server: Process
    printed: int
    headers: list[tuple[str, str]]
    status: int = 0

    @property
    def kind(self) -> tuple[str, str, int]:
        """What it has in common with the same exchange in another round, whose ids differ."""
        return self.method, re.sub(r"[^/]*\d[^/]*", "*", self.path.partition("?")[0]), self.status


class Proxy:
    """One address in front of several servers."""

    def __init__(self, session: aiohttp.ClientSession) -> None:
        self.session, self.url = session, ""
        self._servers: Sequence[Process] = ()
        self._exchanges: list[Exchange] = []

    def route(self, servers: Sequence[Process]) -> list[Exchange]:
        """Give the next requests to `servers` in turn, and return the list that will have them."""
        self._servers, self._exchanges = servers, []
        return self._exchanges

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Pass a request on. It keeps its Host, so that links and redirects lead back here."""
        if not self._servers:
            return web.Response(status=503)
        server = self._servers[len(self._exchanges) % len(self._servers)]
        exchange = Exchange(
            request.method, request.raw_path, server, server.printed, _passed(request.headers)
        )
        self._exchanges.append(exchange)
        url = URL(f"http://{server.address}{request.raw_path}", encoded=True)
        is_socket = request.headers.get("Upgrade", "").lower() == "websocket"
        try:
            return await (self._socket if is_socket else self._plain)(request, url, exchange)
        except aiohttp.WSServerHandshakeError as error:
            exchange.status = error.status
        except aiohttp.ClientError:
            if exchange.status and request.transport is not None:  # the answer was cut short
                request.transport.close()
            exchange.status = _BAD_GATEWAY
        return web.Response(status=exchange.status)

    async def _plain(
        self, request: web.BaseRequest, url: URL, exchange: Exchange
    ) -> web.StreamResponse:
        if request.headers.get("Expect", "").lower() == "100-continue":
            await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        body = await request.content.read()  # many small servers cannot read chunks
        async with self.session.request(
            request.method,
            url,
            headers=_passed(request.headers),
            data=body or None,
            allow_redirects=False,
        ) as answer:
            exchange.status = answer.status
            response = web.StreamResponse(status=answer.status, headers=_passed(answer.headers))
            with suppress(ConnectionResetError):  # the check need not read everything
                await response.prepare(request)
                async for chunk in answer.content.iter_any():
                    await response.write(chunk)
            return response

    async def _socket(
        self, request: web.BaseRequest, url: URL, exchange: Exchange
    ) -> web.StreamResponse:
        offered = request.headers.get("Sec-WebSocket-Protocol", "").replace(",", " ").split()
        async with self.session.ws_connect(
            url, headers=_passed(request.headers), protocols=offered, max_msg_size=0
        ) as far:
            near = web.WebSocketResponse(protocols=[far.protocol or ""], max_msg_size=0)
            await near.prepare(request)
            exchange.status = near.status
            await asyncio.gather(_relay(near, far), _relay(far, near))
            return near


async def _relay(source: Any, target: Any) -> None:
    with suppress(ConnectionError):
        async for message in source:
            if message.type is aiohttp.WSMsgType.TEXT:
                await target.send_str(message.data)
            elif message.type is aiohttp.WSMsgType.BINARY:
                await target.send_bytes(message.data)
    await target.close(code=source.close_code or aiohttp.WSCloseCode.OK)


def _passed(headers: Any) -> list[tuple[str, str]]:
    return [(name, value) for name, value in headers.items() if not _OF_ONE_HOP.fullmatch(name)]


@asynccontextmanager
async def serving_proxy() -> AsyncIterator[Proxy]:
    """Run a proxy on a free port of loopback."""
    unchanged: dict[str, Any] = {
        "auto_decompress": False,
        "max_line_size": _HEADER_BYTES_MAX,
        "max_field_size": _HEADER_BYTES_MAX,
    }
    async with aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(force_close=True, limit=0),
        cookie_jar=aiohttp.DummyCookieJar(),
        skip_auto_headers=("Accept", "Accept-Encoding", "Content-Type", "User-Agent"),
        timeout=aiohttp.ClientTimeout(),
        **unchanged,
    ) as session:
        # aiohttp would repeat a request that a server has dropped, and so hide that failure.
        session._retry_connection = False  # noqa: SLF001
        proxy = Proxy(session)
        server = web.Server(proxy.handle, handler_cancellation=True, access_log=None, **unchanged)
        runner = web.ServerRunner(server, shutdown_timeout=0.1)
        await runner.setup()
        try:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            proxy.url = f"http://127.0.0.1:{runner.addresses[0][1]}"
            yield proxy
        finally:
            await runner.cleanup()
