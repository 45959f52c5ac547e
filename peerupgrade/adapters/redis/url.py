"""Parses the URL of a store."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from functools import cache
from typing import Literal
from urllib.parse import SplitResult, quote, unquote, urlsplit

from peerupgrade.errors import ConfigError

Kind = Literal["tcp", "unix", "sentinel", "cluster"]
Address = tuple[str, int]

_SCHEMES: Mapping[str, tuple[Kind, bool]] = {
    "redis": ("tcp", False),
    "rediss": ("tcp", True),
    "unix": ("unix", False),
    "redis+sentinel": ("sentinel", False),
    "rediss+sentinel": ("sentinel", True),
    "redis+cluster": ("cluster", False),
    "rediss+cluster": ("cluster", True),
}
_OPTIONS: Mapping[Kind, tuple[str, ...]] = {
    "tcp": ("db",),
    "unix": ("db",),
    "sentinel": ("sentinel_username", "sentinel_password"),
    "cluster": (),
}
_TLS_OPTIONS = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile", "ssl_cert_reqs")
# Other options of redis-py. No other names are shown: they may be a part of a password.
_CLIENT_OPTION = re.compile(
    r"ssl_[a-z_]+|socket_[a-z_]+|protocol|timeout|max_connections|decode_responses"
    r"|health_check_interval|retry_on_timeout"
)
_ADDRESS = re.compile(r"(?:\[([0-9A-Fa-f:.]+(?:%[\w.%-]+)?)\]|([^:\[\]${}]+))(?::([0-9]{1,5}))?")
_PORT = 6379
_SENTINEL_PORT = 26379


@dataclass(frozen=True)
class StoreUrl:
    """Address of a store. Its text never contains a password."""

    kind: Kind
    tls: bool = False
    hosts: tuple[Address, ...] = ()
    path: str = ""
    service: str = ""
    db: int = 0
    username: str = ""
    password: str = field(default="", repr=False)
    sentinel_username: str = ""
    sentinel_password: str = field(default="", repr=False)
    ca_file: str = ""
    certificate_file: str = ""
    key_file: str = ""

    @property
    def redacted(self) -> str:
        """The URL without its password."""
        scheme = next(name for name, form in _SCHEMES.items() if form == (self.kind, self.tls))
        secret = f"{quote(self.username, safe='')}:***@" if self.password else ""
        hosts = ",".join(host_port(address) for address in self.hosts)
        match self.kind:
            case "tcp":
                rest = f"/{self.db}"
            case "unix":
                rest = quote(self.path) + (f"?db={self.db}" if self.db else "")
            case "sentinel":
                rest = f"/{quote(self.service, safe='')}/{self.db}"
            case "cluster":
                rest = f"/{self.db}" if self.db else ""
        return f"{scheme}://{secret}{hosts}{rest}"

    def __str__(self) -> str:
        return self.redacted

    def at(self, address: Address | None) -> StoreUrl:
        """Return the URL with one address of a Redis Cluster, for messages about that server."""
        return (
            self if self.kind != "cluster" or address is None else replace(self, hosts=(address,))
        )


@cache
def parse_store_url(url: str) -> StoreUrl:
    """Parse the URL of a store.

    Accepted forms are `redis://[[user]:password@]host[:port][/db]`,
    `unix://[:password@]/path[?db=0]`, `redis+sentinel://[:password@]host[:port],.../service[/db]`
    and `redis+cluster://host[:port],...[/db]`; with TLS, they start with `rediss`. Sentinels with a
    password of their own need `?sentinel_password=...`, and perhaps `&sentinel_username=...`.
    The files for TLS are named as in redis-py: `ssl_ca_certs`, `ssl_certfile` and `ssl_keyfile`.
    `valkey` can stand for `redis`.

    Raises:
        ConfigError: the URL has another form. The message never repeats parts of the URL that could
            be a misplaced password.
    """
    scheme, separator, rest = url.strip().partition("://")
    scheme = scheme.lower().replace("valkey", "redis")
    if not separator or scheme not in _SCHEMES:
        raise ConfigError(
            "the store URL has an unknown scheme" if separator else "the store URL has no scheme",
            hint=f"start it with one of {', '.join(f'{name}://' for name in _SCHEMES)}",
        )
    kind, tls = _SCHEMES[scheme]
    try:
        parts = urlsplit(f"{scheme}://{rest}")
    except ValueError as error:  # wrong brackets
        raise _bad(scheme, f"cannot be read ({error})", "write an IPv6 address as [::1]") from error
    if parts.fragment or "#" in url:
        raise _bad(scheme, "contains '#'", "write %23 for a '#' in a password")
    userinfo, _, hosts = parts.netloc.rpartition("@")
    username, password = _credentials(scheme, userinfo)
    options = _options(scheme, (*_OPTIONS[kind], *(_TLS_OPTIONS if tls else ())), parts)
    base = StoreUrl(
        kind,
        tls,
        username=username,
        password=password,
        ca_file=options.get("ssl_ca_certs", ""),
        certificate_file=options.get("ssl_certfile", ""),
        key_file=options.get("ssl_keyfile", ""),
    )
    option_db = _db(scheme, options["db"]) if "db" in options else None
    if kind == "unix":
        if hosts or not parts.path.startswith("/") or parts.path == "/":
            raise _bad(scheme, "has no absolute path", "write unix:///path/of/the.sock")
        return replace(base, path=unquote(parts.path), db=option_db or 0)
    service, path_db = _service_and_db(scheme, kind, parts.path)
    if None not in (option_db, path_db):
        raise _bad(scheme, "names the database twice", "remove /db or ?db=")
    return replace(
        base,
        hosts=_hosts(scheme, kind, hosts),
        service=service,
        db=option_db or path_db or 0,
        sentinel_username=options.get("sentinel_username", ""),
        sentinel_password=options.get("sentinel_password", ""),
    )


def _bad(scheme: str, what: str, hint: str) -> ConfigError:
    return ConfigError(f"the store URL ({scheme}://...) {what}", hint=hint)


def _credentials(scheme: str, userinfo: str) -> tuple[str, str]:
    username, _, password = userinfo.partition(":")
    if userinfo and not password:
        raise _bad(
            scheme,
            "has a user name but no password before the '@'",
            "write ':password@' for a password alone, 'user:password@' for both",
        )
    return unquote(username), unquote(password)


def _options(scheme: str, allowed: tuple[str, ...], parts: SplitResult) -> dict[str, str]:
    """Read the options behind the path; a '+' in them is no blank, unlike in forms."""
    given = [one.partition("=") for one in parts.query.split("&") if one]
    found = {name: unquote(value) for name, _, value in given}
    others = found.keys() - set(allowed)
    foreign = sorted(name for name in others if _CLIENT_OPTION.fullmatch(name))
    if foreign:
        what = f"has options of a client library after '?': {', '.join(foreign)}"
        raise _bad(scheme, what, "remove them")
    if not found.get("ssl_cert_reqs", "required").lower().endswith("required"):
        what = "turns off the check of the server's certificate with ssl_cert_reqs"
        raise _bad(scheme, what, "name your own authority's with ssl_ca_certs=FILE instead")
    if len(found) < len(given) or not found.keys() <= set(allowed):
        allowed = tuple(name for name in allowed if name not in _TLS_OPTIONS) or allowed
        only = f"use only {' and '.join(allowed)}" if allowed else "remove them"
        raise _bad(
            scheme, "has unknown options after '?'", f"{only}; write %3F for a '?' in a name"
        )
    return found


def _db(scheme: str, text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise _bad(
            scheme,
            "has a database that is not a number",
            "write a number such as 0; write %2F for a '/' in a password",
        )
    return int(text)


def _service_and_db(scheme: str, kind: Kind, path: str) -> tuple[str, int | None]:
    segments = path.removeprefix("/").rstrip("/").split("/") if path.strip("/") else []
    service = ""
    if kind == "sentinel":
        if not segments or not segments[0]:
            raise _bad(
                scheme,
                "does not name the service that the Sentinels watch",
                "end it with /SERVICE, the name in 'sentinel monitor SERVICE ...'",
            )
        service = unquote(segments.pop(0))
    if len(segments) > 1:
        raise _bad(
            scheme,
            "has too long a path",
            "end it with the number of the database; write %2F for a '/' in a password",
        )
    return service, _db(scheme, segments[0]) if segments else None


def _hosts(scheme: str, kind: Kind, text: str) -> tuple[Address, ...]:
    default = _SENTINEL_PORT if kind == "sentinel" else _PORT
    items = text.split(",") if text else []
    if not items:
        raise _bad(scheme, "has no host", f"write {scheme}://HOST:PORT")
    if kind == "tcp" and len(items) > 1:
        raise _bad(
            scheme,
            "has more than one host",
            "use redis+sentinel:// or redis+cluster:// for several hosts",
        )
    return tuple(_address(scheme, item, default, place) for place, item in enumerate(items, 1))


def _address(scheme: str, text: str, default_port: int, place: int) -> Address:
    match = _ADDRESS.fullmatch(text)
    if match is None or not 0 < int(match[3] or default_port) < 65536:
        # Not shown: it may be a password without its '@'.
        raise _bad(
            scheme,
            f"has a host and port that cannot be read (number {place})",
            "write HOST:PORT with a port from 1 to 65535, an IPv6 address as [::1]; variables such"
            " as $HOST are not replaced here",
        )
    return unquote(match[1] or match[2]), int(match[3] or default_port)


def host_port(address: Address) -> str:
    """Format an address as HOST:PORT, with an IPv6 host in brackets."""
    host, port = address
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
