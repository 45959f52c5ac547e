"""Hooks that the application registers, and their progress. Released names call them steps."""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.model.versions import Version


class HookPhase(StrEnum):
    """When hooks of the application run."""

    BEFORE = "before"  # after the admission floor has risen, before the acting version does
    MIGRATION = "migration"  # after all members have settled, before the data version rises

    @property
    def command(self) -> str:
        """Name of an agent's hook that runs for every version; members announce it like a phase."""
        return f"{self}_command"


REVERSIBLE = "reversible"  # last checkpoint of a command that leaves the way back open


class HookState(Struct, frozen=True):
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

    @property
    def forbids_downgrade(self) -> bool:
        """True if the cluster may not return to a version below that of the hook.

        Commands run for every version, so they would forbid every downgrade. One that runs before a
        raise must suit the older version anyway, and a migration says whether it has.
        """
        if not self.name.startswith(f"{self.phase}_command #"):  # programs cannot use such a name
            return True
        return self.phase == HookPhase.MIGRATION and self.checkpoint != f'"{REVERSIBLE}"'


def command_hook_name(phase: HookPhase, downgrades: int) -> str:
    """Name the hook of a command; each downgrade gives it a new name, so that it runs again."""
    return f"{phase.command} #{downgrades + 1}"


class Job(Struct, frozen=True):
    """The hooks of one phase that a raise requires: those of the versions in (above, upto]."""

    phase: HookPhase
    above: Version
    upto: Version

    def covers(self, phase: str, version: Version) -> bool:
        """True if the hooks of this phase and version belong to the job."""
        return phase == self.phase and self.above < version <= self.upto
