"""Hooks that the application registers, and their progress. Released names call them steps."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.model.versions import Version


class StepPhase(StrEnum):
    """When hooks of the application run."""

    BEFORE = "before"  # after the admission floor has risen, before the acting version does
    MIGRATION = "migration"  # after all members have settled, before the data version rises


class StepState(Struct, frozen=True):
    """Progress of one hook of the application.

    Attributes:
        phase, version: when and for which version it runs.
        name: of the hook.
        checkpoint: JSON that only the hook understands.
        done, total: its progress in units of its own; a total of 0: unknown.
        finished: whether it has succeeded; it never runs again.
        failure: why its last run failed.
        number: of the latest save; older ones that arrive late are refused.
    """

    phase: str
    version: Version
    name: str
    checkpoint: str = "null"
    done: int = 0
    total: int = 0
    started_at_ms: int = 0
    saved_at_ms: int = 0
    finished: bool = False
    failure: str = ""
    number: int = 0

    @property
    def key(self) -> str:
        """Unique key of the hook in its cluster."""
        return f"{self.phase} {self.version.key} {self.name}"


class Job(Struct, frozen=True):
    """The hooks of one phase that a raise requires: those of the versions in (above, upto]."""

    phase: StepPhase
    above: Version
    upto: Version

    def covers(self, phase: str, version: Version) -> bool:
        """True if the hooks of this phase and version belong to the job."""
        return phase == self.phase and self.above < version <= self.upto
