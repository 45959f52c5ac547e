"""Runs a node inside an ASGI application, such as FastAPI, Starlette, Litestar or Django.

app.add_middleware(NodeMiddleware, node=node)  # FastAPI and Starlette
app = NodeMiddleware(app, node=node)  # all others
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Awaitable, Callable, Container, MutableMapping
from contextlib import nullcontext, suppress
from typing import Any, TypeAlias

from peerupgrade.errors import PeerUpgradeError, SuspendedError, UnansweredGateError
from peerupgrade.integrations.outer_errors import HELD, HeldCount
from peerupgrade.integrations.routes import NO_WORK, unguarded_route
from peerupgrade.runtime.internals import Internals
from peerupgrade.runtime.life.guard import Guard
from peerupgrade.runtime.life.reachable import running_reachable
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.named_counts import SERVER_ERROR
from peerupgrade.tricks.starlette_stack import wrap_stack
from peerupgrade.tricks.stop_signals import noticing_stop_signals

Message: TypeAlias = MutableMapping[str, Any]
Receive: TypeAlias = Callable[[], Awaitable[Message]]
Send: TypeAlias = Callable[[Message], Awaitable[None]]
# Each framework has its own types for the arguments.
Application: TypeAlias = Callable[[Any, Any, Any], Awaitable[None]]

log = logging.getLogger("peerupgrade")

_START_S = 10.0  # longest time that a request waits for the start of the node
_RETRY_S, _EXIT_S = 5.0, 1.0
_OK = 200


class NodeMiddleware:
    """Runs a node together with an ASGI application, and keeps each request at one version.

    A request gets the status 503 while the node may not serve, or if it fails at a gate that has no
    answer. WebSockets are not kept at one version, so use `node.guard()` for each of their
    messages. The node is also in the scope of each request, under the key `peerupgrade`. Peers see
    the node as `operating` from the end of the application's startup until the server gets SIGTERM
    or SIGINT.

    Args:
        app: The ASGI application to wrap.
        node: The node, which starts before the application and stops after it, unless it runs
            already. If the server sends no lifespan events, it starts with the first request.
        unguarded: The paths of requests to pass through untouched, because they last long, such as
            streams of events, or because they must always work, such as health checks. Give them as
            in the application's routes, without the prefix of a proxy or an outer application.
            Their errors hold a bake time, but their successes are no work.
        stops_node: Whether to stop the node after the application even if it ran before, as after
            `start_in_thread`. uvicorn runs no exit handlers, so such a node otherwise stays a
            member until its lease ends.
    """

    def __init__(
        self,
        app: Application,
        node: Node,
        *,
        unguarded: Container[str] = (),
        stops_node: bool = False,
    ) -> None:
        self._app = app
        self._node = node
        self._internals = internals_of(node)
        self._unguarded = unguarded
        self._stops_node = stops_node
        self._has_lifespan = False
        self._starting: asyncio.Future[None] | None = None
        self._keeper: asyncio.Task[None] | None = None

    async def __call__(self, scope: Message, receive: Receive, send: Send) -> None:  # noqa: C901, PLR0915
        """Handle one ASGI connection, or the application's lifespan events.

        If a gate had no answer, the status 503 replaces the error. Many frameworks turn an
        exception into the status 500 before it gets here, so the operation is asked instead.
        """
        # A usual request stays in this method, because each further coroutine costs it 1 % of time.
        scope["peerupgrade"], internals = self._node, self._internals
        is_usual = self._has_lifespan and scope["type"] == "http"
        if not is_usual and await self._handle_unusual(scope, receive, send):
            return
        if self._unguarded != () and self._is_unguarded(scope):
            await self._watched(scope, receive, send)
            return
        name, guards = f"{scope['method']} {scope['path']}", internals.process.lifetime.guards
        guard, operation = None, guards.begin_if_steady(name)
        if operation is None:
            if (guard := await self._wait_for_guard(name, send)) is None:
                return
            operation = guard.operation
        status, has_answered, is_replaced = 0, False, False  # 0 until the response has begun

        async def send_counted(message: Message) -> None:
            nonlocal status, has_answered, is_replaced
            if is_replaced:
                return
            if message["type"] == "http.response.start":
                status = message["status"]
                if status == SERVER_ERROR and operation.lacks_answer:
                    is_replaced = True
                    await _send_unavailable(send)
                    return
            # A stream sends its status before it has done any work, so the answer counts only with
            # the first part of its body.
            elif not has_answered:
                has_answered = True
                if status == _OK and internals.work.to_skip:
                    internals.work.to_skip -= 1
                    internals.answers.count(status)
                else:
                    _count(internals, scope, status)
            await send(message)

        internals.answers.begin()
        try:
            await self._app(scope, receive, send_counted)
        except BaseException as error:  # a time limit in an outer middleware cancels the request
            status, has_begun = SERVER_ERROR, bool(status)
            if isinstance(error, Exception) and operation.lacks_answer and not has_begun:
                is_replaced = True
                await _send_unavailable(send)
            if not (is_replaced and isinstance(error, UnansweredGateError)):
                raise
        finally:
            if guard is None:
                guards.end(operation)
            else:
                guard.__exit__()
            if is_replaced:
                internals.answers.withdraw()
            elif not has_answered:
                _count(internals, scope, status)

    async def _handle_unusual(self, scope: Message, receive: Receive, send: Send) -> bool:
        """Start the node if need be, and handle all but requests. Return False to pass one on."""
        if scope["type"] == "lifespan":
            self._has_lifespan = True
            wrap_stack(scope.get("app"), type(self), self._outermost)
            try:
                lifespan = _Lifespan(self._node, receive, send, stops_node=self._stops_node)
                await lifespan.run(self._app, scope)
            finally:
                self._has_lifespan = False  # a test may send further requests without such events
            return True
        starting = None if self._has_lifespan else self._start()
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return True
        if starting is not None and not starting.done() and not self._is_unguarded(scope):
            await asyncio.wait([starting], timeout=_START_S)
            # The node is admitted, so its guard would pass, but the database is not ready yet.
            if self._internals.process.lifetime.is_preparing:
                await _send_unavailable(send)
                return True
        return False

    async def _watched(self, scope: Message, receive: Receive, send: Send) -> None:
        """Pass an unguarded request on, and count its answer. A long one may end without any."""
        method, path, has_answered = scope["method"], _route(scope), False

        def count(status: int) -> None:
            nonlocal has_answered
            if not has_answered:
                has_answered = True
                route = unguarded_route(_template(scope), path, self._unguarded)
                work = scope.get(HELD) or self._internals.work
                work.count_request(method, route, path, status, is_work=False)

        async def send_counted(message: Message) -> None:
            if message["type"] == "http.response.start":
                count(message["status"])
            await send(message)

        try:
            await self._app(scope, receive, send_counted)
        except Exception:
            count(SERVER_ERROR)
            raise

    async def _outermost(
        self, stack: Application, scope: Message, receive: Receive, send: Send
    ) -> None:
        """Call all middlewares of the application, and count the errors of the outer ones, too."""
        if scope["type"] != "http":
            await stack(scope, receive, send)
            return
        held = scope[HELD] = HeldCount(self._internals.work, scope["method"], scope["path"])
        has_failed = False

        async def send_noted(message: Message) -> None:
            nonlocal has_failed
            has_failed |= message.get("status") == SERVER_ERROR
            await send(message)

        try:
            await stack(scope, receive, send_noted)
        finally:
            held.finish(has_failed=has_failed)

    def _is_unguarded(self, scope: Message) -> bool:
        return scope["path"] in self._unguarded or _route(scope) in self._unguarded

    def _start(self) -> asyncio.Future[None] | None:
        """Start the node on the first request, for a server that sends no lifespan events.

        Return a future that is done once the node may serve, or None if the program has started the
        node itself, or need not start it.
        """
        loop = asyncio.get_running_loop()
        if self._starting is not None and self._starting.get_loop() is loop:
            return self._starting
        if self._node.is_running:  # the program itself runs it
            return None
        if not self._node.settings.standalone:
            log.warning(
                "the server sends no lifespan events, so node %s starts with the first request:"
                " turn lifespan events on, or run the node in the outer application. Tests need"
                " `with TestClient(app)`",
                self._node.settings.name,
            )
        elif not self._internals.application.switches.has_callbacks:
            return None
        self._starting = starting = loop.create_future()
        self._keeper = loop.create_task(self._keep(starting))
        return starting

    async def _keep(self, starting: asyncio.Future[None]) -> None:
        """Run the node until the event loop ends, and stop it then.

        `starting` gets its result once the node may serve, and is cancelled if the start fails.
        After a failure of the node, this returns early, so that a later request can start the node
        again.
        """
        try:
            await self._node.start()
            await self._node.serve()
            await self._node.wait_operating()
            starting.set_result(None)
            raise await self._node.wait_ended()
        except PeerUpgradeError as error:
            log.error("requests get the status 503: %s", error)  # noqa: TRY400 - no traceback
            starting.cancel()
            await self._node.kill()
            await asyncio.sleep(_RETRY_S)
            self._starting = None  # the next request tries again
        finally:
            starting.cancel()
            await self._node.stop()

    async def _wait_for_guard(self, name: str, send: Send) -> Guard | None:
        """Enter a guard although the node is not serving normally, or reply 503 and return None."""
        guard = self._node.guard(name)
        try:
            await guard.__aenter__()
        except SuspendedError:
            await _send_unavailable(send)
            return None
        return guard


def _route(scope: Message) -> str:
    """Return the path of a request without the prefix under which the application is mounted."""
    path, prefix = str(scope["path"]), str(scope.get("root_path") or "").rstrip("/")
    return path[len(prefix) :] if path.startswith(f"{prefix}/") else path


def _count(internals: Internals, scope: Message, status: int) -> None:
    """Count the answer to a guarded request, in the total and under its route."""
    status = status or SERVER_ERROR  # the application has sent no response
    internals.answers.count(status)
    if calls := internals.work.sample(status):
        work, route, is_work = (
            scope.get(HELD) or internals.work,
            _template(scope),
            NO_WORK not in scope,
        )
        work.count_request(
            scope["method"], route, scope["path"], status, is_work=is_work, calls=calls
        )


def _template(scope: Message) -> str | None:
    """Return the route that the framework has chosen, such as "/orders/{id}"; None if unknown."""
    if (route := scope.get("route")) is None:
        return scope.get("path_template")  # Litestar
    # Since FastAPI keeps included routers apart, only this context has their prefix.
    if "fastapi" in scope and (context := scope["fastapi"].get("effective_route_context")):
        return getattr(context, "path", None) or getattr(route, "path", None)
    return getattr(route, "path", None)


async def _send_unavailable(send: Send) -> None:
    body = b"This server does not operate at the moment. Try again, or ask another one.\n"
    headers = [(b"content-type", b"text/plain"), (b"retry-after", b"1")]
    await send({"type": "http.response.start", "status": 503, "headers": headers})
    await send({"type": "http.response.body", "body": body})


class _Lifespan:
    """Handles the ASGI lifespan events: starts the node before the application, stops it after.

    The application itself need not support these events. A node that runs already is left running
    without `stops_node`, but its cluster still learns how the startup and the process end.
    """

    def __init__(self, node: Node, receive: Receive, send: Send, *, stops_node: bool) -> None:
        self._node = node
        self._receive = receive
        self._send = send
        self._startup: Message | None = None
        self._has_answered = self._is_told_to_stop = False
        self._runs_node = not node.is_running
        self._stops_node = stops_node or self._runs_node

    async def run(self, app: Application, scope: Message) -> None:
        """Start the node, run the application, and stop the node."""
        self._startup = await self._receive()
        # The version must not rise before the application has shown that it can start (R33).
        internals_of(self._node).expect_reported_startup()  # mutant: ASGI startup
        try:
            # A forked worker needs a node of its own to report its startup.
            internals_of(self._node).process.prepare(needs_store=True)
            # A server sends the shutdown event only when its last request has ended.
            with noticing_stop_signals(self._close):
                async with running_reachable(self._node) if self._runs_node else nullcontext():
                    await self._run_application(app, scope)
        except PeerUpgradeError as error:
            if not self._has_answered:
                await self._tell({"type": "lifespan.startup.failed", "message": str(error)})
            raise

    async def _tell(self, message: Message) -> None:
        if self._is_told_to_stop and message["type"] == "lifespan.startup.failed":
            # If one worker reports a failed startup, gunicorn and uvicorn end all the others, too.
            # They catch whatever this task raises, so the exit comes from the event loop itself.
            asyncio.get_running_loop().call_soon(sys.exit)
            with suppress(asyncio.CancelledError):  # the server still needs its answer
                await asyncio.sleep(_EXIT_S)
        await self._send(message)

    def _close(self) -> None:
        self._is_told_to_stop = True
        if self._node.is_running and (watch := internals_of(self._node).process.lifetime.watch):
            watch.close()

    async def _run_application(self, app: Application, scope: Message) -> None:
        try:
            await app(scope, self._receive_again, self._answer)
        except Exception as error:
            # The application has read the startup event, so its startup has really failed.
            if self._has_answered or self._startup is None:  # mutant: ASGI error
                raise
            # An application that raises before it reads any event does not support lifespan events.
            is_clear = "lifespan" in str(error)
            log.log(
                logging.INFO if is_clear else logging.WARNING,
                "The application is taken to have no startup, because it raised %r before it read"
                " the startup event.",
                error,
                exc_info=not is_clear,
            )
        if not self._has_answered:  # the application, like Django's, has no lifespan support
            await self._answer({"type": "lifespan.startup.complete"})
            await self._receive_shutdown()
            await self._answer({"type": "lifespan.shutdown.complete"})

    async def _receive_again(self) -> Message:
        """Receive a lifespan event for the application, replaying the startup event first."""
        startup, self._startup = self._startup, None
        return startup if startup is not None else await self._receive_shutdown()

    async def _receive_shutdown(self) -> Message:
        """Wait for the shutdown, and end the master jobs before the application cleans up."""
        message = await self._receive()
        await self._node.announce_shutdown()
        return message

    async def _answer(self, message: Message) -> None:
        """Pass an answer on to the server. Unless the startup has succeeded, end the node first."""
        self._has_answered = True
        if message["type"] == "lifespan.startup.complete":
            self._node.startup_done()
        elif self._stops_node:
            await self._node.stop()
        else:  # uvicorn ends by repeating its SIGTERM, without running exit handlers
            await internals_of(self._node).process.announce_end()
        await self._tell(message)
