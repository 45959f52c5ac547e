"""Checks that a migration is neither repeated after lost writes (S69), nor forgotten (S70).

It goes by the requests of nodes and operators, and does not trust the master's notes.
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
from peerupgrade.lab.sim.checks.coverage import Coverage
from peerupgrade.lab.sim.checks.judging import require
from peerupgrade.lab.sim.machines.kernel import Kernel
from peerupgrade.lab.sim.machines.observed import StoreServed


@dataclass(slots=True)
class MigrationCheck:
    """What nodes and operators have told the store about migrations.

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
        """Expect nothing of what the store was told so far, as after a loss of writes."""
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
        if known is not None and known.steps != member.steps:
            self.registered.clear()  # the release may be being withdrawn
        is_newer = member.installed > record.acting and not member.ephemeral
        if is_newer and _is_seen_by_idle_master(world, record, member):
            self.registered[name] = member

    def _require_registered(self, world: Kernel, record: FormedRecord) -> None:
        steps = world.store.state.steps
        for member in self.registered.values():
            for migration in named_migrations(member.steps):
                is_due = migration.version == member.installed == record.data
                if is_due and not is_rejected_release(record, member.installed):
                    self.coverage.note("S70")
                    if not steps.get(migration.hook.key, migration.hook).finished:
                        require(f"S70: the {migration} that {member.id} has registered is skipped")


def _is_seen_by_idle_master(world: Kernel, record: FormedRecord, member: Member) -> bool:
    machine = world.machines.get(record.master)
    if machine is None or machine.node is None or record.downgrade or record.is_closed:
        return False
    master = machine.node.master
    if master.state is not State.READY or world.clock_s(machine) < master.pauses.decisions_until_s:
        return False
    seen = master.snapshot
    known = seen.members.get(member.id) if seen is not None and seen.verified else None
    return known is not None and known.steps == member.steps and not master.observes
