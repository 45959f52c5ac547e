"""Asks the old release again what it has served, to see whether a migration has changed the data.

Theory of operation: a check reads what it has just written, so it never notices damage to earlier
rows. Its GET requests are therefore repeated just before and just after the migration. An answer is
reduced to its facts: the values of JSON by their keys, or the words of a page by their tags. Only a
fact that disappears is a finding, because a migration may add rows and fields.

Many answers differ anyway. Times are left out, and a fact counts only if every answer before the
migration has it, no answer afterwards has it, and its place has not begun to vary by itself.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import reduce
from operator import and_, or_
from typing import TypeAlias

import aiohttp
from yarl import URL

from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.secrecy import masked
from peerupgrade.testing.upgradetest.proxy import Exchange
from peerupgrade.testing.upgradetest.result import Incompatibility

Facts: TypeAlias = Counter[tuple[str, str]]

_REQUESTS_MAX, _REQUEST_S, _PASS_S = 100, 2.0, 3.0
_PASSES_BEFORE, _PASSES_AFTER, _PAUSE_S = 3, 8, 0.16  # the pauses add up to more than a second
_STATUS, _TOO_MANY_REQUESTS = "the status", "429"
_TIME = re.compile(
    r"\d{4}-\d\d-\d\d[T ]\d[\d:.]*|\b\d\d?:\d\d[\d:.]*|\b[12]\d{9}(\d{3})?\b(\.\d+)?"
    r"|\b(\d+|an?|a few|less than a)\s(second|minute|hour)s?\b( ago)?|\b(just )?now\b",
    re.IGNORECASE,
)


def facts_of(status: int, text: str) -> Facts:
    """Reduce an answer to pairs of a place and a value."""
    try:
        found = list(_values(json.loads(text), ""))
    except (ValueError, RecursionError):
        parts = re.findall(r"<(/?\w*)[^<>]*>([^<]*)", _TIME.sub("", f"<body>{text}"))
        found = [(f"<{tag}>", word) for tag, words in parts for word in words.split()]
    return Counter([(_STATUS, str(status)), *found])


def _values(value: object, key: str) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict):
        for name, item in value.items():
            yield from _values(item, f"{key}.{name}" if key else name)
    elif isinstance(value, list):
        for item in value:
            yield from _values(item, key)
    elif value is not None and (text := _TIME.sub("", str(value).removesuffix(".0"))):
        yield key or "the body", text


def changed_places(before: Sequence[Facts], after: Sequence[Facts]) -> list[str]:
    """Return the places at which a steady fact of the earlier answers is in no later answer."""

    def varying(answers: Sequence[Facts]) -> Counter[str]:
        return Counter(place for place, _ in (answers[0] - reduce(and_, answers)).elements())

    restless = varying(after) - varying(before)
    lost = reduce(and_, before) - reduce(or_, after)
    return list(dict.fromkeys(place for place, _ in lost if place not in restless))


class Answers:
    """What a server answers to the GET requests of one round."""

    def __init__(self, session: aiohttp.ClientSession, exchanges: Sequence[Exchange]) -> None:
        served = [one for one in exchanges if one.method == "GET" and 200 <= one.status < 400]
        self._session, self._requests = session, served[:_REQUESTS_MAX]
        self._before: dict[int, list[Facts]] = {}

    def __len__(self) -> int:
        return len(self._before)

    async def _ask(self, request: Exchange, limit_s: float) -> Facts:
        url = URL(f"http://{request.server.address}{request.path}", encoded=True)
        left_out = ("accept-encoding", "content-length")
        headers = [pair for pair in request.headers if pair[0].lower() not in left_out]
        with suppress(aiohttp.ClientError, TimeoutError):
            async with (
                asyncio.timeout(limit_s),
                self._session.get(url, headers=headers, allow_redirects=False) as answer,
            ):
                body = await bounded.beginning(answer.content.iter_any(), bounded.MIB)
                # Scripts, styles and pictures are rebuilt with each release, and are no data.
                is_file = re.search("script|css|image|font|pdf|zip", answer.content_type)
                text = "" if is_file else body.decode(errors="replace")
                return facts_of(answer.status, answer.headers.get("Location", text))
        return facts_of(0, "")

    async def remember(self) -> None:
        """Ask before the migration. Forget what is no longer served, such as a deleted item."""
        self._before = {at: [] for at in range(len(self._requests))}
        for _ in range(_PASSES_BEFORE):
            until_s = time.monotonic() + _PASS_S
            for at, answers in list(self._before.items()):
                request = self._requests[at]
                if answers or time.monotonic() < until_s:
                    answers.append(await self._ask(request, _REQUEST_S))
                if not answers or (_STATUS, str(request.status)) not in answers[-1]:
                    del self._before[at]

    async def compare(self) -> list[Incompatibility]:
        """Ask after the migration. Findings quote no values, which may be secret."""
        found: dict[int, Incompatibility] = {}
        after: dict[int, list[Facts]] = {at: [] for at in self._before}
        until_s = time.monotonic() + _PASSES_AFTER * _PASS_S
        for _ in range(_PASSES_AFTER):
            found = {}
            for at, before in list(self._before.items()):
                request = self._requests[at]
                after[at].append(await self._ask(request, 5 * _REQUEST_S))
                if (_STATUS, _TOO_MANY_REQUESTS) in after[at][-1]:
                    del self._before[at]
                elif places := changed_places(before, after[at]):
                    found[at] = Incompatibility(
                        f"changed {masked(request.kind[1])}",
                        f"the old release's answer to GET {masked(request.path)} has changed in"
                        f" {masked(places[0])}",
                        "Let the migration keep the values that the old release reads.",
                    )
            if not found or time.monotonic() > until_s:
                break
            await asyncio.sleep(_PAUSE_S)
        return list({finding.name: finding for finding in found.values()}.values())
