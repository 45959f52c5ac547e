"""Rules of the list of peers that the simulator's stories meet only with rare timing (R71)."""

import pytest

from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.messages.effects import Requester
from peerupgrade.core.messages.inputs import StoreReplied, WatchPeers
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.peers.known_members import KnownMembers
from peerupgrade.core.peers.peer_list import PeerList
from tests.core.builders import V, member, record, snapshot
from tests.core.test_health import prober


@pytest.mark.parametrize(
    ("ephemeral", "acting", "operating"),
    [(True, "1.0", V("1.0")), (False, "1.0", None), (True, "2.0", None)],
)
def test_only_a_fitting_container_keeps_operating_while_it_registers_again(
    ephemeral, acting, operating
):
    known, standby = KnownMembers("a"), MembershipState.STANDBY
    known.put(member("b", "1.0", ephemeral=ephemeral, operating=V("1.0")), record("1.0"))
    again = member("b", "1.0", ephemeral=ephemeral, membership=standby, operating=None)
    known.put(again, record(acting))
    assert known.members["b"].operating == operating


def test_a_node_that_has_just_started_does_not_offer_a_peer_that_has_long_been_silent():
    now_ms, witness = 3_600_000, Witness()
    witness.store_failed(0.0)  # as at every start, the node knows nothing about the time before
    members = [
        member(name, check_in_ms=5000, checked_in_at_ms=at_ms)
        for name, at_ms in (("alive", now_ms), ("dead", now_ms - 600_000))
    ]
    peers = PeerList(prober().membership, witness)
    peers.follow(0.0, WatchPeers())
    read = SnapshotRead(snapshot(record(), *members, now_ms=now_ms))
    peers.follow(0.1, StoreReplied(Requester.PEERS, call=0, reply=read, asked_s=0.0))
    assert [peer.name for peer in peers.peers if peer.is_alive] == ["alive"]
