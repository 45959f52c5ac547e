"""The HTTP server of `peerupgrade exporter`: the metrics of a cluster, and nothing else.

It shares no route with the API of a node, so no request and no token can change the cluster.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from peerupgrade.api.endpoints import Contract
from peerupgrade.api.guard import Guard, HttpError, errors_as_json
from peerupgrade.api.listener import Listener
from peerupgrade.api.metrics import exporter_text
from peerupgrade.api.node_view import NodeView
from peerupgrade.api.recent_report import RecentReport
from peerupgrade.api.tokens import Scope, Token

_SHUTDOWN_S = 1.0


@asynccontextmanager
async def exporting(
    view: NodeView, listener: Listener, token: str, *, is_public: bool
) -> AsyncIterator[None]:
    """Serve `/metrics` and the probes during the block.

    A scrape needs `token`, unless that is empty. It must then name this machine as its host, as on
    a node, unless the metrics are public.
    """
    recent = RecentReport(view, is_member=False)
    tokens = [Token(token.encode(), Scope.READ)] if token else []
    guard = Guard(tokens, loopback=not (token or is_public))

    async def metrics(request: web.Request) -> web.Response:
        try:
            guard.check(request, Scope.PUBLIC if is_public else Scope.LOCAL)
        except HttpError as error:
            if error.status == 429:
                raise
            hint = "send the token of the exporter's --token-file, or start it with --public"
            raise HttpError(error.status, str(error), hint) from error
        text = exporter_text(view, await recent.get())
        return web.Response(text=text, headers={"Content-Type": Contract.metrics.media_type})

    async def probe(_: web.Request) -> web.Response:
        # An exporter without its store is still ready, because it has to report that outage.
        return web.Response(text="ok\n")

    app = web.Application(middlewares=[errors_as_json])
    app.router.add_get(Contract.metrics.path, metrics)
    app.router.add_get(Contract.live.path, probe)
    app.router.add_get(Contract.ready.path, probe)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=_SHUTDOWN_S)
    await runner.setup()
    try:
        for listening in listener.sockets:
            await web.SockSite(runner, listening).start()
        yield
    finally:
        await runner.cleanup()
