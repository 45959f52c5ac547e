"""Hooks, the functions that run once for the cluster, and their progress.

Names that are released or stored call them steps.
"""

from __future__ import annotations

from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.model.versions import Version


class HookPhase(StrEnum):
    """When a hook runs: before the acting version rises, or after it."""

    BEFORE = "before"  # after the admission floor has risen, before the acting version does
    MIGRATION = "migration"  # after all members have settled, before the data version rises

    @property
    def command(self) -> str:
        """The key, such as "before_command", by which an agent reports a command for this phase.

        Such a command runs once for the cluster in every upgrade, whereas the hook functions of an
        embedded program belong to particular versions.
        """
        return f"{self}_command"


# Checkpoints are JSON. A command has `REVERSIBLE` while every attempt so far has ended by saying
# that a rollback is safe.
NO_CHECKPOINT = "null"
REVERSIBLE = '"reversible"'
# This begins the name of the migration in which a `Backlog` waits for older jobs.
BACKLOG_WAIT = "drain-"


class HookState(Struct, frozen=True):
    """The progress of a hook.

    Attributes:
        checkpoint: Where the hook continues, as JSON that only the hook understands.
        done, total: The progress, in units that the hook chooses. A total of 0 means unknown.
        finished: Whether the hook has succeeded or was skipped, after which it never runs again.
        failure: Why its last run failed.
        number: The sequence number of the latest save. Older saves that arrive late are refused.
        has_failed: Whether any run has failed. Unlike `failure`, it stays during the next run.
        is_repeatable: Whether it is an integration's migration, which looks up what is left to do.
    """

    phase: str
    version: Version
    name: str
    checkpoint: str = NO_CHECKPOINT
    done: int = 0
    total: int = 0
    started_at_ms: int = 0
    saved_at_ms: int = 0
    finished: bool = False
    failure: str = ""
    number: int = 0
    has_failed: bool = False
    is_repeatable: bool = False

    @property
    def key(self) -> str:
        """The key under which the store keeps this progress: the hook's phase, version and name."""
        return f"{self.phase} {self.version.key} {self.name}"

    @property
    def is_command(self) -> bool:
        """True for the command of an agent, and False for a function of a program."""
        return self.name.startswith(f"{self.phase}_command #")  # programs cannot use such a name

    @property
    def may_be_backlog_wait(self) -> bool:
        """True if it is named like a wait for older jobs; see `core/data/backlog_waits.py`."""
        return self.phase == HookPhase.MIGRATION and self.name.startswith(BACKLOG_WAIT)

    @property
    def is_backlog_wait(self) -> bool:
        """True if it is known to be a wait for older jobs, which changes nothing."""
        return self.may_be_backlog_wait and self.is_repeatable

    @property
    def forbids_downgrade(self) -> bool:
        """True if this hook, once it has begun, rules out a downgrade to below the hook's version.

        A function of the program always rules out the downgrade. An agent's command runs for every
        version, so the same rule would forbid all downgrades. A command therefore counts only if it
        is a migration of which some attempt has not reported that it can be reversed. A backlog
        wait is no function of the program, and never counts.
        """
        if not self.is_command:
            return not self.is_backlog_wait
        return self.phase == HookPhase.MIGRATION and self.checkpoint != REVERSIBLE


def command_hook_name(phase: HookPhase, downgrades: int) -> str:
    """Return the name under which the store records an agent's hook command.

    `downgrades` is how often the acting version has been lowered. It is part of the name, so that
    the command runs again after each downgrade.
    """
    return f"{phase.command} #{downgrades + 1}"


class Job(Struct, frozen=True):
    """The due hooks of one phase, for the versions after `above` up to and including `upto`.

    If `only` has names, the job is just these hooks of `upto`, even if they are not due.
    """

    phase: HookPhase
    above: Version
    upto: Version
    only: tuple[str, ...] = ()

    def covers(self, phase: str, version: Version) -> bool:
        """True if the hooks of the given phase and version are part of this job."""
        return phase == self.phase and self.above < version <= self.upto
