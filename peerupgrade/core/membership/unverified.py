"""Decides whether a node may join a store that is not verified (R74).

Theory of operation: a store that may have lost writes waits for every member without a lease (R16),
because that member may be the only one to know of a raise. If the member is dead, the wait lasts
until an operator steps in. The next raise can wait that long, but programs must not. So once the
running members have had time to report, a node joins if its release is safe no matter what the
store has lost. That is so in three cases:

1. The node would serve even without the store; see `serving`. An answer from the store does not
   make that any less safe.
2. A member has served with the same release since the store's restart. That member has
   acknowledged every raise, lost or not, and no version has risen since. The joining node may also
   have a newer release, if it supports all versions that the member supports. The store keeps a
   list of such releases, because the member may have installed another one by now.
3. A member that served with the release has just stopped. If it stopped after the store's restart,
   no version has risen since. If it stopped shortly before, it counts only if no missing member
   has a newer release. A raise could then only have followed an upgrade in place, and such a raise
   waits five minutes for a stopped node (R70).

The store still checks the release against the record that the living members have restored.
"""

from __future__ import annotations

from peerupgrade.core.data.readers import reason_to_refuse
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.model.member import Member, MembershipState, ServedRelease, StoppedNode
from peerupgrade.core.model.snapshot import Snapshot

# The time after the quarantine in which a master verifies the store if it can, and in which nodes
# read the record that another node has restored.
_GRACE_S = 1.0
_DOWN_S_MAX = 6.0  # the default quarantine plus `_GRACE_S`


def patience_s(quarantine_left_s: float, *, serves_without_store: bool) -> float:
    """Return how long a node waits for the store's verification before it tries to join anyway."""
    wait_s = max(0.0, quarantine_left_s) + _GRACE_S
    # A program that would serve without the store must not stay down for a long quarantine.
    return min(wait_s, _DOWN_S_MAX) if serves_without_store else wait_s  # mutant: R74 long


def is_release_in_use(snapshot: Snapshot, config: NodeConfig) -> bool:
    """True if a member that serves, or has served lately, shows that a release is safe."""
    # A release that cannot read the stored documents is unsafe, whoever else has it (R88).
    # mutant: R88 unverified
    if reason_to_refuse(snapshot, config.id, config.installed, config.collections):
        return False
    verification, missing = snapshot.quarantine_until_ms, []
    # The serving members are added to the store's list, because that list has a limit.
    in_use: list[Member | ServedRelease] = [
        release for release in snapshot.served if release.verification == verification
    ]
    for member in snapshot.members.values():
        if member.membership is not MembershipState.SERVING:
            continue
        # A member that has not attached may be dead, and its entry may be outdated.
        if member.verification != verification:  # mutant: R74 dead
            missing.append(member)
        else:
            in_use.append(member)
    for release in in_use:
        # An older release may be below a lost raise. One that has dropped old versions may be above
        # a lost downgrade.
        # mutant: R74 older, R74 lowest, R74 living
        if release.installed <= config.installed and config.lowest <= release.lowest:
            return True
    stopped = (node for node in snapshot.stopped if node.installed <= config.installed)
    # Without the stopped nodes, the last living node could not be restarted.
    # mutant: R74 stop
    return any(_cannot_have_missed_raise(node, snapshot, missing) for node in stopped)


def _cannot_have_missed_raise(node: StoppedNode, snapshot: Snapshot, missing: list[Member]) -> bool:
    """True if no missing member can know of a raise above the release of a stopped node."""
    # Otherwise a node that was refused could get in simply by being restarted.
    if not node.was_serving:  # mutant: R74 standby
        return False
    if node.at_ms >= snapshot.unverified_since_ms:  # no version has risen since then
        return True
    # A raise waits only for nodes that are expected back, and only for a limited time (R70).
    # mutant: R74 recent, R74 awaited
    is_recent = node.is_expected_back and snapshot.unverified_since_ms < node.expected_until_ms
    # A missing member with a newer release may have replaced the node, so no raise waited for it.
    # mutant: R74 canary
    return is_recent and all(member.installed <= node.installed for member in missing)
