"""Names the likely cause when members reach the store, but gossip does not reach them.

Such members are alive, so nothing waits for them. But the cluster has lost its second witness, and
operators should learn that before the next outage of the store.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.networks import BETWEEN_MACHINES
from peerupgrade.core.model.snapshot import Snapshot, members_by_name

_MEETING_MS = 8000  # two nodes that can reach each other have met within this time


class GossipFault(NamedTuple):
    """What is wrong with gossip, and what to do about it."""

    text: str
    hint: str


def gossip_faults(
    snapshot: Snapshot, liveness: Liveness, gossip: GossipView, *, wrong_keys: int
) -> Iterator[GossipFault]:
    """Yield at most one fault for each cause: the address, the key or the port.

    `wrong_keys` is the number of packets that the observing node could not decrypt. Nodes that all
    gossip on their own loopback, as they do by default, are no fault.
    """
    me = snapshot.members.get(gossip.observer)
    if me is None or not snapshot.verified:
        return
    others = [
        member
        for member in members_by_name(snapshot)
        if member is not me
        and member.gossip
        and member.check_in_ms
        and member.membership is MembershipState.SERVING
        and liveness.is_alive(member.id)
    ]
    local = [member for member in (me, *others) if member.network != BETWEEN_MACHINES]
    if 0 < len(local) <= len(others):
        yield GossipFault(
            f"The gossip address of {_names(local)} is on loopback, where the other nodes cannot"
            " reach it.",
            "give all nodes gossip_between_machines = true, and run `peerupgrade node --check`",
        )
    unheard = [
        member
        for member in others
        if member.gossips_in(me.network) and _is_unheard(member, me, gossip)
    ]
    if unheard:
        yield _no_answer(me, unheard, wrong_keys)


def _is_unheard(member: Member, me: Member, gossip: GossipView) -> bool:
    known = gossip.sightings.get(member.id)
    if known is not None and known.heartbeat.condition is Condition.FAILED:
        return True
    is_stranger = known is None or not known.heartbeat.number
    met_by_ms = max(member.joined_at_ms, me.joined_at_ms) + _MEETING_MS
    return is_stranger and member.seen_at_ms > met_by_ms


def _no_answer(me: Member, unheard: Sequence[Member], wrong_keys: int) -> GossipFault:
    first = unheard[0]
    text = (
        f"{me.id} gets no answer by gossip from {_names(unheard)}, which the store shows to be"
        " alive. Rollouts go on."
    )
    keys = "give both nodes the same keys (`peerupgrade keyring list`), or neither a keyring"
    path = (
        f"open {first.gossip} and {me.gossip} for UDP and TCP in the firewall, or set `advertise`"
        " if the nodes know each other by other addresses"
    )
    if wrong_keys:
        cause = f"The keys probably differ, because {me.id} has refused packets with another key."
        return GossipFault(f"{text} {cause}", f"{keys}; if that does not help, {path}")
    cause = "The port is probably blocked, or the address is wrong."
    return GossipFault(f"{text} {cause}", f"{path}; if that does not help, {keys}")


def _names(members: Sequence[Member]) -> str:
    return names_in_prose([member.id for member in members])
