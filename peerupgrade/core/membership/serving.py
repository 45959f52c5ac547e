"""What the program of a node may do while the node itself does not operate.

Theory of operation: a node operates only while the store confirms it (R6, R20), and all rules about
operating nodes rely on that. An application should outlive its store, though. So in two cases the
program serves *unconfirmed*: at the version that it had last, and without writing shared data.

    a restarted member   It has no lease and has not left, so it has blocked every raise since.
    an ephemeral node    Whenever it is not confirmed, unless it knows that its release does not fit
                         (R53). If it has never learned a version, its gates have no answer.

The second case trades a guarantee for availability. An ephemeral node, one in a container, that
cannot reach a working store is forgotten after its lease, so the acting version can rise while it
still serves (R6, R19). If its release is older, that takes at least the bake time, for which all
members must run a release before it is activated (R50). If it is not, `closed_gates` limits for how
long the node keeps a gate closed.
"""

from __future__ import annotations

from peerupgrade.core.membership.knowledge import Membership, NodeState
from peerupgrade.core.membership.switching import incompatibility
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Behaviour, Version

# The behaviour of an operation that began before its node knew the acting version. Its key is
# below that of every real version.
UNKNOWN = Behaviour(Version("0", "unknown"))

_UNCONFIRMED_STATES = (NodeState.STARTING, NodeState.STANDBY, NodeState.SUSPENDED)
# These rules are about the state of the store, and say nothing against the node's release.
_HARMLESS_RULES = ("", Rule.FORMING, Rule.OTHER_GENERATION, Rule.LEFT_BEHIND)


def serving_behaviour(membership: Membership, now: float) -> Behaviour | None:
    """Return the versions that a request starting now must follow; None if none may start.

    None means that the node is out of service, or must not serve without the store's confirmation.
    """
    if membership.operating is not None and not membership.lease.has_lapsed(now):
        return Behaviour(membership.operating, membership.provisional)
    if membership.is_unconfirmed or _may_serve_as_ephemeral(membership):
        return last_behaviour(membership) or UNKNOWN
    return None


def last_behaviour(membership: Membership) -> Behaviour | None:
    """Return the versions by which gates answer while the node is not serving as a member.

    The result is what the program was last told, or None if it was never told a version. It is
    lowered only if the node has since learned of a downgrade, or has learned that the next
    version's provisional behaviour was taken back.
    """
    last, record = membership.switch.last, membership.newest_record
    if last is None or record is None or record.acting is None:
        return last
    if last.version is record.acting and last.provisional is None:  # as after almost every input
        return last
    is_withdrawn = record.probation is None and record.acting != last.provisional
    return Behaviour(min(last.version, record.acting), None if is_withdrawn else last.provisional)


def is_returning(membership: Membership, now: float) -> bool:
    """True while a node expects to be admitted again in a moment, as after a process pause.

    An operation should wait for that, instead of failing or using an outdated version.
    """
    if membership.state not in _UNCONFIRMED_STATES or is_barred_from_serving(membership):
        return False
    lacks_store = membership.store_failed_s is not None or membership.is_unconfirmed
    is_wait_pointless = membership.config.ephemeral and lacks_store
    return not is_wait_pointless and now < membership.lease.returns_until_s


def is_barred_from_serving(membership: Membership) -> bool:
    """True if the store keeps this node from serving because of a problem with the node itself.

    An example is a release that does not fit the cluster. The result is false if the node only has
    to wait, for example for a new cluster to form.
    """
    return membership.rule not in _HARMLESS_RULES


def needs_only_store(membership: Membership) -> bool:
    """True if the node serves, or is only waiting for a store that is down or has just returned."""
    wants_to_serve = membership.state in (*_UNCONFIRMED_STATES, NodeState.OPERATING)
    if membership.store_failure:
        return True
    return wants_to_serve and not is_barred_from_serving(membership)


def _may_serve_as_ephemeral(membership: Membership) -> bool:
    """True if the node is ephemeral, and knows of no reason why it must not serve (R53)."""
    if not membership.config.ephemeral:
        return False
    if membership.state not in (*_UNCONFIRMED_STATES, NodeState.OPERATING):
        return False
    stored = membership.view.record if membership.view is not None else None
    known = [
        candidate
        for candidate in (stored, membership.record, membership.peer_record)
        if candidate and candidate.acting
    ]
    # Only the first record counts. They are listed in the order in which they are trusted.
    is_unfit = any(incompatibility(membership.config, record) for record in known[:1])
    # Availability has a limit: a release that is known not to fit would misread the others.
    return not is_barred_from_serving(membership) and not is_unfit  # mutant: R53
