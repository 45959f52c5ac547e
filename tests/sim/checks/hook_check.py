"""Checks hooks: functions, such as migrations, that the master runs once for the cluster.

No hook may be lost, repeated after its success, or saved by a replaced master (S17).
"""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.data.progress import hook_versions
from peerupgrade.core.messages.replies import Done, Fenced, Reply
from peerupgrade.core.messages.requests import SaveHook
from peerupgrade.core.model.hooks import HookPhase, HookState, Job
from peerupgrade.core.model.versions import Version
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.invariants import hook_progresses, hooks_have_run
from tests.sim.redis_servers import SimStore


@dataclass(slots=True)
class HookCheck:
    """Checks that the saved progress of hooks only advances, and that no hook is skipped.

    Attributes:
        announced: The versions for which any member has had hooks since the acting version last
            began to rise, even if that member is gone by now.
    """

    coverage: Coverage
    saved: dict[str, HookState] = field(default_factory=dict)
    announced: set[tuple[HookPhase, Version]] = field(default_factory=set)
    newest_epoch: int = 0

    def writes_lost(self, store: SimStore) -> None:
        """After a loss of writes, reset the expected progress of hooks to the stored one."""
        record = store.state.record
        self.saved = dict(store.state.steps)
        self.newest_epoch = record.epoch if record is not None else 0

    def floor_raised(self, store: SimStore) -> None:
        """Start noting which hooks the members have, as a rise of the acting version has begun."""
        self.announced.clear()
        self._note_announced(store)

    def _note_announced(self, store: SimStore) -> None:
        for member in store.state.members.values():
            for phase in HookPhase:
                self.announced |= {(phase, version) for version in hook_versions(member, phase)}

    def observe(self, store: SimStore, request: SaveHook, reply: Reply) -> None:
        """Check that a hook's saved progress comes from the newest master, and does not go back."""
        if isinstance(reply, Fenced):
            self.coverage.note("S17")
        if isinstance(reply, Done):
            (saved,) = (
                hook
                for hook in store.state.steps.values()
                if (hook.phase, hook.version) == (request.phase, request.version)
            )
            known = self.saved.get(saved.key)
            require(hook_progresses(known, saved, request.epoch, self.newest_epoch))
            self.saved[saved.key] = saved

    def require_job_done(self, store: SimStore, job: Job, *, store_lost: bool) -> None:
        """Check that the functions due before or after a rise of the acting version have succeeded.

        `job` says which of the hooks are meant. Nothing is checked if `store_lost` says that the
        store has lost writes, because the record of their success may be among those writes.
        """
        self._note_announced(store)
        if not store_lost:
            versions = [version for phase, version in self.announced if phase == job.phase]
            require(hooks_have_run(job, versions, store.state.steps.values()))
