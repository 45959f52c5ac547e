"""The result of an upgrade test, which `-o json` prints as it is."""

from __future__ import annotations

from typing import Literal, TypeAlias

from msgspec import Struct, field

Verdict: TypeAlias = Literal["passed", "upgrade_fails", "release_fails", "not_tested"]
Level: TypeAlias = Literal["failure", "warning", "accepted"]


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


class Incompatibility(Struct):
    """A change of the data that may hurt the old release.

    Attributes:
        name: The entry in the setting `accept` that accepts it, such as "dropped items.colour".
    """

    name: str
    problem: str
    remedy: str
    level: Level = "failure"


class Coverage(Struct):
    """What the test has seen.

    Attributes:
        paths: The distinct methods and paths of the requests, with `*` for parts that have a digit.
        tables: The tables and views whose definitions were compared.
        answers: The number of answers that were compared around the migration.
    """

    requests: int = 0
    paths: list[str] = field(default_factory=list)
    tables: list[str] = field(default_factory=list)
    answers: int = 0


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
        verdict: `upgrade_fails` only if the difference between the releases explains the failure.
        notes: What the test has noticed without failing.
        not_tested: What the verdict does not cover.
        logs: The directory with the output of all commands, unless the test has passed.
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
    findings: list[Incompatibility] = field(default_factory=list)
    tested: Coverage = field(default_factory=Coverage)
    not_tested: list[str] = field(default_factory=list)
    logs: str = ""


class StageError(Exception):
    """Ends a stage that has failed. Without a `remedy`, the usual one of the stage applies."""

    def __init__(self, reason: str, output: dict[str, str] | None = None, remedy: str = "") -> None:
        self.remedy = remedy
        self.failure = StageFailure(
            reason, output={name: text for name, text in (output or {}).items() if text}
        )


class NotTestedError(StageError):
    """Ends a test that could say nothing about the upgrade."""

    def __init__(self, reason: str, remedy: str, output: dict[str, str] | None = None) -> None:
        super().__init__(reason, output, remedy)
