"""Builds the master's decisions that change only the rollout."""

from __future__ import annotations

from collections.abc import Collection

from msgspec.structs import replace

from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.names import NAMES_IN_HISTORY_MAX, join_names
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.raising.acting import Decision, DecisionKind

BY_CANARY, BY_FAILURES, BY_STAGE = "canary", "failures", "stage"  # what pauses a rollout


def changed(kind: DecisionKind, record: ClusterRecord, rollout: Rollout, inputs: str) -> Decision:
    """Return the decision to store a rollout, with its `kind` and reason for the history."""
    return Decision(kind, replace(record, rollout=rollout), inputs)


def paused_by(
    record: ClusterRecord,
    rollout: Rollout,
    by: str,
    why: str,
    now_ms: int,
    cause: HoldCause = HoldCause.FAULT,
) -> Decision:
    """Return the decision to pause a rollout; `by` is the node or the option that caused that."""
    paused = replace(rollout, pause=Hold(by, why, now_ms, stated_cause=cause))
    return changed(DecisionKind.ROLLOUT_PAUSED, record, paused, why)


def for_history(names: Collection[str]) -> str:
    """Join names for an entry in the cluster's log of decisions, shortened if there are many."""
    return join_names(names, NAMES_IN_HISTORY_MAX)
