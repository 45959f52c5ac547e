"""Copies a node's core, so that the explorer can try another order of events on it.

`deepcopy` would be far too slow. Only the parts that change in place are copied, and then connected
to each other again. The explored nodes do not gossip.
"""

from copy import copy
from typing import TypeVar

from peerupgrade.core.membership.session import Session
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.node import NodeCore

_T = TypeVar("_T")


def clone_core(core: NodeCore, rng: Rng) -> NodeCore:
    """Return a copy that changes independently, and draws from `rng`."""
    node = _copy(
        core, "timers mastership converter prober node_upgrade preparation judgement _evaluated"
    )
    node.membership = own = _copy(core.membership, "lease switch disk registration calls")
    node.master = _copy(
        core.master, "hooks conversion moving witness attendance quarantine known pauses"
    )
    node.jobs = _copy(core.jobs, "account holding offers")
    node.session, node.witness = Session(own), node.master.witness
    node.rng = node.mastership.rng = own.rng = own.disk.rng = rng
    own.timers = own.lease.timers = own.disk.timers = node.timers
    node.master.timers = node.mastership.timers = node.converter.timers = node.timers
    node.prober.timers = node.judgement.timers = node.timers
    for part in (node.node_upgrade, node.prober, node.preparation, node.judgement):
        part.membership = own
    node.node_upgrade.prober = node.judgement.prober = node.prober
    node.node_upgrade.preparation = node.preparation
    return node


def _copy(whole: _T, parts: str) -> _T:
    """Copy an object together with the attributes that `parts` names."""
    whole = copy(whole)
    for name in parts.split():
        setattr(whole, name, copy(getattr(whole, name)))
    return whole
