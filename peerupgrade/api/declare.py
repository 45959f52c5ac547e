"""Declares an endpoint of the HTTP API, which also becomes a method of the client."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine, Mapping
from typing import Any, Generic, Literal, ParamSpec, Protocol, Self, TypeVar, get_origin, overload
from urllib.parse import quote, urlencode

from peerupgrade.api.structs.status import Probe
from peerupgrade.api.tokens import Scope
from peerupgrade.errors import ConfigError

JSON = "application/json"
EVENT_STREAM = "text/event-stream"
HTML = "text/html; charset=utf-8"
KEEP_ALIVE_S = 15.0  # a stream is never silent for longer

P = ParamSpec("P")
Q = TypeVar("Q")
R = TypeVar("R")


class Caller(Protocol):
    """The interface of a client that sends requests to the HTTP API of a node."""

    async def call(self, endpoint: Endpoint[Any, Q, R], request: Q) -> R:
        """Send a request to an endpoint of the node, and return the decoded response."""

    def stream(self, endpoint: Endpoint[Any, Q, R], request: Q) -> AsyncGenerator[R]:
        """Send a request to a streaming endpoint of the node, and yield each decoded event."""


class Endpoint(Generic[P, Q, R]):
    """The declaration of an HTTP endpoint.

    The server's route, the client's method and the OpenAPI description are generated from it.

    The subclasses `Get`, `Post` and `Stream` set the defaults.

    Attributes:
        name: The name of the class attribute that holds the declaration.
        path: The URL path, which may contain `{name}` for fields of the request.
        request, response: The types of the request and of the response. The response is text if
            `media_type` is not JSON.
        text: A description in one line.
        scope: The level of access that a caller's token needs.
        media_type: The media type of the response.
        is_slow: Whether a request may take minutes. It is then cancelled when the node stops.
        is_order: Whether a request may change something.
    """

    name: str
    method: Literal["GET", "POST"] = "GET"
    scope = Scope.READ
    media_type = JSON
    is_slow = False
    is_order = False

    def __init__(
        self,
        path: str,
        request: Callable[P, Q],
        response: type[R],
        text: str,
        *,
        scope: Scope | None = None,
        media_type: str = "",
        is_slow: bool = False,
    ) -> None:
        self.path = path
        self.request = request
        self.response = response
        self.scope = scope or self.scope
        self.text = text
        self.media_type = media_type or self.media_type
        self.is_slow = is_slow or self.is_slow
        self.__doc__ = text

    def __set_name__(self, owner: type, name: str) -> None:
        self.name = name

    @property
    def is_probe(self) -> bool:
        """True for a health endpoint, for which status 503 is a regular answer, not an error."""
        return issubclass(get_origin(self.response) or self.response, Probe)

    def make_request(self, *args: P.args, **kwargs: P.kwargs) -> Q:
        """Build the endpoint's request; raise `ConfigError` if a text has control characters."""
        try:
            return self.request(*args, **kwargs)
        except ValueError as error:
            raise ConfigError(str(error)) from None

    def target(self, parameters: Mapping[str, object]) -> str:
        """Return the URL path and query string of a GET request with these parameters."""
        path = self.path.format_map({name: quote(str(parameters[name]), "") for name in parameters})
        query = {
            name: value for name, value in parameters.items() if f"{{{name}}}" not in self.path
        }
        return f"{path}?{urlencode(query)}" if query else path


class Call(Endpoint[P, Q, R]):
    """An HTTP endpoint that answers each request with a single response, not with a stream.

    As an attribute of a client it is a method that takes the request's fields as arguments.
    """

    @overload
    def __get__(self, caller: None, owner: type) -> Self: ...
    @overload
    def __get__(self, caller: Caller, owner: type) -> Callable[P, Coroutine[Any, Any, R]]: ...
    def __get__(self, caller: Caller | None, owner: type) -> Any:
        if caller is None:
            return self
        return lambda *args, **kwargs: caller.call(self, self.make_request(*args, **kwargs))


class Get(Call[P, Q, R]):
    """An endpoint that takes its parameters from the path and the query."""


class Page(Get[P, Q, R]):
    """A file for browsers that says nothing about the cluster."""

    scope = Scope.PAGE
    media_type = HTML


class Post(Call[P, Q, R]):
    """An endpoint that takes a JSON body, and needs a token."""

    method = "POST"
    scope = Scope.OPERATE
    is_order = True


class Trial(Post[P, Q, R]):
    """An endpoint that takes a JSON body and may take long, but changes nothing, such as a plan."""

    is_order = False
    is_slow = True


class Stream(Endpoint[P, Q, R]):
    """An HTTP endpoint that answers with server-sent events, each of the type `response`."""

    media_type = EVENT_STREAM
    is_slow = True

    @overload
    def __get__(self, caller: None, owner: type) -> Self: ...
    @overload
    def __get__(self, caller: Caller, owner: type) -> Callable[P, AsyncGenerator[R]]: ...
    def __get__(self, caller: Caller | None, owner: type) -> Any:
        if caller is None:
            return self
        return lambda *args, **kwargs: caller.stream(self, self.make_request(*args, **kwargs))
