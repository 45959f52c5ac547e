"""Adds to the blockers of an upgrade whether their members answer the pings of other nodes."""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons.codes import Blocker, Trait
from peerupgrade.core.reasons.member_reasons import unreachable

_REBOOT_MS = 300_000  # a machine that is started again in its upgrade is back within that time


def with_unreachable_members(
    blockers: Iterable[Blocker], snapshot: Snapshot, gossip: GossipView, now_ms: int
) -> list[Blocker]:
    """Return the blockers, with one added for each member that gossip counts as failed.

    Gossip is the nodes' pinging of each other. Members that it counts as failed are reported even
    if no upgrade is in progress. A member that is being upgraded may be rebooting, so it is
    reported only after a while. If one of the given blockers is about an unresponsive member, the
    blocker is shown as beginning no earlier than when that member was last heard.
    """
    shown, named = [], set[str]()
    for blocker in blockers:
        if blocker.code.has(Trait.UNRESPONSIVE):
            named.add(blocker.subject)
            last_contact_ms = gossip.unreachable_since_ms(blocker.subject, now_ms)
            shown.append(replace(blocker, since_ms=max(blocker.since_ms, last_contact_ms)))
        else:
            shown.append(blocker)
    rollout = snapshot.record.rollout if snapshot.record is not None else None
    in_turn = {turn.node for turn in rollout.turns} if rollout is not None else set()
    for name in sort_naturally((gossip.failed | in_turn) - named):
        member = snapshot.members.get(name)
        if member is None:
            continue
        since_ms = _gone_since_ms(member, gossip, now_ms)
        if name in in_turn:
            is_missed = since_ms > 0 and now_ms - since_ms >= _REBOOT_MS
        else:
            is_missed = member.membership is MembershipState.SERVING
        if is_missed:
            shown.append(unreachable(name, since_ms))
    return shown


def _gone_since_ms(member: Member, gossip: GossipView, now_ms: int) -> int:
    """Return since when the nodes' pings have not reached a member; 0 if it is not missing.

    Gossip, which tracks these pings, soon forgets a node that was stopped cleanly. For such a node,
    the result is the time of its last report to the store.
    """
    known = gossip.sightings.get(member.id)
    if known is not None and known.heartbeat.condition is not Condition.LEFT:
        has_failed = known.heartbeat.condition is Condition.FAILED
        return gossip.unreachable_since_ms(member.id, now_ms) if has_failed else 0
    is_other = bool(member.gossip) and member.id != gossip.observer
    return member.changed_at_ms if is_other else 0


def with_gossip_evidence(blockers: Iterable[Blocker], gossip: GossipView) -> list[Blocker]:
    """Add to each blocker about a member whether that member answers other nodes' pings.

    The text comes from gossip, which tracks these pings. Nothing is added for a member that
    answers.
    """
    shown = []
    for blocker in blockers:
        seen = gossip.evidence(blocker.subject) if blocker.code.has(Trait.MEMBER) else ""
        evidence = f"{blocker.evidence}; {seen}" if seen else blocker.evidence
        shown.append(replace(blocker, evidence=evidence))
    return shown
