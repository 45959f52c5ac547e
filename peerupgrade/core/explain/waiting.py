"""What a node tells its log when it has not been able to operate for a while.

The text comes from what the node knows already. If it read the members from the store, thousands of
nodes that start together would each read thousands of members.
"""

from __future__ import annotations

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.explain.node_status import local_blockers, node_status
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.node import NodeCore
from peerupgrade.core.reasons.node_reasons import no_master

_ELECTION_S = 60.0  # a lock server that has just started does not vote at once


def waiting_text(node: NodeCore, now: float, cluster: str) -> str:
    """Explain why a node does not operate yet, and what an operator can do about it.

    `now` is the time on the node's clock. The text is empty during short waits that end by
    themselves, such as before the store's first reply.
    """
    status, view = node_status(node, now), node.membership.view
    if status.store_failure:
        return (
            "Waiting for the store. If it does not answer, start it, or check the setting `store`"
            " and the network; the node then continues by itself."
            f" The last error: {status.store_failure}"
        )
    if view is None:
        return ""
    if not view.verified:
        return (
            "Waiting until the store can be trusted, because it is new or has restarted. That takes"
            " a few seconds (quarantine_s). If an earlier member is down, this node joins only with"
            " a release that is in use. Otherwise start that member, or exclude it if it is gone."
        )
    lacks_quorum = status.quorum_lost_s > _ELECTION_S
    if view.record is not None and view.record.acting is None and not lacks_quorum:
        return _forming_text(node, view.record, cluster)
    if status.rule == Rule.FORMING and not lacks_quorum and status.switching is None:
        return ""  # the cluster has just formed, and the node is being admitted
    # A node that has just started has not heard of a master yet, which is no cause of its own.
    blockers = [
        blocker
        for blocker in local_blockers(status, 0, store_answers=True)
        if blocker.code is not no_master.code or lacks_quorum
    ]
    if blockers:
        return f"Waiting, because {blockers[0].evidence}. To do: {blockers[0].remedy}"
    if status.state is NodeState.STARTING and status.switching is not None:
        return (
            f"Waiting for the program's on_acting callbacks for {status.switching}. If this lasts,"
            " check whether one of them hangs."
        )
    return "Waiting for the store to admit this node, which it requests again by itself."


def _forming_text(node: NodeCore, record: ClusterRecord, cluster: str) -> str:
    expected, known = record.bootstrap_expect, node.master.snapshot  # only the master has one
    missing = expected - len(known.members) if known is not None else None
    if expected == 1 or (missing is not None and missing <= 0):
        return (
            f"Waiting for the new cluster {cluster!r} to choose its first version. That takes a few"
            " seconds (quarantine_s), because an empty store may have lost an earlier cluster."
        )
    if missing is None:
        return (
            f"Waiting for the new cluster {cluster!r}, which chooses a version a few seconds after"
            f" {expected} nodes have joined (bootstrap_expect = {expected}). Start those that are"
            " missing."
        )
    return (
        f"Waiting for {counted(missing, 'more node')} before the new cluster {cluster!r} chooses a"
        f" version (bootstrap_expect = {expected}). Start {'it' if missing == 1 else 'them'} with"
        " the same cluster and store."
    )
