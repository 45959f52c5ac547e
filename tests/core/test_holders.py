"""Holds have owners, and the store enforces their summary as long as any hold lasts (R97)."""

import ast
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

import peerupgrade
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.holders import (
    holds_of,
    is_of_abort,
    with_changed_holds,
    with_holds,
    with_own_hold,
)
from peerupgrade.core.model.holds import Hold, HoldCause, ordered_hold
from peerupgrade.core.model.notes import STARTUP_NOTE, downgrade_note, given_up_note
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.abort_hold import abort_hold, with_due_hold
from peerupgrade.core.raising.acting import MasterKnowledge, next_decision
from peerupgrade.core.raising.hold_orders import change_holds
from peerupgrade.core.raising.startups import is_paused_for_startup
from peerupgrade.core.reasons.cluster_reasons import hold as hold_blocker
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import NOW_MS, brought, rollout, view

OF_MASTER = {
    "abort": abort_hold(V("2.0"), "ann", 1),
    "downgrade": Hold("ann", downgrade_note("2.0", "slow"), 1),
    "aborted downgrade": Hold("ann", given_up_note("the downgrade", "1.0"), 1),
}


def at(held, now_ms):
    return replace(snapshot(held, member("a")), now_ms=now_ms)


def after(*orders, held=None, now_ms=1000):
    held = held or record()
    for order in orders:
        if request := change_holds(at(held, now_ms), order):
            held = replace(held, hold=request.hold, hold_list=request.hold_list)
    return held


def owners(held):
    return [hold.by for hold in holds_of(held)]


@pytest.mark.parametrize(
    ("second", "left"),
    [
        (SetHold("bob@a", "sync"), ["ci@a", "bob@a"]),
        (SetHold("ci@a", "other"), ["ci@a", "ci@a"]),
        (SetHold("ci@a", "sync", 9000), ["ci@a"]),
        (SetHold("ci@b", "sync"), ["ci@a", "ci@b"]),
        (SetHold("ci@b", "other"), ["ci@a", "ci@b"]),
        (SetHold("ci", "sync"), ["ci@a", "ci"]),
        (SetHold("c@a", "sync"), ["ci@a", "c@a"]),
    ],
)
def test_a_hold_replaces_only_one_with_the_same_owner_and_reason(second, left):
    assert owners(after(SetHold("ci@a", "sync"), second)) == left


@pytest.mark.parametrize("caused", OF_MASTER.values(), ids=OF_MASTER)
def test_a_short_hold_leaves_the_hold_that_its_owner_has_caused_and_release_ends_both(caused):
    orders = SetHold("bob", "audit"), SetHold("ann", caused.reason, 5000)
    held = after(*orders, held=with_own_hold(record(), caused))
    assert caused in holds_of(held)
    assert owners(after(ReleaseHold("ann"), held=held)) == ["bob"]


def test_the_master_ends_only_the_hold_that_has_expired_and_its_owner_then_ends_nothing():
    held = after(SetHold("ann", "audit"), SetHold("backup", "dump", 5000))
    held = next_decision(at(held, 5000), 5000, MasterKnowledge()).record
    assert owners(held) == ["ann"]
    assert change_holds(at(held, 9000), ReleaseHold("backup")) is None


def test_a_release_can_be_repeated():
    held = after(SetHold("ann", "audit"), ReleaseHold("ann"))
    assert change_holds(at(held, 2000), ReleaseHold("ann")) is None


def test_a_caller_without_a_hold_ends_none_and_anothers_ends_only_by_its_owners_name():
    held = after(SetHold("ann", "audit"), SetHold("bob", "sale"))
    assert change_holds(at(held, 2000), ReleaseHold("eve")) is None
    assert change_holds(at(held, 2000), ReleaseHold("ann", owner="bbo")) is None
    assert owners(after(ReleaseHold("ann", owner="bob"), held=held)) == ["ann"]


def test_the_advice_names_the_owner_because_anybody_may_follow_it():
    (held,) = holds_of(after(SetHold("ann b", "audit")))
    assert hold_blocker(held).remedy == "peerupgrade release --owner 'ann b'"


@pytest.mark.parametrize("caused", OF_MASTER.values(), ids=OF_MASTER)
def test_an_operators_hold_outlasts_one_of_the_master_whatever_its_reason_says(caused):
    held = with_own_hold(after(SetHold("bob", caused.reason)), caused)
    own, _ = holds_of(held)
    assert (own.by, own.cause, own.downgraded_from) == ("bob", HoldCause.ORDER, None)


def test_a_hold_without_a_cause_is_read_by_the_wording_of_the_previous_release():
    causes = [replace(hold, stated_cause=None).cause for hold in OF_MASTER.values()]
    assert causes == [HoldCause.ABORT, HoldCause.DOWNGRADE, HoldCause.ABORTED_DOWNGRADE]
    assert OF_MASTER["downgrade"].downgraded_from == "2.0"
    assert Hold("ann", "audit", 1).cause is HoldCause.ORDER
    assert is_paused_for_startup(record(pause=Hold("n1", STARTUP_NOTE, 1)))
    assert not is_paused_for_startup(record(pause=ordered_hold("n1", STARTUP_NOTE, 1)))


def test_what_an_older_node_sets_or_ends_takes_the_place_of_all_holds():
    held = after(SetHold("ann", "audit"), SetHold("bob", "sale", 9000))
    assert owners(replace(held, hold=None)) == []
    assert owners(replace(held, hold=Hold("eve", "trial", 2000))) == ["eve"]
    # Only the summary of bob's hold has ended, and his script then releases.
    expired = replace(after(SetHold("bob", "sale", 9000)), hold=None)
    held = after(SetHold("ann", "audit"), ReleaseHold("bob"), held=expired, now_ms=10_000)
    assert owners(held) == ["ann"]


