"""Converts the errors of Redis servers and connections to errors that say what to do."""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from peerupgrade.adapters.redis.url import StoreUrl
from peerupgrade.errors import (
    OUT_OF_FILES,
    ConfigError,
    PeerUpgradeError,
    ServerRefusesError,
    UnavailableError,
)

_REPLICA = re.compile(r"\b(READONLY|MASTERDOWN)\b|WAIT cannot be used with replica")
_ELSEWHERE = re.compile(rf"{_REPLICA.pattern}|\b(NOREPLICAS|CLUSTERDOWN|MOVED)\b")
# Older servers put the code of a command that failed in a script into the middle of the text.
_CODES = re.compile(r"(?:^-?|: -)([A-Z]+)\b")
_LACKS_COMMAND = re.compile(
    r"unknown (\w+ )?command|unsupported|not (allowed|supported|available)|disabled"
    r"|(no permissions to|can't) run",
    re.IGNORECASE,
)


class ReplyError(Exception):
    """A server replied to a command with an error."""

    @property
    def code(self) -> str:
        """The first word of the server's error, for example WRONGPASS."""
        return str(self).partition(" ")[0]

    @property
    def may_be_elsewhere(self) -> bool:
        """True if the error suggests that the primary has changed, so reconnecting can help."""
        return _ELSEWHERE.search(str(self)) is not None

    @property
    def is_from_replica(self) -> bool:
        """True if the error shows that the server is not a primary."""
        return _REPLICA.search(str(self)) is not None

    @property
    def lacks_command(self) -> bool:
        """True if the server does not have the command, or does not let this user run it."""
        # A server that is full or cannot save uses the same words for a passing refusal.
        has_other_cause = _BY_CODE.keys() & set(_CODES.findall(str(self))) - {"NOPERM"}
        return not has_other_cause and _LACKS_COMMAND.search(str(self)) is not None

    @property
    def lacks_replicas(self) -> bool:
        """True if the server is a primary without enough replicas, perhaps for a long time."""
        return "NOREPLICAS" in str(self)


class MovingError(ServerRefusesError):
    """A Redis Cluster refused a request because its keys are on, or moving to, another server.

    Nothing was done, so the request can be repeated.
    """


class ClosedError(ConnectionAbortedError):
    """This process has closed the connection, which says nothing about the server."""


class ProtocolError(Exception):
    """A server sent something that is not a valid reply."""


CONNECTION_ERRORS = (ReplyError, ProtocolError, OSError)
NO_FREE_CONNECTION = "has reached its maximum number of clients (maxclients)"


@dataclass(frozen=True)
class _Meaning:
    error: type[PeerUpgradeError]
    what: str
    hint: str
    reply: str = ""  # of the server, if it refuses the request


_PASSWORD = _Meaning(
    ConfigError,
    "refused the user name or password",
    "correct the password in the URL ('redis://:password@host'), with %-escapes for / ? # @",
)
_NO_PERMISSION = _Meaning(
    ConfigError,
    "does not give this user the necessary permissions",
    "set the permissions as described in: peerupgrade guide store",
)
_NO_COMMAND = _Meaning(
    ConfigError,
    "does not know the command",
    "use Redis or Valkey 6.2 or newer without renamed commands",
)
_MOVED_CLUSTER = _Meaning(
    MovingError, "moved the keys to another node of the cluster", "connect again"
)
_MIGRATING = _Meaning(
    MovingError, "is moving the keys to another node of the cluster", "wait, then try again"
)
_CLUSTER_DOWN = _Meaning(
    MovingError,
    "reports that its Redis Cluster is down",
    "see CLUSTER INFO, and bring the missing nodes back",
)

