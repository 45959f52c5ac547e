"""Checks that a migration is neither repeated after lost writes (S69), nor forgotten (S70).

The checks use only the requests of nodes and operators. They do not trust the master's notes about
migrations, because those notes are what is being tested.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.mastership.master_states import State
from peerupgrade.core.messages.replies import Attached, Done
from peerupgrade.core.messages.requests import (
    Admit,
    Attach,
    Commit,
    DecideMigration,
    Report,
    SaveHook,
)
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.migration_notes import named_migrations
from peerupgrade.core.model.record import FormedRecord, has_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.observed import StoreServed


@dataclass(slots=True)
class MigrationCheck:
    """Remembers what nodes and operators have told the store about migrations.

    Attributes:
        migrated: The newest data version that a node has brought to the unverified store.
        ordered: The versions whose migration an operator has ordered to run.
        registered: The members whose newer release a master has had time to see.
    """

    coverage: Coverage
    migrated: Version | None = None
    ordered: set[Version] = field(default_factory=set)
    registered: dict[str, Member] = field(default_factory=dict)

    def forget(self) -> None:
        """Forget what the store has been told, as is needed after a loss of writes."""
        self.migrated = None
        self.registered.clear()

    def observe(self, world: Kernel, served: StoreServed) -> None:
        """Check one request that a store has served."""
        record, before = served.store.state.record, served.before
        if not has_formed(record) or served.store is not world.store:
            return
        if before is None or before.downgrades != record.downgrades:
            self.forget()
        match served.request, served.reply:
            case Attach(persisted_record=saved), Attached() if has_formed(saved):
                self._note_saved(record, saved)
            case DecideMigration(version=version, is_done=False), _:
                self.ordered.add(version)
            case SaveHook(phase=HookPhase.MIGRATION, version=version), Done():
                self._require_order(record, version)
            case Admit(id=name) | Report(id=name), _:
                self._note_member(world, record, name)
            case Commit(kind=DecisionKind.CONVERTED), Done():
                self._require_registered(world, record)
            case _:
                pass

    def _note_saved(self, record: FormedRecord, saved: FormedRecord) -> None:
        """Note if a member's saved record shows migrations that the store has lost."""
        # `identity` is empty while the store is being restored, which is when a saved record
        # counts. Data versions from before and after a downgrade cannot be compared.
        if record.identity or saved.downgrades != record.downgrades:
            return
        if saved.data > record.data:
            self.migrated = max(saved.data, self.migrated or saved.data)

    def _require_order(self, record: FormedRecord, version: Version) -> None:
        if record.verification:  # the migration runs in a store that may have lost writes
            self.coverage.note("S69")
        if self.migrated and version <= self.migrated and version not in self.ordered:
            require(f"S69: the migration of {version} runs again without an order")

    def _note_member(self, world: Kernel, record: FormedRecord, name: str) -> None:
        member, known = world.store.state.members.get(name), self.registered.get(name)
        if member is None:
            return
        # A member that returns with other hooks may be withdrawing its release, and the cluster may
        # then forget that release's migrations (R86).
        if known is not None and known.steps != member.steps:
            self.registered.clear()
        # Containers are left out, because the cluster may forget their migrations when another
        # container joins. The guide lists this limit.
        is_newer = member.installed > record.acting and not member.ephemeral
        if is_newer and _is_seen_by_idle_master(world, record, member):
            self.registered[name] = member

    def _require_registered(self, world: Kernel, record: FormedRecord) -> None:
        """Check that the registered migrations of the new data version have finished (S70)."""
        steps = world.store.state.steps
        for member in self.registered.values():
            for migration in named_migrations(member.steps):
                is_due = migration.version == member.installed == record.data
                if is_due and not is_rejected_release(record, member.installed):
                    self.coverage.note("S70")
                    if not steps.get(migration.hook.key, migration.hook).finished:
                        require(f"S70: the {migration} that {member.id} has registered is skipped")


def _is_seen_by_idle_master(world: Kernel, record: FormedRecord, member: Member) -> bool:
    """True if the master has seen a member's hooks, and had nothing else to do.

    Only then has the master certainly had the chance to note the member's migrations. A member that
    comes and goes while the master is busy may be missed.
    """
    machine = world.machines.get(record.master)
    if machine is None or machine.node is None or record.downgrade or record.is_closed:
        return False
    master = machine.node.master
    if master.state is not State.READY or world.clock_s(machine) < master.pauses.decisions_until_s:
        return False
    seen = master.snapshot
    known = seen.members.get(member.id) if seen is not None and seen.verified else None
    return known is not None and known.steps == member.steps and not master.observes
