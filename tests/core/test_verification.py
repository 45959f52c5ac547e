"""What the master waits for before it trusts a new or restarted store (R16, R74)."""

import pytest

from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import JOINS_MS, all_blockers, verify_blockers
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import PROBATION
from tests.support.values import replace

QUARANTINE_MS = 5000
ATTACHED = member("a", verification=QUARANTINE_MS)
REFUSED = replace(
    ATTACHED,
    id="newer",
    membership=MembershipState.STANDBY,
    changed_at_ms=QUARANTINE_MS + JOINS_MS + 1,
)


def restarted(*members, **changes):
    the_record = replace(record(identity=""), **changes)
    return snapshot(the_record, *members, quarantine_until_ms=QUARANTINE_MS, unverified_since_ms=7)


def decide(state, now_ms=QUARANTINE_MS):
    return next_decision(state, now_ms, MasterKnowledge())


def test_the_store_is_trusted_only_after_its_quarantine():
    assert decide(restarted(ATTACHED), QUARANTINE_MS - 1) is None
    assert decide(restarted(ATTACHED)).kind is DecisionKind.VERIFIED
    assert (
        verify_blockers(snapshot(record(), member("b"), quarantine_until_ms=QUARANTINE_MS), 1) == []
    )


def test_a_silent_member_is_awaited_until_its_lease_ends():
    state = restarted(member("b", lease_ms=1, lease_until_ms=9000))
    assert decide(state, 8999) is None
    assert decide(state, 9000).kind is DecisionKind.VERIFIED


@pytest.mark.parametrize(("identity", "since_ms"), [("", 7), ("the former server", 6000)])
def test_a_member_is_late_only_from_when_the_restart_was_noticed(identity, since_ms):
    (blocker,) = verify_blockers(restarted(member("b"), identity=identity), 6000)
    assert (blocker.subject, blocker.since_ms) == ("b", since_ms)


@pytest.mark.parametrize(
    ("other", "is_named"),
    [
        (REFUSED, True),
        (replace(REFUSED, changed_at_ms=QUARANTINE_MS + JOINS_MS), False),
        (replace(REFUSED, verification=0), False),
        (replace(REFUSED, membership=MembershipState.SERVING), False),
        (replace(REFUSED, lease_ms=1), False),
    ],
)
def test_the_blocker_names_the_nodes_that_cannot_serve_meanwhile(other, is_named):
    (blocker,) = verify_blockers(restarted(member("b"), other), 9000)
    assert ("newer" in blocker.evidence) is is_named


@pytest.mark.parametrize(("probation", "withdrawn_revision"), [(PROBATION, 11), (None, 0)])
def test_a_probation_does_not_outlast_lost_writes(probation, withdrawn_revision):
    verified = decide(restarted(ATTACHED, floor=V("2.0"), probation=probation)).record
    assert (verified.probation, verified.withdrawn_revision) == (None, withdrawn_revision)


def test_nothing_is_decided_without_a_record():
    assert decide(snapshot(None, ATTACHED)) is None
    assert verify_blockers(snapshot(None, ATTACHED), 1) == []
    assert len(all_blockers(snapshot(None, ATTACHED), 1)) == 1


def test_a_new_cluster_forms_only_after_the_quarantine_of_the_empty_store():
    state = snapshot(record(None), ATTACHED, quarantine_until_ms=QUARANTINE_MS)
    assert decide(state, QUARANTINE_MS - 1) is None
    assert decide(state).kind is DecisionKind.FORMED
