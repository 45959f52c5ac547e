"""The checks of `peerupgrade doctor` that tell when members do not gossip."""

from __future__ import annotations

from peerupgrade.api.structs.status import Finding
from peerupgrade.core.liveness.verdicts import judge
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.networks import BETWEEN_MACHINES
from peerupgrade.core.model.snapshot import Snapshot, members_by_name


def check_gossip_ports(snapshot: Snapshot) -> list[Finding]:
    """Report the members that run without gossip, because another program has their port."""
    return [
        Finding(
            "warning",
            "gossip",
            f"{member.id} runs without gossip, because another program listens on"
            f" {member.taken_gossip}",
            "end that program, which `ss -ltunp` names there, or give gossip another port",
        )
        for member in members_by_name(snapshot)
        if member.taken_gossip and not member.gossip
    ]


def check_gossip_reach(snapshot: Snapshot) -> list[Finding]:
    """Report that the cluster spans several machines, but that no gossip passes between them.

    If only some members lack the setting, `gossip_faults` names them.
    """
    liveness = judge(snapshot)
    members = [
        member
        for member in snapshot.members.values()
        if member.loopback
        and not member.observes
        and member.membership is MembershipState.SERVING
        and liveness.is_alive(member.id)  # a machine has another id after each boot
        and (member.gossip or member.ephemeral)  # any other node was told not to gossip
    ]
    machines = len({member.loopback for member in members})
    networks = {member.network for member in members if member.gossip}
    if machines < 2 or BETWEEN_MACHINES in networks or not snapshot.verified:
        return []
    text = (
        f"the members run on {machines} machines or containers, and do not gossip between them, so"
        " only the store tells them who is alive"
    )
    hint = (
        "if you want gossip, give all nodes gossip_between_machines = true, and open its port; see:"
        " peerupgrade guide store"
    )
    # Ephemeral nodes are meant to run without gossip.
    return [Finding("warning" if networks else "ok", "gossip", text, hint)]
