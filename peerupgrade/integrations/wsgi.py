"""Guards and counts the requests of a WSGI application, such as one of Flask.

application = NodeMiddleware(app, node)
node.start_in_thread()
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import ExitStack
from typing import Any
from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

from peerupgrade.errors import SuspendedError, UnansweredGateError
from peerupgrade.integrations.routes import unguarded_route
from peerupgrade.runtime.life.guard import GuardedStream
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.program.gate_state import NOT_STARTED
from peerupgrade.runtime.program.guards import Operation
from peerupgrade.runtime.program.named_counts import SERVER_ERROR
from peerupgrade.tricks.exit_status import is_failure

_UNAVAILABLE = b"This server does not operate at the moment. Try again, or ask another one.\n"


class NodeMiddleware:
    """Keeps each request of a WSGI application at one version, and counts it for the bake time.

    A request gets the status 503 while the node may not serve, or if it fails at a gate that has no
    answer. A streaming response keeps its version until it has been sent or closed.

    Args:
        app: The WSGI application to wrap.
        node: The node. The middleware does not start it.
        unguarded: The paths of requests that must always work, such as "/health", or that last
            long. Give them without the prefix under which the application is mounted. Their errors
            hold a bake time, but their successes are no work.
    """

    def __init__(self, app: WSGIApplication, node: Node, *, unguarded: Container[str] = ()) -> None:
        self._app, self._node, self._unguarded = app, node, unguarded

    def __call__(self, environ: WSGIEnvironment, start_response: StartResponse) -> Iterable[bytes]:
        """Handle one request."""
        node, path = self._node, environ.get("PATH_INFO", "")
        if path in self._unguarded:
            return _Request(node, None, environ, start_response, self._unguarded).run(self._app)
        with ExitStack() as stack:
            guard = node.guard_sync(f"{environ['REQUEST_METHOD']} {path}")
            try:
                stack.enter_context(guard)
            except SuspendedError:
                if not node.is_running and internals_of(node).process.gate_state() == NOT_STARTED:
                    raise  # the status 503 would hide that nobody has started the node
                return _unavailable(start_response)
            return _Request(node, guard.operation, environ, start_response).run(self._app)


class _Request:
    """One request, which is counted once. An unguarded one has no `operation`."""

    def __init__(
        self,
        node: Node,
        operation: Operation | None,
        environ: WSGIEnvironment,
        start_response: StartResponse,
        unguarded: Container[str] = (),
    ) -> None:
        self._node, self._operation, self._unguarded = node, operation, unguarded
        self._environ, self._start_response = environ, start_response
        self._method, self._path = environ["REQUEST_METHOD"], environ.get("PATH_INFO", "")
        self._route: str | None = None
        self._status: int | None = None
        self._is_counted = self._is_replaced = False

    def run(self, app: WSGIApplication) -> Iterable[bytes]:
        """Call the application, and return the body to send."""
        if self._operation is not None:
            internals_of(self._node).answers.begin()
        try:
            body = app(self._environ, self._start)
        except BaseException as error:
            is_unanswered = isinstance(error, UnansweredGateError) and self._operation is not None
            self._is_replaced |= is_unanswered and self._status is None
            self._count(SERVER_ERROR)
            # gunicorn ends a worker in this way if its request has timed out.
            if isinstance(error, SystemExit) and is_failure(error):
                internals_of(self._node).answers.expect_no_more()
            if not (is_unanswered and self._is_replaced):
                raise
            return _unavailable(self._start_response)
        if self._is_replaced:
            self._count(SERVER_ERROR)
            _close(body)
            return _unavailable(self._start_response)
        # A list or a file asks no gates, and a server sends it faster if it is not wrapped.
        file_wrapper = self._environ.get("wsgi.file_wrapper")
        if isinstance(body, list) or (
            isinstance(file_wrapper, type) and type(body) is file_wrapper
        ):
            self._count(self._status or SERVER_ERROR)
            return body
        return _Body(self._chunks(body), body, self._node, self._operation, self._end)

    def _start(self, status: str, headers: Any, *error: Any) -> Callable[[bytes], object]:
        self._status = int(status[:3])
        # Flask forgets its request before it returns, so the route is read now.
        rule = getattr(self._environ.get("werkzeug.request"), "url_rule", None)
        self._route = getattr(rule, "rule", None)
        # The framework has already turned the error of a gate into a response.
        if self._status == SERVER_ERROR and self._operation and self._operation.lacks_answer:
            self._is_replaced = True
            return lambda _chunk: None
        return self._start_response(status, headers, *error)

    def _chunks(self, body: Iterable[bytes]) -> Iterator[bytes]:
        """Yield the body. A stream has done no work before its first chunk, so it counts then."""
        try:
            for chunk in body:
                if self._is_replaced:
                    break
                self._end()
                yield chunk
        except Exception:
            self._count(SERVER_ERROR)
            raise
        if self._is_replaced:
            yield from _unavailable(self._start_response)

    def _end(self) -> None:
        self._count(self._status or SERVER_ERROR)

    def _count(self, status: int) -> None:
        if self._is_counted:
            return
        self._is_counted, internals = True, internals_of(self._node)
        if self._operation is None:
            route = unguarded_route(self._route, self._path, self._unguarded)
            internals.work.count_request(self._method, route, self._path, status, is_work=False)
        elif self._is_replaced:
            internals.answers.withdraw()
        else:
            internals.answers.count(status)
            internals.work.count_request(self._method, self._route, self._path, status)


class _Body:
    """The body of a response, whose chunks are produced inside the operation of its request."""

    def __init__(
        self,
        chunks: Iterator[bytes],
        original: Iterable[bytes],
        node: Node,
        operation: Operation | None,
        end: Callable[[], None],
    ) -> None:
        if operation is not None:
            chunks = GuardedStream(node.guard_sync(operation.name), chunks)
        self._chunks, self._original, self._end = chunks, original, end

    def __iter__(self) -> Iterator[bytes]:
        yield from self._chunks
        self._end()

    def close(self) -> None:
        """End the operation, and close the application's body, as WSGI demands."""
        self._end()
        try:
            _close(self._original)
        finally:
            _close(self._chunks)


def _close(body: object) -> None:
    if close := getattr(body, "close", None):
        close()


def _unavailable(start_response: StartResponse) -> list[bytes]:
    headers = [("Content-Type", "text/plain"), ("Retry-After", "1")]
    start_response("503 Service Unavailable", headers)
    return [_UNAVAILABLE]
