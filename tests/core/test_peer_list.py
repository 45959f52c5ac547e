"""The first list of peers, which the simulator's stories get wrong only with rare timing (R71)."""

from peerupgrade.core.liveness.witness import Witness
from peerupgrade.core.messages.effects import Requester
from peerupgrade.core.messages.inputs import StoreReplied, WatchPeers
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.peers.peer_list import PeerList
from tests.core.builders import member, record, snapshot
from tests.core.test_health import prober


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
