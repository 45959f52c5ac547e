"""Exclusion of members whose lease has ended."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.explain.lease_evidence import with_lease_evidence
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.mastership.lease_exclusion import exclusion_times_ms, next_exclusion
from peerupgrade.core.messages.effects import SetTimer
from peerupgrade.core.messages.replies import Done, Fenced, Refused, SnapshotRead, Unverified, View
from peerupgrade.core.messages.requests import Exclude, ReadSnapshot
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.raising.blockers import all_blockers
from tests.core.builders import V, member, record, snapshot
from tests.core.test_master import began, requested
from tests.support.values import replace

NOW_MS = 1_000_000
LONG_AGO_MS = 0


def leased(name="b", *, until_ms=NOW_MS - 1, lease_ms=30_000, **changes):
    """A member without check-ins, so that only its lease sets the master's timer."""
    return member(name, check_in_ms=0, lease_ms=lease_ms, lease_until_ms=until_ms, **changes)


def view(*members, **changes):
    return snapshot(
        record(master="a"), member("a", check_in_ms=0), *members, now_ms=NOW_MS, **changes
    )


def test_a_member_is_excluded_once_its_lease_has_ended():
    found = next_exclusion(view(leased()), NOW_MS, LONG_AGO_MS)
    reason = "its lease ended 0.0 s ago"
    assert found == Exclude("b", "a", reason, False, 1, lease_until_ms=NOW_MS - 1)
    assert next_exclusion(view(leased(until_ms=NOW_MS + 1)), NOW_MS, LONG_AGO_MS) is None


def test_a_member_without_a_lease_is_never_excluded():
    assert next_exclusion(view(leased(lease_ms=0)), NOW_MS, LONG_AGO_MS) is None


def test_after_an_outage_every_member_has_a_whole_lease_to_return():
    began_ms = NOW_MS - 29_999
    assert next_exclusion(view(leased()), NOW_MS, began_ms) is None
    assert exclusion_times_ms(view(leased()), began_ms) == [NOW_MS + 1]
    assert next_exclusion(view(leased()), NOW_MS + 1, began_ms) is not None


def test_a_member_that_is_away_is_not_excluded():
    assert (
        next_exclusion(view(leased(membership=MembershipState.AWAY)), NOW_MS, LONG_AGO_MS) is None
    )


def test_the_master_does_not_exclude_itself():
    assert next_exclusion(view(leased("a")), NOW_MS, LONG_AGO_MS) is None


def test_no_exclusion_while_the_store_is_unverified():
    doubted = view(leased(), quarantine_until_ms=1)
    doubted = replace(doubted, record=replace(doubted.record, identity="another"))
    assert next_exclusion(doubted, NOW_MS, LONG_AGO_MS) is None
    assert exclusion_times_ms(doubted, LONG_AGO_MS) == []


def timer(effects):
    (found,) = [effect for effect in effects if isinstance(effect, SetTimer)]
    return found.at_s


def test_a_refused_exclusion_shows_that_the_lease_was_renewed():
    master, effects = began(view(leased(until_ms=NOW_MS + 40_000)))
    assert round(timer(effects)) == 40
    (asked,) = master.decide(40.1)
    assert isinstance(asked.request, Exclude)
    renewed = leased(until_ms=NOW_MS + 70_000)
    effects = master.replied(40.1, asked.call, Refused("lease_runs", View(None, ""), other=renewed))
    assert requested(effects) == []
    assert round(timer(effects)) == 70


def test_the_master_reads_the_store_after_an_exclusion():
    master, _ = began(view(leased(until_ms=NOW_MS + 40_000)))
    (asked,) = master.decide(40.1)
    assert requested(master.replied(40.1, asked.call, Done(View(None, "")))) == [ReadSnapshot()]


def test_a_new_mastership_restarts_the_exclusion_timers():
    master, _ = began(view(leased()))
    master.end()
    master.begin(100.0, 5, "token", True)
    (read,) = master.members_subscribed(100.0)
    later = replace(view(leased()), now_ms=NOW_MS + 100_000)
    assert requested(master.replied(100.0, read.call, SnapshotRead(later))) == []


