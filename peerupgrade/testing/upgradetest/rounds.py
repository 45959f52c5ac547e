"""A round is one run of the check. This module decides whether it has passed."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.testing.upgradetest.plan import how_to_accept
from peerupgrade.testing.upgradetest.processes import Process
from peerupgrade.testing.upgradetest.proxy import Exchange
from peerupgrade.testing.upgradetest.result import NotTestedError, SeenRequest, StageError
from peerupgrade.testing.upgradetest.site import CHECK, Site

_REQUESTS_SHOWN = 6
_LAST_WORDS_S = 0.3  # a server logs its traceback, or dies, only after it has answered
_FILE_OF_PAGE = re.compile(r"[^?]*\.(m?js|css|wasm|woff2?|ttf|svg|png|jpe?g|gif|webp|avif)(\?.*)?")
_CLIENT_HAS_LEFT = {"BrokenPipeError", "ClientDisconnect", "ConnectionResetError"}


class Rounds:
    """Runs rounds, and compares them with those of the first stage.

    Attributes:
        requests: The number of requests in all rounds so far.
        paths: Their distinct methods and paths.
        latest: The requests of the latest round.
    """

    def __init__(self, site: Site) -> None:
        self._site, self.requests, self.paths = site, 0, set[str]()
        self.latest: list[Exchange] = []
        self._usual: set[tuple[str, str, int]] = set()
        self._usual_errors: dict[bool, set[str]] = {True: set(_CLIENT_HAS_LEFT), False: set()}
        self._watched_from: dict[Process, int] = {}

    async def run(self, situation: str, *releases: str, is_first_stage: bool = False) -> None:
        """Run the check against the servers of `releases` in turn, or raise `StageError`."""
        site = self._site
        if not site.plan.check:
            return
        site.tell(f"checking {situation}")
        printed = {process: process.printed for process in site.running}
        self._watched_from = printed | self._watched_from
        exchanges = self.latest = site.proxy.route([site.servers[release] for release in releases])
        check = await site.run(CHECK, site.plan.check)
        await site.let_workers_finish()
        self.requests += len(exchanges)
        self.paths.update(f"{one.method} {masked(one.kind[1])}" for one in exchanges)
        if is_first_stage and any(exchange.status < 500 for exchange in exchanges):
            self._usual.update(exchange.kind for exchange in exchanges)
        unusual = [exchange for exchange in exchanges if exchange.kind not in self._usual]
        errors = [exchange for exchange in unusual if _is_error(exchange)]
        if not exchanges and not site.problem() and (is_first_stage or check.status == 0):
            raise NotTestedError(
                "the check sent no request"
                + (f", and {site.problem(check)}" if check.status else ""),
                "Let the check use {url}, the address in front of both releases, in every run.",
                {check.name: check.output()},
            )
        if errors or site.problem(check):
            await asyncio.sleep(_LAST_WORDS_S)
            refused = [exchange for exchange in unusual if not 0 < exchange.status < 400]
            culprit = next(iter(errors or refused or exchanges[-1:]), None)
            reason = site.problem() or (_answered(errors[0]) if errors else site.problem(check))
            error = StageError(f"{situation}, {reason}", _output(check, culprit, printed))
            error.failure.requests = _leading_to(culprit, exchanges)
            await check.stop()
            raise error
        if not is_first_stage:
            self._require_no_traceback(situation)
        elif all(exchange.status >= 400 for exchange in exchanges):
            raise NotTestedError(
                f"no request of the check has succeeded: {_answered(exchanges[0])}",
                "Let the check use paths that exist, and log in if they need that.",
            )

    async def hear_out(self, *, is_usual: bool) -> None:
        """Wait for a traceback or a crash that the last request may still cause.

        With `is_usual`, the upgrade cannot be the cause, so these errors are allowed from now on.
        """
        if self._site.running:
            await asyncio.sleep(_LAST_WORDS_S)
        self._site.require_alive()
        for process in self._site.running if is_usual else ():
            self._usual_of(process).update(process.tracebacks())
        self._require_no_traceback("after the check")

    def _usual_of(self, process: Process) -> set[str]:
        """Return the errors that the servers, or else the workers, print without any upgrade."""
        return self._usual_errors[process in self._site.servers.values()]

    def _require_no_traceback(self, situation: str) -> None:
        """A process survives a job that fails, and the check need not wait for that job."""
        for process in self._site.running:
            start = self._watched_from.get(process, process.printed)
            for error in sorted(process.tracebacks(start) - self._usual_of(process)):
                if (name := f"traceback {error}") not in self._site.plan.accept:
                    raise StageError(
                        f"{situation}, {process.name} printed a traceback of {error}",
                        {process.name: process.output(start)},
                        "The old release alone had no such error. Let each release understand the"
                        f" jobs and the data of the other. {how_to_accept(name)}",
                    )


def _is_error(exchange: Exchange) -> bool:
    """A browser goes on without a page's script or picture, so a check may not notice its loss."""
    is_missing = exchange.status == 404 and _FILE_OF_PAGE.fullmatch(exchange.path)
    return exchange.status >= 500 or bool(is_missing)


def _answered(exchange: Exchange) -> str:
    request = f"{exchange.method} {masked(exchange.path)}"
    return f"{exchange.server.name} answered {request} with status {exchange.status}"


def _output(
    check: Process, culprit: Exchange | None, printed: Mapping[Process, int]
) -> dict[str, str]:
    starts = {
        process: start
        for process, start in printed.items()
        if process.status is not None or process.tracebacks(start)
    }
    if culprit is not None and (culprit.status >= 500 or culprit.server not in starts):
        starts[culprit.server] = culprit.printed
    if check.status != 0:
        starts[check] = 0
    return {process.name: process.output(start) for process, start in starts.items()}


def _leading_to(culprit: Exchange | None, exchanges: Sequence[Exchange]) -> list[SeenRequest]:
    end = next((at + 1 for at, exchange in enumerate(exchanges) if exchange is culprit), 0)
    return [
        SeenRequest(
            exchange.method, masked(exchange.path), exchange.server.release, exchange.status
        )
        for exchange in exchanges[:end][-_REQUESTS_SHOWN:]
    ]