# By the first word of a reply.
_BY_CODE: Mapping[str, _Meaning] = {
    "WRONGPASS": _PASSWORD,
    "NOAUTH": _Meaning(
        ConfigError,
        "requires a password, but the URL has none",
        "add it to the URL, between a colon and an @ before the host",
    ),
    "NOPERM": _NO_PERMISSION,
    "NOPROTO": _Meaning(
        ConfigError,
        "does not speak version 3 of the protocol (RESP3)",
        "turn RESP3 on in the settings of the database, or choose another server",
    ),
    "DENIED": _Meaning(
        ConfigError,
        "accepts only connections from its own machine (protected mode)",
        "set a password on the server, and add it to the URL",
    ),
    "READONLY": _Meaning(
        UnavailableError,
        "is a read-only replica",
        "give the URL of the primary, or of its Sentinels; after a failover try again",
    ),
    "LOADING": _Meaning(
        UnavailableError, "is still loading its data", "wait until it has finished, then try again"
    ),
    "MASTERDOWN": _Meaning(
        UnavailableError,
        "is a replica that has lost its primary",
        "give the URL of the primary, or of its Sentinels; after a failover try again",
    ),
    "CLUSTERDOWN": _CLUSTER_DOWN,
    "MOVED": _Meaning(
        ConfigError,
        "belongs to a Redis Cluster, and another node has these keys",
        "use redis+cluster:// instead of redis://",
    ),
    "ASK": _MIGRATING,
    "TRYAGAIN": _MIGRATING,
    "NOREPLICAS": _Meaning(
        UnavailableError,
        "has fewer working replicas than its min-replicas-to-write",
        "bring the replicas back, then try again",
    ),
    "WRONGTYPE": _Meaning(
        UnavailableError,
        "has a key of this cluster with a different type",
        "run peerupgrade doctor to find the key, then remove it or use another cluster name",
    ),
    "OOM": _Meaning(
        UnavailableError,
        "is out of memory (maxmemory)",
        "increase its maxmemory or remove other data, then try again",
    ),
    "BUSY": _Meaning(
        UnavailableError,
        "is busy with a long-running script",
        "wait, or end the script with SCRIPT KILL",
    ),
    "MISCONF": _Meaning(
        UnavailableError,
        "refuses writes because it cannot write to its disk",
        "free disk space or repair the disk (see its log), then try again",
    ),
}
# By a part of a reply without such a word.
_BY_TEXT: Mapping[str, _Meaning] = {
    # A script may not run a command, or access a key: Redis 7.2 and Valkey, then older ones.
    "acl failure in script": _NO_PERMISSION,
    "the user executing the script can't": _NO_PERMISSION,
    "unknown command": _NO_COMMAND,
    "unknown subcommand": _NO_COMMAND,
    "unknown redis command": _NO_COMMAND,
    "undeclared key": _Meaning(
        ConfigError,
        "does not let scripts use keys that they have not declared",
        "start Dragonfly with --default_lua_flags=allow-undeclared-keys",
    ),
    "not allowed from script": _Meaning(
        ConfigError,
        "does not allow a command in scripts that the store needs",
        "use a Redis or Valkey server; some compatible ones cannot be the store",
    ),
    "invalid password": _PASSWORD,
    "db index is out of range": _Meaning(
        ConfigError, "has no database of that number", "correct the database in the URL"
    ),
    "select is not allowed in cluster mode": _Meaning(
        ConfigError, "has only database 0", "remove the database from the URL"
    ),
    "max number of clients": _Meaning(
        UnavailableError,
        NO_FREE_CONNECTION,
        "close other clients or increase its maxclients",
    ),
}
_SLOW = _Meaning(
    UnavailableError,
    "did not answer in time",
    "check whether the server hangs or the network drops packets, then try again; a distant"
    " store needs a longer lock_ttl_s",
)
_NO_CERTIFICATE = _Meaning(
    ConfigError,
    "requires a certificate of its clients",
    "append ?ssl_certfile=FILE&ssl_keyfile=FILE to the URL, or set tls-auth-clients no",
)
# By the exception, most specific first.
_BY_CAUSE: Mapping[type[BaseException], _Meaning] = {
    ssl.SSLError: _Meaning(
        ConfigError, "failed the TLS handshake", "use rediss:// only with a port for TLS"
    ),
    socket.gaierror: _Meaning(
        UnavailableError,
        "has a host name that cannot be resolved",
        "correct the name, or check the name service",
    ),
    ConnectionRefusedError: _Meaning(
        UnavailableError, "refused the connection", "start the server there, or correct the address"
    ),
    FileNotFoundError: _Meaning(
        UnavailableError,
        "has no socket at that path",
        "start the server there, or correct the path",
    ),
    PermissionError: _Meaning(
        ConfigError,
        "has a socket that this user may not use",
        "give the user access to the socket, or run as another user",
    ),
    TimeoutError: _SLOW,
    ClosedError: _Meaning(
        UnavailableError,
        "is not connected, because this node has closed the connection",
        "try again, unless the node has stopped",
    ),
    ProtocolError: _Meaning(
        UnavailableError,
        "does not speak the protocol of Redis",
        "correct the port; one for TLS needs rediss://",
    ),
}
_MISMATCH_CODES = (62, 64)  # of OpenSSL, for a host name and an IP address
_EXPIRED_CODE = 10
_CLOSED = _Meaning(
    UnavailableError, "closed the connection", "check whether the server runs, then try again"
)


