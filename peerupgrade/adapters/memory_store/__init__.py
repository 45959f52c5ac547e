"""The rules of the store in memory: what each request does to its state.

Theory of operation: `execute` is one transaction, a function of the state, the request, the store's
clock and the identity of the server process. The scripts in `adapters/redis/lua` do the same inside
Redis, and one contract suite compares replies and states of both.

Nothing is decided here. The store only checks again what a decision was made from, and refuses.
`peerupgrade guide guarantees` explains the rules (R1, R2, ...).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, get_args

from peerupgrade.adapters.memory_store.admission import (
    admit,
    exclude,
    init,
    leave,
    read_check_ins,
    report,
    seeds,
)
from peerupgrade.adapters.memory_store.converting import audit, convert, resolve
from peerupgrade.adapters.memory_store.decisions import (
    acknowledge,
    claim,
    commit,
    hold,
    write_command,
)
from peerupgrade.adapters.memory_store.documents import fetch, purge, scan, write
from peerupgrade.adapters.memory_store.fence import fence, read_member
from peerupgrade.adapters.memory_store.hook_progress import save_hook, skip_migration
from peerupgrade.adapters.memory_store.lock import execute_lock
from peerupgrade.adapters.memory_store.moving import import_documents, remove
from peerupgrade.adapters.memory_store.regression import attach
from peerupgrade.adapters.memory_store.slots import return_slot, take_slot
from peerupgrade.adapters.memory_store.state import LockState, StoreState, Transaction, snapshot
from peerupgrade.core.messages.broadcasts import Broadcast, RollCalled
from peerupgrade.core.messages.replies import Reply, SnapshotRead
from peerupgrade.core.messages.requests import (
    Admit,
    Attach,
    Audit,
    Claim,
    Commit,
    Convert,
    Exclude,
    Fence,
    Fetch,
    FindSeeds,
    Import,
    Init,
    Leave,
    ReadCheckIns,
    ReadMember,
    ReadRecord,
    ReadSnapshot,
    ReleaseHold,
    Remove,
    Report,
    Resolve,
    ReturnSlot,
    SaveHook,
    Scan,
    ServerRequest,
    SetBake,
    SetDowngrade,
    SetFreezes,
    SetHold,
    SetRepartition,
    SetRollout,
    SkipMigration,
    TakeSlot,
    Write,
)

_PURGED_BY_READ = 1000  # expired documents of each collection

__all__ = ["LockState", "StoreState", "acknowledge", "execute", "execute_lock", "snapshot"]


def execute(
    state: StoreState, request: ServerRequest, now_ms: int, identity: str
) -> tuple[Reply, list[Broadcast]]:
    """Carry out a request on `state` as one transaction; return the reply and the broadcasts.

    `identity` is that of the server process. It changes with a restart or a failover, by which the
    store notices that it may have lost writes.
    """
    tx = Transaction(state, now_ms, identity)
    reply = _RULES[type(request)](tx, request)
    return reply, tx.broadcasts


def _read_all(tx: Transaction, request: ReadSnapshot) -> SnapshotRead:
    """Return a snapshot, after deleting some expired documents to correct its counts."""
    if request.calls_roll:
        tx.broadcasts.append(RollCalled())
    for collection in tx.state.collections.values():
        purge(tx, collection, _PURGED_BY_READ)
    return SnapshotRead(snapshot(tx.state, tx.now_ms, tx.identity))


_RULES: Mapping[type[ServerRequest], Callable[[Transaction, Any], Reply]] = {
    ReadRecord: lambda tx, _: tx.view,
    ReadSnapshot: _read_all,
    ReadCheckIns: read_check_ins,
    ReadMember: read_member,
    FindSeeds: seeds,
    Fence: fence,
    Init: init,
    Admit: admit,
    Attach: attach,
    Report: report,
    Leave: leave,
    Exclude: exclude,
    SetHold: hold,
    ReleaseHold: hold,
    SetRollout: write_command,
    SetDowngrade: write_command,
    SetFreezes: write_command,
    SetBake: write_command,
    SetRepartition: write_command,
    TakeSlot: take_slot,
    ReturnSlot: return_slot,
    Claim: claim,
    Commit: commit,
    SaveHook: save_hook,
    SkipMigration: skip_migration,
    Write: write,
    Fetch: fetch,
    Scan: scan,
    Import: import_documents,
    Remove: remove,
    Convert: convert,
    Audit: audit,
    Resolve: resolve,
}
assert _RULES.keys() == set(get_args(ServerRequest)), "each request has a rule"
