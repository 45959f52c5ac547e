"""The check of `peerupgrade doctor` that tells when members cannot use their gossip port."""

from __future__ import annotations

from peerupgrade.api.structs.status import Finding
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
