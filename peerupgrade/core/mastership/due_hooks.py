"""Runs the program's hooks, run-once functions such as migrations, while this node is master.

Which hooks are due is part of the cluster record (`ClusterRecord.job`), so the next master
continues with them. Hooks that must run before the acting version rises start only once nothing
else keeps it from rising, apart from probes that may be waiting for them.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from peerupgrade.core.data.before_hooks import absent_hooks
from peerupgrade.core.data.hook_runners import members_with_hooks, runnable_part
from peerupgrade.core.data.migrations import awaited_notes, job_for, runners
from peerupgrade.core.data.progress import due_hooks
from peerupgrade.core.messages.effects import Effect, RunHooks, StopHooks
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.migration_notes import Migration, named_migrations
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.blockers import are_hooks_blocked


@dataclass(slots=True)
class DueHooks:
    """Starts and stops the program's hooks and migrations while this node is master."""

    # The versions for which this node's program has hooks, by phase.
    available: Mapping[str, frozenset[Version]] = field(default_factory=dict)
    failure: str = ""  # why the last run failed
    needs_other_master: bool = False  # only other members have the hooks that are due
    others: frozenset[str] = frozenset()  # those members
    finished: Job | None = None
    _running: Job | None = None
    _part: Job | None = None  # what it has last taken on of the upgrade's hooks

    @property
    def is_running(self) -> bool:
        """True while hooks run on this node."""
        return self._running is not None

    def begin(self) -> None:
        """Forget the results of hooks, such as migrations, from this node's last time as master."""
        self.failure, self.needs_other_master, self.finished = "", False, None

    def stop(self) -> list[Effect]:
        """Interrupt the program's hooks."""
        running, self._running = self._running, None
        return [] if running is None else [StopHooks()]

    def succeed(self, job: Job) -> bool:
        """Note that the hooks of `job` have succeeded; return False if it is no longer running."""
        if job != self._running:
            return False
        self._running, self.failure = None, ""
        if not job.only:  # the end of the others is read from the store
            self.finished = job
        return True

    def fail(self, job: Job, error: str) -> bool:
        """Note that a hook of `job` has failed; return False if it is no longer running."""
        if job != self._running:
            return False
        self._running, self.failure = None, error
        return True

    def reconcile(self, snapshot: Snapshot, now_ms: int, epoch: int, token: str) -> list[Effect]:
        """Start the hooks that are due, and stop those no longer due."""
        record = snapshot.record if snapshot.verified else None
        if record is not None and record.job != self.finished:
            self.finished = None  # after a downgrade, the same job is due again
        if record is None or record.job_awaits:
            return self.stop()
        if record.is_raising and is_formed(snapshot) and absent_hooks(snapshot, record.floor):
            self.finished = None  # a program has come and gone while the other hooks ran
        if self._is_still_due(snapshot, record):
            return []
        effects, self._running = self.stop(), self._next_job(snapshot, record, now_ms)
        return (
            effects if self._running is None else [*effects, RunHooks(self._running, epoch, token)]
        )

    def _is_still_due(self, snapshot: Snapshot, record: ClusterRecord) -> bool:
        job = self._running
        if job is None:
            return False
        if not job.only:
            return job == _upgrade_job(record)
        whole = _upgrade_job(record)
        if whole is not None and whole.covers(job.phase, job.upto) and job == self._part:
            return True
        awaited = {note.migration for note in awaited_notes(snapshot)}
        return any(Migration(job.upto, name) in awaited for name in job.only)

    def _next_job(self, snapshot: Snapshot, record: ClusterRecord, now_ms: int) -> Job | None:
        """Return what this node should run now, or note that another member must be master."""
        job, wanted, awaited = _upgrade_job(record), due_hooks(snapshot), awaited_notes(snapshot)
        own = [note for note in awaited if self._has(note.migration)]
        if not all(note in own or runners(snapshot, note.migration) for note in awaited):
            return None
        # This node's hooks may remove what the migration of another program needs.
        # mutant: R86 first
        if awaited and not (own and own[0].migration.version == awaited[0].migration.version):
            self.needs_other_master, self.others = True, runners(snapshot, awaited[0].migration)
            return None
        if job is not None and wanted and job != self.finished:
            if job.phase is HookPhase.BEFORE and are_hooks_blocked(snapshot, now_ms):
                return None
            if part := runnable_part(snapshot, job, self.available):
                self._part = part
                return part
            able = frozenset(members_with_hooks(snapshot))
            if able and (not own or able & runners(snapshot, own[0].migration)):
                self.needs_other_master, self.others = True, able
                return None
        return job_for(record, own) if own else None

    def _has(self, migration: Migration) -> bool:
        if migration.hook.is_command:
            return HookPhase.MIGRATION.command in self.available
        return migration in named_migrations(self.available)


def _upgrade_job(record: ClusterRecord) -> Job | None:
    """Return the hooks of the upgrade, unless they are paused or must wait for an open note."""
    # A migration that the store has lost may have run already, so an operator decides (R85).
    return None if record.is_job_paused or record.open_notes else record.job  # mutant: R85 waits
