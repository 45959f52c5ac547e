"""Keeps this node's account of its master jobs, which it reports as a member (R78).

Theory of operation: a job is failing after three failures in a row. A run ends that row if it lasts
clearly longer than the failed ones did, because a job may need a minute to fail on a timeout. When
the node stops running a job, that job stays in the account only if it is failing. Masters so learn
where a job was tried already; see `successor` and `job_offers`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.messages.inputs import MasterJobExited
from peerupgrade.core.model.member import JobRun, JobState, Member

ROUND_MS = 300_000  # until a job that fails everywhere is tried on the other nodes again

_FAILURES = 3
_STEADY_S, _STEADY_S_MAX = 30.0, 300.0
_ERROR_CHARS_MAX = 300


def failing_runs(member: Member) -> list[JobRun]:
    """Return the jobs that are failing on a member, or were when it last ran them."""
    return [run for run in member.process.runs or () if run.state is JobState.FAILING]


def has_failing_runs(member: Member) -> bool:
    """True if a job is failing on a member, or was when it last ran it."""
    return bool(failing_runs(member))


class _Failures(Struct, frozen=True):
    """The failures of one job in a row, on the node's clock."""

    count: int
    first_s: float
    longest_s: float  # of the runs that have failed; the first one counts only until the second
    again_s: float  # when the next run begins

    @property
    def is_over_at_s(self) -> float:
        return self.again_s + min(_STEADY_S + 2 * self.longest_s, _STEADY_S_MAX)


@dataclass(slots=True)
class JobRuns:
    """The state of each job that this node runs, and of those that failed when it last did."""

    runs: Mapping[str, JobRun] = field(default_factory=dict)
    _failures: Mapping[str, _Failures] = field(default_factory=dict)
    _zero_ms: float = 0.0  # the store's clock when the node's clock showed 0

    def began(self, now: float, zero_ms: float, name: str) -> None:
        """Note that a job runs. `zero_ms` is the store's clock when the node's clock showed 0."""
        self._zero_ms = zero_ms
        self._note(name, JobState.RUNNING, now)

    def exited(self, now: float, event: MasterJobExited) -> None:
        """Note that a job has returned or failed without being cancelled."""
        before = self._forget_failures(event.name)
        if not event.error:
            self._note(event.name, JobState.RETURNED, now)
            return
        row = _Failures(1, now, event.ran_s, now + event.pause_s)
        if before is not None:
            longest_s = max(event.ran_s, before.longest_s if before.count > 1 else 0.0)
            row = replace(row, count=before.count + 1, first_s=before.first_s, longest_s=longest_s)
        self._failures = {**self._failures, event.name: row}
        if row.count == _FAILURES:
            self._note(event.name, JobState.FAILING, row.first_s - row.longest_s)
        if row.count >= _FAILURES:
            failing = replace(self.runs[event.name], error=event.error[:_ERROR_CHARS_MAX])
            self.runs = {**self.runs, event.name: failing}

    def follow(self, now: float) -> None:
        """Note which jobs work again."""
        for name, row in self._failures.items():
            if now >= row.is_over_at_s:
                self._forget_failures(name)
                self._note(name, JobState.RUNNING, row.again_s)

    def cancelled(self, name: str) -> None:
        """Forget a job unless it is failing, so that it is not shown as running while it ends."""
        self._forget_failures(name)
        if name in self.runs and self.runs[name].state is not JobState.FAILING:
            self.runs = {other: run for other, run in self.runs.items() if other != name}

    def ended(self, now: float, name: str) -> None:
        """Note that this node has stopped running a job."""
        self.cancelled(name)
        if name in self.runs:
            self.runs = {**self.runs, name: replace(self.runs[name], until_ms=self._ms(now))}

    def _forget_failures(self, name: str) -> _Failures | None:
        self._failures = dict(self._failures)  # a copy of the node shares the old mapping
        return self._failures.pop(name, None)

    def _note(self, name: str, state: JobState, since_s: float) -> None:
        self.runs = {**self.runs, name: JobRun(name, state, self._ms(since_s))}

    def _ms(self, at_s: float) -> int:
        return round(self._zero_ms + at_s * 1000)
