"""Packets for tests: examples, and a hypothesis strategy."""

from hypothesis import strategies as st

from peerupgrade.adapters.wire.keyring import Key, Keyring
from peerupgrade.core.messages.packets import (
    Ack,
    Condition,
    Digest,
    Heartbeat,
    Ping,
    PingRequest,
    Table,
    Update,
)
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import (
    ClusterRecord,
    CompletedUpgrade,
    Downgrade,
    UpgradeInProgress,
)
from peerupgrade.core.model.rollout import EndedRollout, Rollout, Turn
from peerupgrade.core.model.rollout_options import Strategy
from tests.core.builders import V

KEY = Key(bytes(range(32)))
OTHER_KEY = Key(bytes(range(1, 33)))
KEYRING = Keyring([KEY])

DIGEST = Digest("c0ffee", 12, 3, 2**64 - 1)
QUIET = Heartbeat("a", 1, 2, "1.0", "0", "127.0.0.1:7946")
LOUD = Heartbeat(
    "node-b",
    70_000,
    2**40,
    "2.0rc1",
    "1.10",
    "[::1]:7946",
    Condition.FAILED,
    "1.10",
    MembershipState.AWAY,
    "a",
    "zone-1",
    {"rack": "r7", "größe": "xl"},
)
RECORD = ClusterRecord(
    "c0ffee",
    12,
    3,
    "a",
    acting=V("1.10"),
    floor=V("2.0"),
    hold=Hold("ann", "month-end closing", 1),
    bootstrap_expect=3,
)
PING = Ping("a", DIGEST, 7, "b", "127.0.0.1:1", (QUIET, LOUD))
PING_FOR = PingRequest("a", DIGEST, 7, "b", "127.0.0.1:2", "127.0.0.1:1", (QUIET,))
ACK = Ack("b", DIGEST, 7, "b")
SPREAD = Update("a", DIGEST, (LOUD,), RECORD, "node-z")
TABLE = Table("a", DIGEST, (QUIET, LOUD), None, "127.0.0.1:1")
PACKETS = [PING, PING_FOR, ACK, SPREAD, TABLE]


def heartbeats_of(packet):
    return packet.heartbeats if isinstance(packet, Table) else packet.news


def many(count, **changes):
    """Return a number of heartbeats."""
    return tuple(
        Heartbeat(f"node-{n}", 1, n, "1.0", "0", f"127.0.0.1:{n % 65536}", **changes)
        for n in range(count)
    )


counts = st.integers(0, 2**53)
texts = st.text(max_size=20)
version_texts = st.sampled_from(["1.0", "1.0.0", "1.10", "2.0rc1", "3!1.2.post4.dev5+l.6"])
versions = version_texts.map(V)
digests = st.builds(Digest, texts, counts, counts, st.integers(0, 2**64 - 1))
heartbeats = st.builds(
    Heartbeat,
    texts,
    counts,
    counts,
    version_texts,
    version_texts,
    texts,
    st.sampled_from(Condition),
    st.just("") | version_texts,
    st.sampled_from(MembershipState),
    texts,
    texts,
    st.dictionaries(texts, texts, max_size=3),
)
holds = st.builds(Hold, texts, texts, counts, counts)
records = st.builds(
    ClusterRecord,
    texts,
    counts,
    counts,
    texts,
    *[st.none() | versions] * 5,
    *[counts] * 5,
    hold=st.none() | holds,
    pause=st.none() | holds,
    upgrade=st.none() | st.builds(UpgradeInProgress, texts, counts),
    completion=st.none() | st.builds(CompletedUpgrade, texts, texts, counts, counts),
    rollout=st.none()
    | st.builds(
        Rollout,
        texts,
        versions,
        texts,
        texts,
        counts,
        st.builds(
            Strategy,
            *[st.integers(0, 1000)] * 4,
            st.booleans(),
            windows=st.lists(texts, max_size=2).map(tuple),
        ),
        turns=st.lists(
            st.builds(Turn, texts, texts, versions, counts, counts, st.booleans()), max_size=2
        ).map(tuple),
        pause=st.none() | holds,
    ),
    downgrade=st.none()
    | st.builds(
        Downgrade,
        versions,
        texts,
        texts,
        counts,
        st.lists(texts, max_size=2).map(tuple),
        st.booleans(),
    ),
    downgrades=counts,
    downgraded_from=st.none() | versions,
    announced_steps=st.lists(st.tuples(texts, versions), max_size=2).map(tuple),
    rollout_end=st.none() | st.builds(EndedRollout, texts, versions, counts, counts, st.booleans()),
    bootstrap_expect=counts,
    created_at_ms=counts,
    identity=texts,
    verification=counts,
)
news = st.lists(heartbeats, max_size=4).map(tuple)
maybe_records = st.none() | records
packets = st.one_of(
    st.builds(Ping, texts, digests, counts, texts, texts, news),
    st.builds(PingRequest, texts, digests, counts, texts, texts, texts, news),
    st.builds(Ack, texts, digests, counts, texts, news),
    st.builds(Update, texts, digests, news, maybe_records, texts),
    st.builds(Table, texts, digests, news, maybe_records, texts),
)
