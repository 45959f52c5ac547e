"""A round is one run of the check. This module decides whether it has passed."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from peerupgrade.upgradetest.processes import Process
from peerupgrade.upgradetest.proxy import Exchange
from peerupgrade.upgradetest.result import NotTestedError, SeenRequest, StageError
from peerupgrade.upgradetest.site import Site
from peerupgrade.wording.secrecy import masked

_REQUESTS_SHOWN = 6
_LAST_WORDS_S = 0.3  # a server logs its traceback, or dies, only after it has answered


class Rounds:
    """Runs rounds, and compares them with those of the first stage.

    Attributes:
        requests: The number of requests in all rounds so far.
        notes: Tracebacks that have not made a round fail.
    """

    def __init__(self, site: Site) -> None:
        self._site, self.requests = site, 0
        self.notes: list[str] = []
        self._usual: set[tuple[str, str, int]] = set()
        self._are_tracebacks_known = self._do_jobs_fail = False

    async def run(self, situation: str, *releases: str, is_first_stage: bool = False) -> None:
        """Run the check, and give its requests to the servers of `releases` in turn.

        Raises:
            StageError: The round has failed.
        """
        site = self._site
        site.tell(f"checking {situation}")
        printed = {process: process.printed for process in site.running}
        exchanges = site.proxy.route([site.servers[release] for release in releases])
        check = await site.run("the check", site.plan.check)
        await site.let_workers_finish()
        self.requests += len(exchanges)
        if is_first_stage and any(exchange.status < 500 for exchange in exchanges):
            self._usual.update(exchange.kind for exchange in exchanges)
        unusual = [exchange for exchange in exchanges if exchange.kind not in self._usual]
        errors = [exchange for exchange in unusual if exchange.status >= 500]
        if not exchanges and not site.problem() and (is_first_stage or check.status == 0):
            raise NotTestedError(
                "the check sent no request"
                + (f", and {site.problem(check)}" if check.status else ""),
                "Let the check use {url}, the address in front of both releases, in every run.",
                {check.name: check.output()},
            )
        # A queue's worker survives a job that fails, and the check need not wait for that job.
        workers = (one for many in site.workers.values() for one in many)
        failing = [one for one in workers if one.has_traceback(printed[one])]
        self._do_jobs_fail |= is_first_stage and bool(failing)
        job = f"{failing[0].name} printed a traceback" if failing and not self._do_jobs_fail else ""
        if errors or job or site.problem(check):
            await asyncio.sleep(_LAST_WORDS_S)
            refused = [exchange for exchange in unusual if not 0 < exchange.status < 400]
            culprit = next(iter(errors or refused or exchanges[-1:]), None)
            reason = site.problem() or (
                _answered(errors[0]) if errors else job or site.problem(check)
            )
            error = StageError(f"{situation}, {reason}", _output(check, culprit, printed))
            error.failure.requests = _leading_to(culprit, exchanges)
            await check.stop()
            raise error
        if is_first_stage and {exchange.status for exchange in exchanges} == {404}:
            self.notes = ["Every answer had the status 404, so the check may test nothing."]
        for process, start in printed.items():
            if process.has_traceback(start) and not self._are_tracebacks_known:
                self._are_tracebacks_known = True
                if not is_first_stage:
                    note = f"The check passed {situation}, but {process.name} printed:"
                    self.notes.append(f"{note}\n{process.output(start)}")


def _answered(exchange: Exchange) -> str:
    request = f"{exchange.method} {masked(exchange.path)}"
    return f"{exchange.server.name} answered {request} with status {exchange.status}"


def _output(
    check: Process, culprit: Exchange | None, printed: Mapping[Process, int]
) -> dict[str, str]:
    starts = {
        process: start
        for process, start in printed.items()
        if process.status is not None or process.has_traceback(start)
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
