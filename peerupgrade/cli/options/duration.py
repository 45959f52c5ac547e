"""Durations on the command line."""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Annotated, Any, TypeAlias

from cyclopts import Parameter, Token

from peerupgrade.cli.options.common import option
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.errors import ConfigError

_DAY_S = 86_400
_UNITS_S = {
    "s": 1,
    "sec": 1,
    "m": 60,
    "min": 60,
    "h": 3600,
    "d": _DAY_S,
    "w": 7 * _DAY_S,
    "M": 30 * _DAY_S,
    "y": 365 * _DAY_S,
}
_PART = rf"([0-9]+(?:\.[0-9]+)?) ?({'|'.join(_UNITS_S)})(?![a-z]) ?"


def to_duration(_: Any, tokens: Sequence[Token]) -> timedelta:
    """Convert a duration such as `1h30m`, or a number of seconds, or raise `ConfigError`."""
    (token,) = tokens
    text = token.value.strip()
    sign, text = -1 if text.startswith("-") else 1, text[text.startswith(("-", "+")) :]
    with suppress(ValueError, OverflowError):
        if re.fullmatch(f"({_PART})+", text):
            terms = re.findall(_PART, text)
            if any(unit == "M" for _, unit in terms):
                print_message(f"{token.keyword} {text}: M is a month of 30 days, m is a minute")
            return sign * timedelta(
                seconds=sum(float(amount) * _UNITS_S[unit] for amount, unit in terms)
            )
        return sign * timedelta(seconds=float(text))
    raise ConfigError(
        f"{token.keyword} is {token.value!r}", hint="give seconds, or for example 30s or 1h30m"
    )


DURATION = Parameter(converter=to_duration, metavar="DURATION")

Timeout: TypeAlias = Annotated[
    timedelta | None, DURATION, option("Wait, but at most this long, for example 30m.")
]
