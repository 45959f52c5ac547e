"""Sends the HTTP request of a probe, and follows its redirects within one origin.

Theory of operation: middleware sends a redirect before the page itself runs, for example to add a
slash or to enforce HTTPS. A redirect therefore says nothing about the page, and must be followed.

Only the path and the query are taken from a `Location`. Every request goes to the scheme, host and
port of the configured URL, so its password and the configured headers can reach no other server.

A program builds a `Location` from the request that it sees. If that had the headers `Host:
example.org` and `X-Forwarded-Proto: https`, then `https://example.org` is the program's name for
the probed origin, and a redirect to it is followed, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from socket import socket
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias
from urllib.parse import SplitResult, urljoin, urlsplit

from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.foreign_text import clean_text
from peerupgrade.base.wording.secrecy import shown_url, without_queries
from peerupgrade.errors import UnavailableError

if TYPE_CHECKING:
    from aiohttp import ClientResponse

Connect: TypeAlias = Callable[[tuple[Any, ...]], socket]

_PORTS = {"http": 80, "https": 443}
_REDIRECTS_MAX = 10  # as in the probes of Kubernetes
_HEADER_BYTES_MAX = 100 * 1024  # as in curl; a Content-Security-Policy can exceed aiohttp's 8 kB
_LOCATION_CHARS_MAX = 100


class Route(NamedTuple):
    """Overrides where the HTTP request of a probe is sent, for example to a release under test.

    Attributes:
        target: The path of a Unix socket, or a host and port, that gets the request as plain HTTP.
            With None, the URL decides.
        connect: Creates the TCP socket for the request. It is not used for a Unix socket.
    """

    target: str | tuple[str, int] | None = None
    connect: Connect | None = None


DIRECT = Route()


class Answer(NamedTuple):
    """One HTTP response. The names of its `headers` are not case-sensitive."""

    status: int
    headers: Mapping[str, str]
    body: bytes = b""

    @property
    def location(self) -> str:
        """Where this answer redirects to; "" if it is no redirect."""
        return self.headers.get("Location", "") if self.status in range(300, 400) else ""


class Chain(NamedTuple):
    """The answer to a request, and the answers to the redirects that were followed.

    `obstacle` says why a redirect within the origin has led to no further answer.
    """

    answers: tuple[Answer, ...]
    obstacle: str = ""

    @property
    def status(self) -> int:
        """The status of the last answer."""
        return self.answers[-1].status

    @property
    def summary(self) -> str:
        """The answers without secrets, such as "status 301 to /health/, then status 200"."""
        first, last = self.answers[0], self.answers[-1]
        parts = []
        if followed := len(self.answers) - 1:
            more = f" and {followed - 1} more" if followed > 1 else ""
            parts.append(f"status {first.status} to {_shown_location(first)}{more}")
        redirect = f", a redirect to {_shown_location(last)}" if last.location else ""
        parts.append(f"status {last.status}{redirect}")
        return ", then ".join(parts) + (f", {self.obstacle}" if self.obstacle else "")


def _shown_location(answer: Answer) -> str:
    return clean_text(shown_url(answer.location), _LOCATION_CHARS_MAX)


class NoAnswerError(UnavailableError):
    """A request got no usable answer. `received` says what it got instead, in a few words."""

    def __init__(self, message: str, *, hint: str = "", received: str = "no answer") -> None:
        super().__init__(message, hint=hint)
        self.received = received


def port_of(url: str) -> int | None:
    """Return a URL's port; None if it names none, and is neither `http` nor `https`."""
    split_url = urlsplit(url)
    return split_url.port or _PORTS.get(split_url.scheme)


