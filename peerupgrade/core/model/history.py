"""The kinds of entries that operators and nodes add to the cluster's history.

The kinds for the master's decisions are in `core/raising/acting.py`. The Lua scripts write the same
texts, and the contract tests compare them.
"""

from __future__ import annotations

from peerupgrade.base.wording.described import Described


class HistoryKind(Described):
    """The kind of an entry in the cluster's history, its log of decisions and operators' commands.

    The stored text may continue with a version or a name, as in "rollout to 2.0".
    """

    CREATED = "created", "The first node has created the cluster record."
    MASTER = "master", "A node has become master."
    LEFT = "left", "A node has left the cluster."
    EXCLUDED = "excluded", "A member was removed."
    FORGOTTEN = "change forgotten", "A change that was not active has given way to another name."
    HELD = "held", "An operator holds the acting version."
    RELEASED = "released", "An operator has released the hold."
    FROZEN = "frozen", "An operator has added a freeze."
    UNFROZEN = "unfrozen", "An operator has removed a freeze."
    BAKE_ENDED = "bake ended", "An operator has ended the bake time early."
    PAUSED = "paused", "An operator has paused data conversion."
    RESUMED = "resumed", "An operator has resumed data conversion."
    LOSS_ACCEPTED = "loss accepted", "An operator has allowed a conversion to lose these fields."
    RECORDS_DELETED = (
        "records deleted",
        "An operator has deleted records that no member could read.",
    )
    PARKED = "parked:", "An operator has retried, skipped, deleted or restored parked records."
    MIGRATION_SKIPPED = "migration skipped:", "An operator has let a migration count as finished."
    MIGRATION_ORDERED = "migration ordered:", "An operator lets a migration run late, or again."
    SLOT_TAKEN = "slot taken", "A node may be taken down."
    SLOT_RETURNED = "slot returned", "The node is back."
    ROLLOUT_TO = "rollout to", "An operator has started a rollout."
    TASK = "task", "An operator lets all nodes run a task, such as a restart."
    ROLLOUT_CHANGED = "rollout changed", "An operator has changed its strategy."
    ROLLOUT_PAUSED = "rollout paused", "An operator, or the rollout itself, has paused it."
    ROLLOUT_RESUMED = "rollout resumed", "An operator has resumed it."
    ROLLOUT_ABORTED = "rollout aborted", "An operator has ended it early."
    ROLLED_BACK = "rollout rolled back", "An operator has started a rollback."
    RETRY_OF = "retry of", "An operator has retried the failed step of a node."
    SKIPPED = "skipped", "An operator has left a node out of the rollout."
    DOWNGRADE_TO = "downgrade to", "An operator has asked for an older version."
    REPARTITION = "repartition to", "An operator has asked for another number of partitions."
    UNVERIFIED = "unverified", "The store has changed and may have lost writes."
    RECORD_RESTORED = "record restored", "A node has brought the record back to an empty store."
    RECORD_MERGED = "record merged", "A node knew a newer record than the store."


def kind_of(stored: str) -> HistoryKind | None:
    """Decode a text such as "rollout to 2.0"; None for a master's decision or an unknown kind."""
    matching = [kind for kind in HistoryKind if f"{stored} ".startswith(f"{kind} ")]
    return max(matching, key=len, default=None)


def change_text(kind: str, before: str | None, after: str | None, inputs: str) -> str:
    """Return "KIND BEFORE -> AFTER (INPUTS)", with the acting versions only if they differ."""
    raised = ""
    if (before or None) != (after or None):
        raised = f" {before} -> {after or '-'}" if before else f" at {after}"
    return f"{kind}{raised} ({inputs})" if inputs else f"{kind}{raised}"
