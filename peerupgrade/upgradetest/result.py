"""The result of an upgrade test, which `-o json` prints as it is."""

from __future__ import annotations

from typing import Literal, TypeAlias

from msgspec import Struct, field

Verdict: TypeAlias = Literal["passed", "upgrade_fails", "release_fails", "not_tested"]


class SeenRequest(Struct, frozen=True):
    """A request of the check, and which release answered it. The status is 0 without an answer."""

    method: str
    path: str
    release: str
    status: int


class StageFailure(Struct):
    """What went wrong.

    Attributes:
        requests: The request that probably shows it, after those that came just before.
        output: What the processes concerned have printed, by their names.
    """

    reason: str
    requests: list[SeenRequest] = field(default_factory=list)
    output: dict[str, str] = field(default_factory=dict)


class StageResult(Struct):
    """One stage of the deploy."""

    number: int
    name: str
    result: Literal["passed", "failed", "not run", "left out"] = "not run"
    requests: int = 0
    took_s: float = 0.0


class UpgradeTestResult(Struct):
    """The outcome of `test-upgrade`.

    Attributes:
        verdict: `upgrade_fails` only if the check passes on each release alone.
        notes: What the test has not covered, or has noticed without failing.
        commands_s: The part of `took_s` that the application's commands took, and its starts.
    """

    stages: list[StageResult]
    verdict: Verdict = "passed"
    summary: str = "The check passes at every stage."
    failure: StageFailure | None = None
    remedy: str = ""
    notes: list[str] = field(default_factory=list)
    took_s: float = 0.0
    commands_s: float = 0.0


class StageError(Exception):
    """Ends a stage that has failed."""

    def __init__(self, reason: str, output: dict[str, str] | None = None) -> None:
        self.failure = StageFailure(
            reason, output={name: text for name, text in (output or {}).items() if text}
        )


class NotTestedError(StageError):
    """Ends a test that could say nothing about the upgrade."""

    def __init__(self, reason: str, remedy: str, output: dict[str, str] | None = None) -> None:
        super().__init__(reason, output)
        self.remedy = remedy
