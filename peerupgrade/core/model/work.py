"""What members report about their requests and jobs, and what the cluster remembers of that.

The **name** of a kind of work is a route, such as "GET /orders/{id}", or a task, such as "task
charge". `core/raising/work.py` has the rules.
"""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.model.versions import Version

FAILED_MIN = 5  # fewer failures can be bad luck
EXPIRY_MS = 900_000  # failures expire after a bake time, or after this time if there is none


class Tally(Struct, frozen=True, omit_defaults=True):
    """How the recent calls of one name have ended.

    Attributes:
        unready: The answers with the status 503 that are not judged yet, because the process may be
            warming up. This is 0 once the name succeeds.
    """

    name: str
    succeeded: int = 0
    failed: int = 0
    unready: int = 0

    @property
    def fails(self) -> bool:
        """True if at least five, and most, of the calls have failed."""
        return self.failed >= FAILED_MIN and self.failed > self.succeeded

    @property
    def is_suspect(self) -> bool:
        """True if most of the calls have failed or were not ready, however few they are."""
        return self.failed + self.unready > self.succeeded

    @property
    def keeps_failing(self) -> bool:
        """The same as `fails`, if the answers that were not ready count as failures."""
        return self.is_suspect and self.failed + self.unready >= FAILED_MIN


class WorkReport(Struct, frozen=True, omit_defaults=True):
    """What an embedded node has seen of its program's requests and jobs.

    Attributes:
        worked: The latest release with which a guarded request or a job has succeeded in it.
        tallies: The names that are suspect in it, and those that the `WorkNotes` ask for.
        counters: The id of its counters, if it has tallies. Forked processes share their counters,
            so several members may report the same calls.
        hangs: Whether most of the failures in its `ProcessReport` are requests without an answer,
            which have no name.
    """

    worked: Version | None = None
    tallies: tuple[Tally, ...] = ()
    counters: str = ""
    hangs: bool = False


class Departed(Struct, frozen=True):
    """The last report of a process that has stopped, which counts until `until_ms`."""

    installed: Version
    report: WorkReport
    until_ms: int


class WorkNotes(Struct, frozen=True, omit_defaults=True):
    """What the cluster record keeps of the members' reports, so that it outlasts those members.

    Attributes:
        active: The latest acting version whose release has done work.
        baking: The newest release that has done work in the present bake time.
        excused: The names that have failed with the previous release, and have not recovered there.
        watched: The other names that are suspect on some member.
        departed: The latest processes that have stopped before a name had failed often enough.
        schemas, inherited: The contractions that members announce, and the names that were excused
            before the latest of those came.
        downgrades: The cluster's number of downgrades when the names were excused.
    """

    active: Version | None = None
    baking: Version | None = None
    excused: tuple[str, ...] = ()
    watched: tuple[str, ...] = ()
    departed: tuple[Departed, ...] = ()
    schemas: tuple[str, ...] = ()
    inherited: tuple[str, ...] = ()
    downgrades: int = 0


NO_NOTES = WorkNotes()
