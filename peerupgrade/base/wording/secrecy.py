"""Masks passwords and tokens in text from other programs before it is stored or logged.

Output of commands, exceptions and answers to probes end up in the store, in `why`, in HTTP
responses and in logs. Secrets from the settings are known; others are recognized by their context.
"""

from __future__ import annotations

import re
import traceback
from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar
from urllib.parse import quote

_P = ParamSpec("_P")
_T = TypeVar("_T")

MASK = "***"
_WHOLE_WORD_CHARS = 4  # a shorter secret is only masked as a whole word, and so is a plain word
_NAMES = (
    r"(?<!unexpected )(?:password|passwd|passphrase|secret|token|api[_-]?key|access[_-]?key"
    r"|private[_-]?key|credentials?|cookie)(?![_-]?(?:file|name|path)\b)"
)
_STORE = r"\b(?:redis|valkey|unix)s?(?:\+\w+)?:/{1,2}+"
_VALUE = r"""(?:"[^"]*"|'[^']*'|[^\s,;&"']+)"""
_NO_SENTENCE = r"(?![ \t]+[a-z/]+[ \t]+[a-z])"  # as in `/run/token: No such file`
_RANDOM = r"(?=\S*[\d_~+/=]|\S{16})"  # no word of a sentence
# They are compiled on first use, because most programs never log anything that looks like a secret.
_PATTERNS = (
    (r"-----BEGIN [A-Z ]*PRIVATE KEY-----.*?(?:-----END [A-Z ]*PRIVATE KEY-----|\Z)", MASK),
    # The URL of a store, whose password may have any character unescaped, even a space.
    (rf"({_STORE}\S{{0,2000}}?[?&]\w*password=)(?!\*{{3}})\S+", rf"\1{MASK}"),
    (
        rf"({_STORE})(?![^\s/?#@:]*:\*{{3}}@|/[^\s:]*+(?:\s|$))"
        r"(?:/?[\w.%-]*:(?![0-9]+\b)(?:\S{0,200} ){1,3})?\S{0,2000}@",
        rf"\1{MASK}@",
    ),
    # The same without its scheme, as in :password@host:6379.
    (r"(?<![^\s\"'=])[\w.%-]*:(?!/)\S{1,200}@(?=[\w.-]+:[0-9]{2,5}\b)", f"{MASK}@"),
    # https://user:password@host and https://token@host, unless the password is masked.
    (r"(?<=://)(?![^\s/?#@:]*:\*{3}@)[^\s/?#]*@", f"{MASK}@"),
    # The same for a password with a slash; http://host:80/@path has no password.
    (r"(?<=://)(?![^\s/?#@:]*:\*{3}@)[^\s/?#@:]*:(?![0-9]+/)[^\s\"'<>@]*@", f"{MASK}@"),
    (
        rf"(authorization[\"']?[ \t]*[:=][ \t]*[\"']?)(?:[a-z]+[ \t]+)?{_RANDOM}[^\s\"',]+",
        rf"\1{MASK}",
    ),
    (rf"\b(bearer[ \t]+){_RANDOM}[\w.~+/=-]+", rf"\1{MASK}"),
    (
        rf"({_NAMES}(?:[_.-]\w{{1,40}})?[\"']?[ \t]*(?:=>?|:{_NO_SENTENCE})[ \t]*){_VALUE}",
        rf"\1{MASK}",
    ),
    (rf"(\bpwd[ \t]*=[ \t]*)(?!/){_VALUE}", rf"\1{MASK}"),
    (rf"((?:^|\s)--?[\w-]{{0,40}}{_NAMES}[ \t]+){_VALUE}", rf"\1{MASK}"),
    (r"((?:^|\s)(?:-u|--user)[ =]?)(?!\d+:\d+(?:\s|$))[^\s:]+:\S+", rf"\1{MASK}"),
)

# Every text in which one of the patterns finds something also contains one of these.
_HINTS = re.compile("@|-u|auth|bearer|cookie|credential|key|pass|pwd|secret|token", re.IGNORECASE)

# The second form is a URL without its scheme, which curl accepts.
_QUERY = re.compile(r"(\bhttps?://[^\s?]{1,2000}|/[^\s?/]*(?=\?[\w.%-]+=))(\?[^\s\"'<>]+)")
_USER = re.compile(r"^([^/?#]*//)[^/?#]*@")

_configured: set[str] = set()


def keep_secret(*secrets: str) -> None:
    """Make `masked` hide these secrets from now on, also in their URL-encoded form."""
    for secret in filter(None, secrets):
        _configured.update((secret, quote(secret, safe="")))


def masked(text: str) -> str:
    """Mask the secrets that were given to `keep_secret`, and text that looks like a secret."""
    for secret in sorted(_configured, key=len, reverse=True):
        if len(secret) >= _WHOLE_WORD_CHARS and not secret.isalpha():
            text = text.replace(secret, MASK)
        elif secret in text:
            text = re.sub(rf"(?<!\w){re.escape(secret)}(?!\w)", MASK, text)
    if _HINTS.search(text):
        for pattern, becomes in _PATTERNS:
            text = re.sub(pattern, becomes, text, flags=re.IGNORECASE | re.DOTALL)
    return text


def shown_url(url: str) -> str:
    """Mask the user, password, query and fragment of a URL, which may be relative or invalid."""
    return re.sub(r"([?#;]).+", rf"\1{MASK}", _USER.sub(rf"\1{MASK}@", url), flags=re.DOTALL)


def without_queries(text: str) -> str:
    """Mask the query of each HTTP URL in a text, because a key in it may have any name."""
    return _QUERY.sub(rf"\1?{MASK}", text)


def queries_in(text: str) -> list[str]:
    """Return the query of each HTTP URL in a text, with its question mark."""
    return [match[2] for match in _QUERY.finditer(text)]


def hides_variables(function: Callable[_P, _T]) -> Callable[_P, _T]:
    """Decorate a function that handles secrets, so that its errors carry no local variables.

    Reporters of errors, such as Sentry, collect the variables of each frame in a traceback.
    """

    @wraps(function)
    def call(*args: _P.args, **options: _P.kwargs) -> _T:
        try:
            return function(*args, **options)
        except Exception as error:
            del args, options
            for failure in filter(None, (error, error.__context__)):
                traceback.clear_frames(failure.__traceback__)
            raise

    return call
