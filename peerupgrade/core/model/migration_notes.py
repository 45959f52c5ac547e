"""What the cluster record notes about single migrations, and about `before` hooks.

The progress of a migration exists only in the store, and only once it has begun. A note covers the
time before that. It also survives the loss of the store, because members save the record to disk.
`core/data/migrations.py` explains the rules.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum

from msgspec import Struct

from peerupgrade.core.model.hook_names import named_hooks
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.versions import Version


class Migration(Struct, frozen=True, order=True):
    """Identifies one migration, be it a program's function or an agent's command."""

    version: Version
    name: str

    def __str__(self) -> str:
        """Name the migration as a message does."""
        return f"migration {self.name!r} for {self.version}"

    @property
    def hook(self) -> HookState:
        """The progress of the migration before it has begun."""
        return HookState(HookPhase.MIGRATION, self.version, self.name)


class BeforeHook(Migration, frozen=True, order=True):
    """Identifies a `before` hook where operators deal with it as with a migration."""

    def __str__(self) -> str:
        """Name the hook as a message does."""
        return f"hook {self.name!r} for {self.version}"

    @property
    def hook(self) -> HookState:
        """The progress of the hook before it has begun."""
        return HookState(HookPhase.BEFORE, self.version, self.name)


class NoteState(StrEnum):
    """What is known about a migration."""

    REGISTERED = "registered"  # a member has had it before the raise
    FINISHED = "finished"
    LOST = "lost"  # it has finished, but the store has forgotten that, so an operator must decide
    ORDERED = "ordered"  # an operator wants it to run


class MigrationNote(Struct, frozen=True, omit_defaults=True):
    """What the cluster remembers about one migration.

    Attributes:
        at_ms: When the migration got into its state, by the store's clock.
        era: The era of the record at that time. In a later one, the store may have lost writes.
        member, release: A member that has registered the migration, and the release that it had.
        previous: The data version of the store that has lost the migration.
        is_late: Whether an operator has decided on it after the data version had passed it.
    """

    migration: Migration
    state: NoteState
    at_ms: int
    era: int
    member: str = ""
    release: Version | None = None
    previous: Version | None = None
    is_late: bool = False

    @property
    def is_open(self) -> bool:
        """True while the migration waits for an operator's decision, or for the ordered run."""
        return self.state in (NoteState.LOST, NoteState.ORDERED)


class BeforeNote(Struct, frozen=True, order=True):
    """A `before` hook that has not finished; `core/data/before_hooks.py` explains the rules.

    Attributes:
        at_ms: When it was first noted, by the store's clock.
        release: The release with which it was first noted.
        member, program: A member that has registered it, and that member's command.
        module: Where that member defines it; "" if that is unknown.
    """

    version: Version
    name: str
    at_ms: int
    member: str
    release: Version
    program: str = ""
    module: str = ""

    @property
    def hook(self) -> HookState:
        """The progress of the hook before it has begun."""
        return HookState(HookPhase.BEFORE, self.version, self.name)


def named_migrations(steps: Mapping[str, Iterable[Version]]) -> frozenset[Migration]:
    """Return the migrations that `Member.steps` names.

    Those of integrations are left out. They look up what is left to do, so they can be repeated
    without harm, and need no notes.
    """
    return frozenset(
        Migration(hook.version, hook.name)
        for hook in named_hooks(steps)
        if hook.phase == HookPhase.MIGRATION and not hook.is_repeatable
    )