NAMES = st.sampled_from(["ann", "bob", "ci@a", "ci@b"])
ORDERS = st.one_of(
    st.builds(SetHold, NAMES, st.just("why"), st.sampled_from([0, 2000, 9000])),
    st.builds(ReleaseHold, NAMES),
    st.sampled_from(list(OF_MASTER.values())),
)


@given(st.lists(ORDERS, max_size=8))
def test_the_one_hold_that_the_store_enforces_lasts_as_long_as_any(orders):
    held = record()
    for order in orders:
        is_caused = isinstance(order, Hold)
        held = with_own_hold(held, order) if is_caused else after(order, held=held)
        holds, known = holds_of(held), held.hold
        assert holds == (held.hold_list.holds if held.hold_list else ())
        assert bool(holds) == (known is not None)
        for hold in holds:
            assert not known.until_ms or 0 < hold.until_ms <= known.until_ms
            assert not is_of_abort(known) or len(holds) == 1  # that master ends it by itself


# These have an attribute `hold`, too, but are no cluster record.
OTHER_OWNERS = {"cluster", "cluster_reasons", "plan", "client", "Contract", "self", "parent"}
OTHER_OWNERS |= {"clusters", "_clusters", "request"}
# The store enforces the summary.
MAY_READ = ("core/model/holders.py", "core/messages/requests.py", "adapters/memory_store/")


def readers(source):
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute) and node.attr in ("hold", "hold_list"):
            if ast.unparse(node.value).rpartition(".")[2] not in OTHER_OWNERS:
                yield node.lineno
        elif isinstance(node, ast.Call) and ast.unparse(node.func).endswith("replace"):
            yield from (node.lineno for one in node.keywords if one.arg in ("hold", "hold_list"))


def test_only_one_module_reads_and_writes_the_holds_of_the_record():
    assert list(readers("snapshot.record.hold\nreplace(one, hold=None)\nclient.hold()")) == [1, 2]
    package = Path(peerupgrade.__file__).parent
    found = [
        f"{name}:{line}"
        for path in package.rglob("*.py")
        if not (name := path.relative_to(package).as_posix()).startswith(MAY_READ)
        for line in readers(path.read_text())
    ]
    assert found == [], "ask core/model/holders.py instead"


@pytest.mark.parametrize(
    ("earlier", "left"),
    [(OF_MASTER["downgrade"], ["ann"]), (Hold("ann", "audit", 1), ["ann", "bob"])],
)
def test_a_rejected_release_gets_its_own_hold_unless_a_downgrade_holds_it(earlier, left):
    end = EndedRollout("3.1", V("2.0"), 1, 2, aborted=True, given_up=(V("2.0"),), aborted_by="bob")
    held = with_own_hold(replace(record(), rollout_end=end), earlier)
    due = with_due_hold(snapshot(held, brought("a")), 1000)
    assert (owners(due), due.rollout_end.was_held) == (left, True)


@pytest.mark.parametrize("the_record", [None, record(identity="another server")])
def test_no_hold_is_changed_in_a_store_that_is_not_verified(the_record):
    with pytest.raises(RefusedError, match="not verified"):
        change_holds(snapshot(the_record), SetHold("ann", "backup"))


def test_an_order_drops_the_holds_that_have_expired():
    expired = snapshot(record(hold=Hold("bob", "deploy", 1, 2)))
    request = change_holds(expired, SetHold("ann", "backup"))
    assert [hold.by for hold in request.hold_list.holds] == ["ann"]


@pytest.mark.parametrize(("aborted_by", "owner"), [("bob", "bob"), ("", "ann")])
@pytest.mark.parametrize("kind", [{}, {"downgrade": True, "version": V("1.0")}])
def test_the_hold_after_an_abort_belongs_to_whoever_has_ordered_it(kind, aborted_by, owner):
    aborted = rollout(aborted=True, aborted_by=aborted_by, **kind)
    after_end = rollout_decision(view(brought("a"), rollout=aborted), NOW_MS, ()).record
    assert (owners(after_end), after_end.rollout_end.was_held) == ([owner], not kind)


def test_the_hold_of_an_abort_is_released_only_as_the_last_remedy():
    caused = OF_MASTER["abort"]
    ways = hold_blocker(caused).ways
    assert [way.act for way in ways] == [Act.ROLLBACK, Act.ROLL_OUT, Act.RELEASE]


def test_a_hold_of_the_master_replaces_only_the_earlier_one_of_its_kind():
    held = with_holds(record(), OF_MASTER.values())
    again = abort_hold(V("2.1"), "bob", 2)
    assert holds_of(with_own_hold(held, again)) == (*[*OF_MASTER.values()][1:], again)


def test_a_hold_that_an_older_node_sets_after_the_last_release_counts():
    released = after(SetHold("ann", "audit"), ReleaseHold("ann"))
    assert owners(replace(released, hold=Hold("eve", "trial", 2000))) == ["eve"]


def test_all_holds_move_with_the_clock_and_stay_in_force():
    def move(hold):
        return replace(hold, until_ms=hold.until_ms + 500)

    held = after(SetHold("ann", "audit", 5000), SetHold("bob", "sale", 9000))
    moved = with_changed_holds(held, move)
    assert ([hold.until_ms for hold in holds_of(moved)], moved.hold.until_ms) == (
        [5500, 9500],
        9500,
    )
    assert with_changed_holds(record(), move) == record()
