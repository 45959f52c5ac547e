"""The blockers that only one node can know: what it cannot reach, and why it does not operate."""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.ways import If, fix, look, wait
from peerupgrade.core.reasons.codes import Blocker, reason


@reason("Follow the server's message.")
def store_refuses(name: str, refusal: Failed, since_ms: int) -> Blocker:
    """The store answers but refuses writes, for example because it is full."""
    ways = (fix(refusal.hint or "check the store's log"),)
    return Blocker(store_refuses.code, name, since_ms, refusal.reason, ways)


@reason("Start it; check the network.")
def store_unreachable(name: str, failure: str, since_ms: int) -> Blocker:
    """The store does not answer.

    `name` is the node that gets no answer, and `failure` is its last error, if any.
    """
    evidence = f"the store does not answer {name}: {failure or 'no answer'}"
    ways = (fix("start the store, or fix the network to it; nodes keep operating meanwhile"),)
    return Blocker(store_unreachable.code, name, since_ms, evidence, ways)


def cut_off(member: Member) -> Blocker:
    """Return the blocker for another member that answers gossip, but does not reach the store."""
    return Blocker(
        store_unreachable.code,
        member.id,
        member.seen_at_ms,
        f"{member.id} answers other nodes, but does not reach the store",
        (fix("fix the connection to the store from {nodes}, whose log has the error", member.id),),
        plural="{nodes} answer other nodes, but do not reach the store",
    )


@reason("Check the store and the lock servers.")
def no_master(name: str, heartbeat_age_s: float | None, since_ms: int) -> Blocker:
    """No node holds the master's lock.

    The nodes elect their master, which makes all decisions, by taking that lock. `heartbeat_age_s`
    is how long ago the node `name` last heard from a master; None if it never has.
    """
    duration = f" for {heartbeat_age_s:.0f} s" if heartbeat_age_s else ""
    evidence = f"{name} has received no heartbeat of a master{duration}"
    ways = (
        wait("wait a few seconds"),
        look("peerupgrade doctor checks the lock servers").only(If.LASTS),
    )
    return Blocker(no_master.code, "", since_ms, evidence, ways)


def no_quorum(name: str, locks: Sequence[Failed], since_ms: int) -> Blocker:
    """Return the blocker for too few lock servers, given the error of each that has failed."""
    reasons = "; ".join(dict.fromkeys(lock.reason for lock in locks))
    evidence = "too few lock servers answer to elect a master"
    refused = dict.fromkeys(lock.hint for lock in locks if lock.refused)
    remedy = "; ".join(refused) or "start the lock servers that are down"
    return Blocker(
        no_master.code,
        name,
        since_ms,
        f"{evidence}: {reasons}" if reasons else evidence,
        (fix(f"{remedy}; peerupgrade doctor checks each of them"),),
    )