def replaced_library() -> ConfigError:
    """Return the error for a program, usually a test, that has put a mock in place of redis-py."""
    return ConfigError(
        "the node cannot connect to its store, because this program has replaced the module redis"
        " or its connection class",
        hint="in tests, give the node the setting standalone, or mock only your own client",
    )


@contextlib.contextmanager
def redis_errors(url: StoreUrl, doing: str) -> Iterator[None]:
    """Convert the Redis and socket errors inside a block to errors that say what to do.

    The message names the store at `url`, and the attempt in `doing`, such as "read the record".

    Raises:
        UnavailableError: The attempt may succeed later.
        ConfigError: A setting is wrong.
    """
    try:
        yield
    except CONNECTION_ERRORS as error:
        raise explained(error, url, doing) from error


def explained(error: Exception, url: StoreUrl, doing: str) -> PeerUpgradeError:
    """Return the error that `redis_errors` raises in place of a Redis or socket error."""
    meaning = _meaning(error, url)
    if doing == "connect" and meaning is (_SLOW if url.tls else _CLOSED) and url.kind != "unix":
        port, scheme = ("without", "redis") if url.tls else ("for", "rediss")
        meaning = replace(meaning, hint=f"{meaning.hint}; a port {port} TLS needs {scheme}://")
    reply = f' ("{meaning.reply}")' if meaning.reply else ""
    return meaning.error(f"cannot {doing}: {url} {meaning.what}{reply}", hint=meaning.hint)


def _meaning(error: Exception, url: StoreUrl) -> _Meaning:
    if isinstance(error, ReplyError):
        known = _by_reply(str(error), url)
        if known is None:
            return _Meaning(
                ServerRefusesError,
                f"replied with an error ({error})",
                "check whether another program uses the same keys; otherwise report this bug",
            )
        if issubclass(known.error, UnavailableError):
            kind = MovingError if known.error is MovingError else ServerRefusesError
            return replace(known, error=kind, reply=_short(str(error)))
        # Only the reply says which command, key or channel the user lacks.
        return replace(known, reply=_short(str(error))) if known is _NO_PERMISSION else known
    if isinstance(error, ssl.SSLCertVerificationError):
        return _certificate(error)
    if isinstance(error, OSError) and error.errno in OUT_OF_FILES:
        return replace(_CLOSED, what="needs a socket, but there are too many open files")
    known = next((_BY_CAUSE[kind] for kind in _BY_CAUSE if isinstance(error, kind)), _CLOSED)
    if isinstance(error, ssl.SSLError) and "CERTIFICATE_REQUIRED" in (error.reason or ""):
        known = _NO_CERTIFICATE
    if isinstance(error, ssl.SSLError) and error.reason:
        return replace(known, reply=error.reason.replace("_", " ").lower())
    return known


def _certificate(error: ssl.SSLCertVerificationError) -> _Meaning:
    if error.verify_code in _MISMATCH_CODES:
        hint = (
            "use a name that the certificate has; Sentinels and Redis Clusters announce the"
            " addresses of their servers"
        )
    elif error.verify_code == _EXPIRED_CODE:
        hint = "renew it"
    else:
        hint = "name the certificate of your own authority in SSL_CERT_FILE"
    what = "has a certificate that cannot be trusted"
    return _Meaning(ConfigError, what, hint, reply=error.verify_message)


def _by_reply(text: str, url: StoreUrl) -> _Meaning | None:
    for code in _CODES.findall(text):
        if code == "MOVED" and url.kind == "cluster":
            return _MOVED_CLUSTER
        if code in _BY_CODE:
            return _BY_CODE[code]
    for words, meaning in _BY_TEXT.items():
        if words in text.lower():
            if meaning is _NO_COMMAND:
                return replace(meaning, what=f"{meaning.what} {_command_in(text)}")
            return meaning
    return None


def _command_in(text: str) -> str:
    """Find the command in an error such as "unknown command 'XADD'", or return words for it."""
    quoted = re.search(r"['`]([^'`]+)['`]", text)
    return quoted[1].upper() if quoted else "that is needed"


def _short(text: str) -> str:
    """Shorten a server's error text by removing the code ERR and the position in a Lua script."""
    return re.sub(r" script: \S+, on .*", "", text).removeprefix("ERR ")
