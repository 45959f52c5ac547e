"""Tokens of the HTTP interface, each with a name and what it allows."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from hmac import compare_digest

from peerupgrade.base.reading.texts import entries, plain, read_file
from peerupgrade.base.wording.secrecy import keep_secret
from peerupgrade.errors import ConfigError


class Scope(Enum):
    """The levels of access that an endpoint can require of a token, from lowest to highest."""

    PAGE = "No token needed: it says nothing about the cluster."
    PUBLIC = "No token needed."
    LOCAL = "Token needed unless the node listens on loopback."  # it quotes no program
    READ = "Token needed."
    OPERATE = (
        "Token with the scope operate needed."  # also for endpoints that are expensive for the node
    )
    ADMIN = "Token with the scope admin needed."  # for changes that cannot be taken back

    def includes(self, other: Scope) -> bool:
        """True if a token with this level of access may use endpoints that require `other`."""
        order = list(Scope)
        return order.index(self) >= order.index(other)


_SCOPES = {"read": Scope.READ, "operate": Scope.OPERATE, "admin": Scope.ADMIN}
_CHARS_MIN = 16  # a shorter one could be guessed


@dataclass(frozen=True, slots=True)
class Token:
    """An access token of the HTTP interface, and what it allows.

    Its `name` identifies the author of a change in the cluster's history. The name is empty for the
    node's own token.
    """

    secret: bytes
    scope: Scope
    name: str = ""

    def is_given(self, given: bytes) -> bool:
        """Check whether a client gave this token, in constant time to prevent timing attacks."""
        return compare_digest(given, self.secret)


def read_tokens(path: str) -> tuple[Token, ...]:
    """Read lines of the form NAME SCOPE TOKEN, or raise a `ConfigError` that shows no token."""
    tokens = []
    for number, line in entries(read_file(path, "the tokens in"), path):
        words = [plain(word) for word in line.split()]
        is_token = len(words) == 3 and len(words[2]) >= _CHARS_MIN
        if not is_token or words[1] not in _SCOPES:
            raise ConfigError(
                f"line {number} of {path} is no token",
                hint=f"write NAME SCOPE TOKEN, with the scope {', '.join(_SCOPES)}, and a token"
                f" of at least {_CHARS_MIN} characters",
            )
        keep_secret(words[2])
        tokens.append(Token(words[2].encode(), _SCOPES[words[1]], words[0]))
    return tuple(tokens)
