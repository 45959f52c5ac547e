"""Runs a node inside a Django project.

middleware = node_middleware(node)  # name it in the setting MIDDLEWARE
migrate_after_deploy(node)

This package is also the Django app that replaces the command `manage.py migrate`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Container
from contextlib import AsyncExitStack, ExitStack
from functools import wraps
from typing import Any, Self

from asgiref.sync import iscoroutinefunction
from django.core.signals import got_request_exception
from django.http import HttpRequest, HttpResponse

from peerupgrade.errors import SuspendedError
from peerupgrade.integrations.django.connections import in_database_thread
from peerupgrade.integrations.django.post_deploy import PostDeploy
from peerupgrade.integrations.routes import NO_WORK, unguarded_route
from peerupgrade.runtime.life.guard import GuardedAsyncStream, GuardedStream
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.gate_state import NOT_STARTED
from peerupgrade.runtime.program.guards import Operation
from peerupgrade.runtime.program.named_counts import SERVER_ERROR
from peerupgrade.tricks.exit_status import is_failure

_INSIDE = "peerupgrade_inside"


def node_middleware(node: Node, *, unguarded: Container[str] = ()) -> Callable[[Any], Any]:
    """Return a Django middleware that keeps each request at one version, under WSGI and ASGI.

    A request gets the status 503 while the node may not serve, or if it fails at a gate that has no
    answer. A streaming response keeps its version until it has been sent or closed.

    Args:
        node: The node. The middleware does not start it.
        unguarded: The paths of requests that must always work, such as "/health", or that last
            long, such as streams of events. Give them without the prefix under which the project
            is mounted. Their errors hold a bake time, but their successes are no work.
    """

    def count_outer_error(request: HttpRequest | None, **_: Any) -> None:
        if request is not None and _INSIDE not in vars(request):
            work, route = internals_of(node).work, _template(request)
            work.count_request(str(request.method), route, request.path_info, SERVER_ERROR)

    def middleware(get_response: Any) -> Any:
        # The receiver is weak, so it lasts as long as this middleware.
        got_request_exception.connect(count_outer_error)
        guarded = _guarded_async if iscoroutinefunction(get_response) else _guarded_sync
        return guarded(node, unguarded, get_response)

    vars(middleware).update(sync_capable=True, async_capable=True)
    return middleware


def _guarded_sync(node: Node, unguarded: Container[str], get_response: Any) -> Any:
    def respond(request: HttpRequest) -> Any:
        with ExitStack() as stack:
            _enter(request, stack)
            if request.path_info not in unguarded:
                guard = node.guard_sync(f"{request.method} {request.path}")
                try:
                    stack.enter_context(guard)
                except SuspendedError as error:
                    return _refused(node, error)
                with _Counted(node, guard.operation, request) as counted:
                    return counted.answer(get_response(request))
            return _watched(node, unguarded, request, get_response(request))

    return respond


def _guarded_async(node: Node, unguarded: Container[str], get_response: Any) -> Any:
    async def respond(request: HttpRequest) -> Any:
        async with AsyncExitStack() as stack:
            _enter(request, stack)
            if request.path_info not in unguarded:
                guard = node.guard(f"{request.method} {request.path}")
                try:
                    await stack.enter_async_context(guard)
                except SuspendedError as error:
                    return _refused(node, error)
                with _Counted(node, guard.operation, request) as counted:
                    return counted.answer(await get_response(request))
            return _watched(node, unguarded, request, await get_response(request))

    return respond


def _enter(request: HttpRequest, stack: ExitStack | AsyncExitStack) -> None:
    """Mark a request for as long as this middleware sees its errors, so that none counts twice."""
    vars(request)[_INSIDE] = True
    stack.callback(vars(request).pop, _INSIDE, None)


def _watched(node: Node, unguarded: Container[str], request: HttpRequest, response: Any) -> Any:
    """Count the response to an unguarded request, and return it."""
    method, path, status = str(request.method), request.path_info, response.status_code
    route = unguarded_route(_template(request), path, unguarded)
    internals_of(node).work.count_request(method, route, path, status, is_work=False)
    getattr(request, "scope", {})[NO_WORK] = True
    return response


def _template(request: HttpRequest) -> str | None:
    """Return the route of a request, such as "/orders/<int:id>"; None if it has matched none."""
    match = getattr(request, "resolver_match", None)
    return f"/{match.route}" if match is not None else None


class _Counted:
    """Counts one request for the bake time. It has failed unless `answer` is called."""

    def __init__(self, node: Node, operation: Operation, request: HttpRequest) -> None:
        self._node, self._operation, self._request = node, operation, request
        self._answers = internals_of(node).answers
        self._status: int | None = SERVER_ERROR  # None if the request does not count

    def __enter__(self) -> Self:
        self._answers.begin()
        return self

    def answer(self, response: Any) -> Any:
        """Note the status of a response, and return the response to send."""
        self._status = response.status_code
        # Django has already turned the error of a gate into a response.
        if self._status == SERVER_ERROR and self._operation.lacks_answer:
            self._status = None
            return _unavailable()
        # A file asks no gates, and a wrapper would keep the server from sending it directly.
        is_stream = getattr(response, "streaming", False)
        if is_stream and getattr(response, "file_to_stream", None) is None:
            kind = GuardedAsyncStream if response.is_async else GuardedStream
            guard = self._node.guard_sync(self._operation.name)
            response.streaming_content = kind(guard, response.streaming_content)
        return response

    def __exit__(self, _kind: object, error: object, _trace: object) -> None:
        if self._status is None:
            self._answers.withdraw()
        else:
            self._answers.count(self._status)
            request, work = self._request, internals_of(self._node).work
            route = _template(request)
            work.count_request(str(request.method), route, request.path_info, self._status)
        # gunicorn ends a worker in this way if its request has timed out.
        if isinstance(error, SystemExit) and is_failure(error):
            self._answers.expect_no_more()


def _refused(node: Node, error: SuspendedError) -> HttpResponse:
    if not node.is_running and internals_of(node).process.gate_state() == NOT_STARTED:
        raise error  # the status 503 would hide that nobody has started the node
    return _unavailable()


def _unavailable() -> HttpResponse:
    body = "This server does not operate at the moment. Try again, or ask another one.\n"
    return HttpResponse(body, "text/plain", status=503, headers={"Retry-After": "1"})


def migrate_after_deploy(node: Node, database: str = "default") -> None:
    """Run what `migrate` has postponed, once the last old process is gone.

    A migration with the attribute `release` runs after the raise to that version. Any other one
    runs after a bake time in which all members have it. A standalone node runs none of them.

    Args:
        node: The node. Django must be set up before it starts. If it already runs, it is too late
            to refuse a release that does not fit the database.
        database: The alias in the setting DATABASES. Call this function once for each database.
    """
    post_deploy = PostDeploy(node, database)
    internals_of(node).before_join.append(post_deploy.register)
    if node.is_running:
        post_deploy.register_late()


def with_database(check: Callable[[], bool | None]) -> Callable[[], Awaitable[bool | None]]:
    """Decorator: let a plain health check use Django's models. Put it below `@node.on_health`.

    The check runs in a thread, with new connections. While it hangs, no further one is started.
    """
    running: asyncio.Future[bool | None] | None = None

    @wraps(check)
    async def run() -> bool | None:
        nonlocal running
        if (
            running is None
            or running.done()
            or running.get_loop() is not asyncio.get_running_loop()
        ):
            running = in_database_thread(check)
            # Otherwise asyncio would log a failure for which nobody waits any longer.
            running.add_done_callback(lambda ended: ended.cancelled() or ended.exception())
        await asyncio.wait([attempt := running])
        return attempt.result()

    return run