def test_a_jump_of_the_stores_clock_restarts_the_exclusion_timers():
    master, _ = began(view(leased(until_ms=NOW_MS + 40_000)))
    (read,) = master.read_again(1.0)
    jumped = replace(view(leased(until_ms=NOW_MS + 40_000)), now_ms=NOW_MS + 3_600_000)
    effects = master.replied(1.0, read.call, SnapshotRead(jumped))
    assert requested(effects) == []
    assert round(timer(effects)) == 31


def asked_of_the_store(*, token="m", until_ms=NOW_MS - 1, identity="server"):
    state = StoreState(record=record(), master_token="m", unverified_identity=identity)
    state.members["b"] = leased()
    asked = Exclude("b", "a", "silent", False, 1, token, 3, until_ms)
    reply, _ = execute(state, asked, NOW_MS, identity)
    assert ("b" not in state.members) == isinstance(reply, Done) == ("b" in state.excluded)
    return reply.rule if isinstance(reply, Refused) else type(reply)


def test_the_store_excludes_only_for_the_newest_mastership_and_the_same_lease():
    assert asked_of_the_store() is Done
    assert asked_of_the_store(token="an older one") is Fenced  # R1
    assert asked_of_the_store(until_ms=NOW_MS - 2) == "lease_runs"  # R2: renewed, and over again


def test_an_unverified_store_excludes_no_member_for_a_master():
    """R16: the quarantine is over, and that is all."""
    assert asked_of_the_store(identity="another") is Unverified


def test_blockers_show_that_a_lease_is_not_renewed():
    silent = leased(until_ms=NOW_MS + 10_000)
    looked = view(silent, member("c", "2.0"))
    (blocker,) = [
        one
        for one in with_lease_evidence(all_blockers(looked, NOW_MS), looked, NOW_MS)
        if one.subject == "b"
    ]
    assert "has stopped renewing its lease, which ends in 10 s" in blocker.evidence
    assert "the master excludes it" in blocker.remedy
    renewing = view(leased(until_ms=NOW_MS + 25_000), member("c", "2.0"))
    assert with_lease_evidence(all_blockers(renewing, NOW_MS), renewing, NOW_MS) == all_blockers(
        renewing, NOW_MS
    )


IN_ITS_TURN = Rollout("3.9", V("2.0"), "ann", "", 1, turns=(Turn("3.10", "b", V("2.0"), 2),))


def told_of(work, **changes):
    """What `why` says of a member in its turn."""
    away = leased(membership=MembershipState.AWAY, turn_progress=work, **changes)
    looked = snapshot(
        record(master="a", rollout=IN_ITS_TURN), member("a"), away, member("c"), now_ms=NOW_MS
    )
    found = with_lease_evidence(find_blockers(looked, NOW_MS), looked, NOW_MS)
    (blocker,) = [one for one in found if one.subject == "b"]
    return blocker


@pytest.mark.parametrize(
    ("state", "code"),
    [
        (TurnState.RUNNING, "step_runs"),
        (TurnState.WAITING, "step_manual"),
        (TurnState.FAILED, "step_failed"),
        (TurnState.UNKNOWN, "step_unknown"),
    ],
)
def test_blockers_show_that_a_lease_has_ended_during_an_upgrade(state, code):
    work = TurnProgress("3.10", V("2.0"), V("1.0"), TurnStep.INSTALL, state)
    blocker = told_of(work, until_ms=NOW_MS - 12_000)
    assert blocker.code == code
    assert "its lease ended 12 s ago, and it is not excluded" in blocker.evidence
    assert "start b again" in blocker.remedy
    assert "peerupgrade exclude b --confirm-stopped --reason gone" in blocker.remedy
    assert "lease" not in told_of(work, until_ms=NOW_MS + 1).evidence
    assert "lease" not in told_of(work, lease_ms=0).evidence