@dataclass(frozen=True, slots=True)
class Request:
    """A GET request of a probe.

    Attributes:
        body_bytes: How much of each body is read. By default none is, because it may be endless.
    """

    url: str = field(repr=False)
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    route: Route = DIRECT
    body_bytes: int = 0

    async def send(self, timeout_s: float | None = None) -> Chain:
        """Return the answers that arrive in time, or raise `NoAnswerError` if none does."""
        deadline_s = None if timeout_s is None else asyncio.get_running_loop().time() + timeout_s
        url, answers, asked = self.url, list[Answer](), set[str]()
        while True:
            try:
                async with asyncio.timeout_at(deadline_s):
                    answers.append(await self._get(url))
            except TimeoutError:
                if not answers:
                    late = f"no answer within {timeout_s:g} s"
                    raise NoAnswerError(late, received=late) from None
                return Chain(tuple(answers), "which has not answered in time")
            except NoAnswerError as error:
                if not answers:
                    raise
                return Chain(tuple(answers), f"which gave {error.received}")
            asked.add(url)
            if not (url := self._next_url(url, answers[-1].location)):
                return Chain(tuple(answers))
            if url in asked or len(answers) > _REDIRECTS_MAX:
                return Chain(tuple(answers), "in a loop")

    def _next_url(self, url: str, location: str) -> str:
        """Return the URL to request after a redirect from `url`; "" if it is not followed."""
        with suppress(ValueError):  # a `Location` may be any text
            target = urlsplit(urljoin(url, location))
            if location and self._is_own_origin(target):
                own = urlsplit(self.url)
                return own._replace(path=target.path, query=target.query, fragment="").geturl()
        return ""

    def _is_own_origin(self, target: SplitResult) -> bool:
        """True if a URL has the probed origin, as it is configured or as the program sees it."""
        own = urlsplit(self.url)
        sent = {name.lower(): value for name, value in self.headers.items()}
        schemes = {own.scheme, sent.get("x-forwarded-proto", own.scheme).lower()}
        if self.route.target is not None:
            schemes.add("http")
        if target.scheme not in schemes:
            return False
        default = _PORTS.get(target.scheme)
        names = [urlsplit(f"//{sent[name]}") for name in sent.keys() & {"host", "x-forwarded-host"}]
        # Some servers, such as nginx, combine the name in `Host` with the port that they listen on.
        return any(
            target.hostname == name.hostname
            and (target.port or default) in (name.port or default, port_of(self.url))
            for name in (own, *names)
        )

    async def _get(self, url: str) -> Answer:
        import aiohttp

        route, headers = self.route, dict(self.headers)
        if route.target is not None:  # as a proxy would pass it on
            split_url = urlsplit(url)
            user, at, public = split_url.netloc.rpartition("@")
            if "host" not in map(str.lower, headers):
                headers["Host"] = public
            host, port = ("localhost", 80) if isinstance(route.target, str) else route.target
            place = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            url = split_url._replace(scheme="http", netloc=user + at + place).geturl()
        connector = (
            aiohttp.UnixConnector(route.target)
            if isinstance(route.target, str)
            else aiohttp.TCPConnector(socket_factory=route.connect)
        )
        session = aiohttp.ClientSession(
            connector=connector,
            timeout=aiohttp.ClientTimeout(),
            max_line_size=_HEADER_BYTES_MAX,
            max_field_size=_HEADER_BYTES_MAX,
        )
        try:
            async with session, session.get(url, headers=headers, allow_redirects=False) as answer:
                return Answer(answer.status, answer.headers, await self._body_of(answer))
        except (aiohttp.ClientError, TimeoutError, ValueError) as error:
            raise _explained(shown_url(self.url), error) from None  # its text may have the query

    async def _body_of(self, answer: ClientResponse) -> bytes:
        if not self.body_bytes:
            return b""
        return await bounded.beginning(answer.content.iter_any(), self.body_bytes)


def _explained(url: str, error: Exception) -> NoAnswerError:
    """Translate an error of aiohttp for a request to `url`, which must already be masked."""
    import aiohttp

    if isinstance(error, aiohttp.ClientConnectorCertificateError):
        why = getattr(error.certificate_error, "verify_message", error)
        return NoAnswerError(
            f"the certificate of {url} is not trusted: {why}",
            hint="name the file of its authority in SSL_CERT_FILE, or ask with a command instead:"
            " curl -fksS URL",
            received="a certificate that is not trusted",
        )
    if isinstance(error, aiohttp.ClientResponseError):
        # After its reason, the parser quotes the answer, which may contain a cookie.
        why = error.message.partition("b'")[0].partition('b"')[0]
        why = " ".join(why.split()).removeprefix("400, message: ").rstrip(":. ")
        return NoAnswerError(
            f"{url} answers, but not with valid HTTP ({why})",
            hint="correct the server, or ask with a command instead: curl -fsS URL",
            received="an answer that is not valid HTTP",
        )
    return NoAnswerError(f"{url} does not answer", hint=without_queries(str(error)))
