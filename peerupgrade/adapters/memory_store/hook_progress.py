"""Requests to save the progress of hooks: the application's once-per-upgrade functions.

Theory of operation: a hook is application code, so the store cannot keep a former master's hook
from changing other systems. But only the newest master can save a checkpoint or report success
(R1), only while the hook is due (R13), and never again after it has succeeded. So a superseded
master is stopped at its next save, and the new master continues from the last checkpoint.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.state import StoreState, Transaction
from peerupgrade.core.messages.replies import Conflict, Done, Fenced, Refused, Reply, Unverified
from peerupgrade.core.messages.requests import DecideMigration, SaveHook, SkipMigration
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.hooks import HookPhase, HookState
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.rules import Rule


def current_hooks(state: StoreState) -> dict[str, HookState]:
    """Return the hooks that decisions depend on, whose number does not grow with the cluster's age.

    Hooks below the data version run only on an order, but they can forbid a downgrade. The newest
    such version of each phase suffices, because a downgrade past an older one passes that one, too.
    Only the core can tell whether a hook that is named like a backlog wait is one, so
    such a hook is always returned, and hides no other.
    """
    record = state.record
    if not has_formed(record):
        return dict(state.steps)
    past = (
        one
        for one in state.steps.values()
        if one.version < record.data and not one.may_be_backlog_wait
    )
    newest = dict(sorted((hook.phase, hook.version) for hook in past if hook.forbids_downgrade))
    return {
        key: hook
        for key, hook in state.steps.items()
        if hook.version >= record.data
        or hook.version == newest.get(hook.phase)
        or key in record.ordered_hooks
        or (hook.may_be_backlog_wait and not hook.is_backlog_wait)
    }


def save_hook(tx: Transaction, request: SaveHook) -> Reply:
    """Save a hook's progress, unless its master was replaced, or it is not due or has succeeded."""
    state, record = tx.state, tx.state.record
    # A replaced master must not overwrite the progress that its successor has saved (R1).
    if record is None or tx.is_fenced(request.epoch, request.token):  # mutant: R1s
        return Fenced(tx.view)
    if record.identity != tx.identity:  # the store may have lost writes (R16)
        return Unverified(tx.view)
    saved = HookState(
        request.phase,
        request.version,
        request.name,
        request.checkpoint,
        request.done,
        request.total,
        started_at_ms=tx.now_ms,
        saved_at_ms=tx.now_ms,
        finished=request.finished,
        failure=request.failure,
        number=request.number,
        has_failed=bool(request.failure),
        is_repeatable=request.is_repeatable,
    )
    known = state.steps.get(saved.key)
    due = record.job is not None and record.job.covers(request.phase, request.version)
    # An operator can order a migration that was missed in its own upgrade (R87).
    is_ordered = saved.key in record.ordered_hooks and record.pause is None  # mutant: R87 order
    # A hook that is not due must not make progress, or it could run beside the old version (R13).
    if (not due or record.is_job_paused) and not is_ordered:  # mutant: R13s
        return Refused(Rule.HOOK_NOT_DUE, tx.view)
    if known is not None:
        # Otherwise a new master could repeat a migration that has already changed the data.
        if known.finished:  # mutant: step once
            return Refused(Rule.HOOK_FINISHED, tx.view)
        if request.number <= known.number:  # it arrives late; mutant: step late
            return Conflict(tx.view)
        has_failed = saved.has_failed or known.has_failed
        saved = replace(saved, started_at_ms=known.started_at_ms, has_failed=has_failed)
    state.steps[saved.key] = saved
    return Done(tx.view)


def skip_migration(tx: Transaction, request: SkipMigration) -> Reply:
    """Mark a migration that has begun as finished, so that no master of any release repeats it.

    Its checkpoint stays, so it forbids a downgrade just as it did before.
    """
    state, record = tx.state, tx.state.record
    if record is None or record.identity != tx.identity:  # the store may have lost writes (R16)
        return Unverified(tx.view)
    known = state.steps.get(HookState(HookPhase.MIGRATION, request.version, request.name).key)
    if known is None or known.finished:
        return Refused(Rule.NO_MIGRATION, tx.view)
    state.steps[known.key] = replace(known, finished=True, failure="")
    kind = f"{HistoryKind.MIGRATION_SKIPPED} {request.version} {request.name}"
    tx.add_history(kind, request.by, request.reason, record)
    return Done(tx.view)


def decide_migration(tx: Transaction, request: DecideMigration) -> Reply:
    """Store an operator's order about a migration, unless the record has changed meanwhile."""
    record = tx.state.record
    if record is None or record.identity != tx.identity:  # the store may have lost writes (R16)
        return Unverified(tx.view)
    if request.revision != record.revision:
        return Conflict(tx.view)
    decided = replace(record, revision=record.revision + 1, migration_notes=request.notes)
    tx.write(decided, request.kind, request.by, request.reason)
    if request.is_done:
        # Any checkpoint is dropped. One from a backup could say that a rollback is still safe.
        done = HookState(request.phase, request.version, request.name, finished=True)
        tx.state.steps[done.key] = done
    return Done(tx.view)
