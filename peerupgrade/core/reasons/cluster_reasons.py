"""Reasons about the whole cluster and its store."""

from __future__ import annotations

from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons.codes import Blocker, Code, Trait


class ClusterCode(Code):
    """Kinds of reasons about the cluster as a whole."""

    HOLD = "hold", "An operator holds the acting version.", "`peerupgrade release`", Trait.EXPECTED
    FROZEN = (
        "frozen",
        "Upgrades are frozen.",
        "Wait, or `peerupgrade freeze remove`.",
        Trait.EXPECTED,
    )
    FORMING = "forming", "A new cluster waits for its first nodes.", "Start them.", Trait.EXPECTED
    NO_SERVING_MEMBER = (
        "no_serving_member",
        "No member can serve.",
        "Start a node with the acting version.",
    )
    STORE_UNVERIFIED = (
        "store_unverified",
        "The store may have lost writes.",
        "Wait for the quarantine to end.",
        Trait.EXPECTED,
    )


def hold(record: ClusterRecord) -> Blocker:
    """An operator holds the acting version."""
    held = record.hold
    assert held is not None
    return Blocker(
        ClusterCode.HOLD,
        "",
        held.at_ms,
        f"{held.by} holds the acting version: {held.reason}",
        "peerupgrade release",
    )


def frozen(freeze: Freeze) -> Blocker:
    """No node is taken down, and the acting version does not rise."""
    return Blocker(
        ClusterCode.FROZEN,
        "",
        freeze.begins_at_ms,
        f"{freeze.by} has frozen all upgrades in {freeze.period}: {freeze.reason}",
        f"wait until it ends; or: peerupgrade freeze remove '{freeze.period}'",
    )


def no_serving_member(record: ClusterRecord) -> Blocker:
    """No member serves, but one must read the oldest data and convert it after a raise."""
    return Blocker(
        ClusterCode.NO_SERVING_MEMBER,
        "",
        record.raised_at_ms,
        f"no member serves, and shared data may be in the format of {record.data}",
        f"start a node with a version that still supports {record.data}",
    )


def no_record() -> Blocker:
    """The store does not know the cluster."""
    return Blocker(
        ClusterCode.FORMING, "", 0, "the store has no record of this cluster", "start a node"
    )


def too_few_nodes(record: ClusterRecord, present: int) -> Blocker:
    """A new cluster waits for `bootstrap_expect` nodes."""
    return Blocker(
        ClusterCode.FORMING,
        "",
        record.created_at_ms,
        f"{present} of {record.bootstrap_expect} nodes have joined",
        f"start {record.bootstrap_expect - present} more",
    )


def empty_store(record: ClusterRecord, wait_s: int) -> Blocker:
    """The store was empty: it may have lost an existing cluster."""
    return Blocker(
        ClusterCode.FORMING,
        "",
        record.created_at_ms,
        "the store was empty; a node of an earlier cluster may still report its state",
        f"wait {wait_s} s",
    )


def store_unverified(snapshot: Snapshot, wait_s: int) -> Blocker:
    """The store may have lost writes (R16)."""
    return Blocker(
        ClusterCode.STORE_UNVERIFIED,
        "",
        snapshot.unverified_since_ms,
        "the store restarted, failed over or was wiped, and may have lost writes",
        f"wait {wait_s} s: the members compare it with their persisted state",
    )
