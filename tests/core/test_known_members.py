"""What a node remembers of its peers when the store loses writes (R71)."""

import pytest

from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.peers.known_members import KnownMembers
from tests.core.builders import V, member, record, snapshot

NOW_MS = 1_000_000


def trusted(*members, **changes):
    return snapshot(record(**changes), *members, now_ms=NOW_MS)


def after_failover(*members):
    return trusted(*members, identity="the previous server")


def having_read(*snapshots):
    known = KnownMembers("self")
    for before, read in zip((None, *snapshots), snapshots, strict=False):
        known.put_all(read, before)
    return known


def test_neither_the_node_itself_nor_an_observer_is_a_peer():
    known = having_read(trusted(member("self"), member("a"), member("job", observes=True)))
    assert set(known.members) == {"a"}
    assert known.observers == {"job"}
    known.remove("job")
    assert not known.observers


def test_a_member_that_a_failover_brings_back_is_down_until_it_checks_in():
    known = having_read(trusted(member("a")), after_failover(member("a"), member("left")))
    assert set(known.down_ms) == {"left"}
    known.put_check_ins({"left": NOW_MS}, NOW_MS + 5)
    assert set(known.down_ms) == {"left"}
    known.put_check_ins({"left": NOW_MS + 1}, NOW_MS + 5)
    assert not known.down_ms


def test_a_check_in_revives_a_member_although_the_clock_has_jumped_back():
    known = having_read(trusted(), after_failover(member("a")))
    known.put_check_ins({"a": 100}, 200)
    known.put_check_ins({"a": 300}, 400)
    assert not known.down_ms


def test_a_new_entry_revives_a_member():
    returned = trusted(member("a", changed_at_ms=NOW_MS + 1))
    assert not having_read(trusted(), after_failover(member("a")), returned).down_ms


@pytest.mark.parametrize(("read", "installed"), [(after_failover, "2.0"), (trusted, "1.0")])
def test_only_a_trusted_store_can_replace_an_entry_by_an_older_one(read, installed):
    known = having_read(
        trusted(member("a", "2.0", changed_at_ms=2)), read(member("a", changed_at_ms=1))
    )
    assert known.members["a"].installed == V(installed)


@pytest.mark.parametrize(
    "lacking", [after_failover(), snapshot(None), trusted(generation="h"), trusted(verification=9)]
)
def test_a_member_that_the_store_has_lost_is_kept_until_it_returns_and_leaves(lacking):
    whole = trusted(member("a"))
    assert set(having_read(whole, lacking, trusted(), trusted()).members) == {"a"}
    assert not having_read(whole, lacking, whole, trusted()).members


def test_a_lost_member_that_was_down_is_not_kept():
    known = having_read(trusted(), after_failover(member("a")), snapshot(None))
    assert not known.members
    assert not known.down_ms


@pytest.mark.parametrize(
    ("ephemeral", "acting", "operating"),
    [(True, "1.0", V("1.0")), (True, "2.0", None), (False, "1.0", None)],
)
def test_on_standby_only_a_container_with_a_current_release_serves(ephemeral, acting, operating):
    both = {"ephemeral": ephemeral, "operating": V("1.0")}
    waiting = member("a", membership=MembershipState.STANDBY, **both)
    known = having_read(trusted(member("a", **both)), trusted(waiting, acting=acting))
    assert known.members["a"].operating == operating
