"""Runs a node inside an aiohttp server.

app = web.Application()
add_node(app, node)

A context that was added before the node may use the node, and whatever its `on_acting` callbacks
have set. It may also open something that those callbacks must reach. No single order serves both,
so the node starts first, and its callbacks are repeated after such contexts. They must tolerate
that anyway, because they are also repeated whenever the node resumes serving.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Container
from contextlib import AsyncExitStack, asynccontextmanager
from contextvars import ContextVar
from functools import partial
from http import HTTPStatus
from typing import Any, cast

from aiohttp import hdrs, web
from aiohttp.typedefs import Handler, Middleware

from peerupgrade.errors import SuspendedError
from peerupgrade.integrations.outer_errors import HeldCount
from peerupgrade.integrations.routes import unguarded_route
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.answers import Answers
from peerupgrade.runtime.program.guards import Operation
from peerupgrade.runtime.program.named_counts import SERVER_ERROR
from peerupgrade.runtime.program.work import Work
from peerupgrade.tricks.aiohttp_cleanup import Cleanup
from peerupgrade.tricks.stop_signals import ToldToStopError, until_stop_signal

NODE = web.AppKey("peerupgrade", Node)
_POLL_S = 0.01
_held: ContextVar[HeldCount | None] = ContextVar("peerupgrade_held_count", default=None)


def add_node(app: web.Application, node: Node, *, unguarded: Container[str] = ()) -> None:
    """Run a node together with an aiohttp application, and keep each request at one version.

    A request gets the status 503 while the node may not serve, or if it fails at a gate that has no
    answer. WebSockets are not kept at one version, so use `node.guard()` for each of their
    messages. Handlers find the node as `request.app[NODE]`. Peers see the node as `operating` only
    between the application's startup and its shutdown.

    Args:
        app: An application that has not started. The middlewares that it already has run before the
            request's version is fixed.
        node: A node that is not running. It starts before every `cleanup_ctx` and `on_startup`
            handler, and stops after every `on_cleanup` handler. If the application already has
            contexts, the `on_acting` callbacks are called before them, and again after them.
        unguarded: The paths of requests to pass through untouched, because they last long or must
            always work. Give them without the prefix of an outer application. Their errors hold a
            bake time, but their successes are no work.
    """
    internals = internals_of(node)
    cleanup = Cleanup(app)
    prefixes: list[str] = []  # the mount prefix, which is known once the application runs

    async def run(_: web.Application) -> AsyncIterator[None]:
        # The version must not rise before the application has shown that it can start (R33).
        internals.expect_reported_startup()  # mutant: aiohttp startup
        async with _stoppable():
            await node.start()
        cleanup.last.push_async_callback(node.stop)
        starting = asyncio.create_task(report_startup())
        try:
            async with _stoppable():
                await node.serve()
                await _operating_or_failing(node)
            yield
        finally:
            starting.cancel()
            if not cleanup.is_sent:  # after a failed startup, aiohttp ends only the contexts
                await cleanup.last.aclose()

    async def report_startup() -> None:
        # No signal follows the last handler of `on_startup`, but the runner then freezes the app.
        while not app.frozen:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(_POLL_S)
        node.startup_done()

    def is_unguarded(request: web.Request) -> bool:
        if not prefixes:
            prefixes.append(_prefix(request, app))
        return request.path in unguarded or request.path.removeprefix(prefixes[0]) in unguarded

    @web.middleware
    async def guard(request: web.Request, handler: Handler) -> web.StreamResponse:
        # aiohttp ignores other upgrades than WebSockets, such as h2c, so those are plain requests.
        upgrade = request.headers.get(hdrs.UPGRADE)
        is_websocket = upgrade is not None and upgrade.strip().lower() == "websocket"
        if is_websocket:
            return await handler(request)
        if unguarded != () and is_unguarded(request):
            return await _watched(internals.work, unguarded, request, handler)
        name, guards = f"{request.method} {request.path}", internals.process.lifetime.guards
        operation = guards.begin_if_steady(name)
        if operation is None:
            return await _guarded(node, name, request, handler)
        try:
            return await _counted(internals.answers, internals.work, operation, request, handler)
        finally:
            guards.end(operation)

    app[NODE] = node
    app.cleanup_ctx.append(partial(_operate, node, follows_contexts=bool(app.cleanup_ctx)))
    app.cleanup_ctx.insert(0, run)
    app.on_shutdown.insert(0, lambda _: node.announce_shutdown())
    _add_middlewares(app, internals.work, guard)


def _add_middlewares(app: web.Application, work: Work, guard: Middleware) -> None:
    """Add the guard last. If other middlewares run before it, count their errors, too."""

    @web.middleware
    async def count(request: web.Request, handler: Handler) -> web.StreamResponse:
        held, has_failed = HeldCount(work, request.method, request.path), False
        before = _held.set(held)
        try:
            response = await handler(request)
            has_failed = getattr(response, "status", None) == SERVER_ERROR
        except Exception as error:
            status = error.status if isinstance(error, web.HTTPException) else SERVER_ERROR
            has_failed = status == SERVER_ERROR and not request.writer.output_size
            raise
        finally:
            _held.reset(before)
            held.finish(has_failed=has_failed)
        return response

    if app.middlewares:
        app.middlewares.insert(0, count)
    app.middlewares.append(guard)


@asynccontextmanager
async def _stoppable() -> AsyncIterator[None]:
    """End a wait at a stop signal. Unlike `run_app`, a worker of gunicorn does not do that."""
    try:
        async with until_stop_signal():
            yield
    except ToldToStopError:
        # gunicorn ends all its workers if one of them fails to boot, so this worker exits quietly.
        if servers.is_gunicorn():
            raise SystemExit from None
        raise


async def _operate(
    node: Node, _app: web.Application, *, follows_contexts: bool
) -> AsyncIterator[None]:
    """Repeat the `on_acting` callbacks after earlier contexts, and wait until the node serves."""
    if follows_contexts:
        await internals_of(node).connected.driver.runner.tell_version_again()
    async with _stoppable():
        await node.wait_operating()
    yield


async def _operating_or_failing(node: Node) -> None:
    """Wait until the node may serve, or until an `on_acting` callback has failed.

    That callback may need what is opened by a context that was added before the node. It is tried
    again, and the application waits for it after those contexts.
    """
    internals = internals_of(node)
    failing = internals.wait_until(lambda: bool(internals.membership.failure))
    waits = [asyncio.create_task(wait) for wait in (node.wait_operating(), failing)]
    try:
        done, _ = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for wait in waits:
            wait.cancel()
    await asyncio.gather(*done)


async def _guarded(
    node: Node, name: str, request: web.Request, handler: Handler
) -> web.StreamResponse:
    """The slow path of a request, for a node that is not serving normally."""
    async with AsyncExitStack() as stack:
        try:
            await stack.enter_async_context(guard := node.guard(name))
        except SuspendedError as error:
            raise _unavailable() from error
        internals = internals_of(node)
        return await _counted(internals.answers, internals.work, guard.operation, request, handler)


def _unavailable() -> web.HTTPException:
    return web.HTTPServiceUnavailable(headers={"Retry-After": "1"})


async def _counted(
    answers: Answers, work: Work, operation: Operation, request: web.Request, handler: Handler
) -> web.StreamResponse:
    """Handle a request, and count its answer for the bake time.

    If a gate had no answer, the status 503 replaces the error, or the status 500 into which an
    inner middleware has turned it.
    """
    status, is_cancelled = SERVER_ERROR, False
    answers.begin()
    try:
        response: Any = await handler(request)
        if isinstance(response, web.StreamResponse):
            status = response.status
        elif response is not None:  # an outer middleware may turn the value into a response
            status = HTTPStatus.OK
        return cast("web.StreamResponse", response)
    except web.HTTPException as error:
        status = error.status
        raise
    except (ConnectionError, asyncio.CancelledError) as error:
        is_cancelled = isinstance(error, asyncio.CancelledError)
        # A client that disconnects during a streamed response shows no failure of the program.
        if request.writer.output_size:
            status = HTTPStatus.OK
        raise
    finally:
        is_unanswered = operation.lacks_answer and status == SERVER_ERROR and not is_cancelled
        if is_unanswered and not request.writer.output_size:
            answers.withdraw()
            raise _unavailable()
        answers.count(status)
        if calls := work.sample(status):
            counts, route = _held.get() or work, _template(request)
            counts.count_request(request.method, route, request.path, status, calls=calls)


async def _watched(
    work: Work, unguarded: Container[str], request: web.Request, handler: Handler
) -> web.StreamResponse:
    """Pass an unguarded request on, and count its answer. A long one may end without any."""

    def count(status: int) -> None:
        route = unguarded_route(_template(request), request.path, unguarded)
        counts = _held.get() or work
        counts.count_request(request.method, route, request.path, status, is_work=False)

    try:
        response = await handler(request)
    except Exception as error:
        if not request.writer.output_size:  # otherwise the client may just have disconnected
            count(error.status if isinstance(error, web.HTTPException) else SERVER_ERROR)
        raise
    count(getattr(response, "status", HTTPStatus.OK))
    return response


def _template(request: web.Request) -> str | None:
    """Return the route of a request, such as "/orders/{id}"; None if it has matched none."""
    resource = request.match_info.route.resource
    return resource.canonical if resource is not None else None


def _prefix(request: web.Request, app: web.Application) -> str:
    """Return the path prefix under which a sub-application is mounted, or "" if it is not one."""
    for outer in request.match_info.apps:
        for resource in outer.router.resources():
            info = resource.get_info()
            if info.get("app") is app:
                return info.get("prefix", "")
    return ""
