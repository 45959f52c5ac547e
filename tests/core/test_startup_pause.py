"""What the master does for an application that may wait for the upgrade in its startup (R68)."""

import pytest

from peerupgrade.core.model.holds import Hold, HoldCause
from peerupgrade.core.model.member import MembershipState, ProcessReport, StartupNeed
from peerupgrade.core.model.record import Downgrade, UpgradeInProgress
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.downgrade import lower_acting, obstacles
from peerupgrade.core.raising.startups import has_startup_succeeded
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import before, begun, having, hook, migrating, named
from tests.core.rollouts import HEALTHY
from tests.support.values import replace

RAISING = record(floor=V("2.0"), floor_at_ms=5, upgrade=UpgradeInProgress("1.0", 1))
PAUSE = Hold("a", "its application has not finished its startup", 50, 0, None, HoldCause.STARTUP)
OF_OPERATOR = Hold("a", "peak", 1)
STARTED = member("a", "2.0", health=HEALTHY)


def needing(need, name="a", **changes):
    return member(name, "2.0", process=ProcessReport(startup_need=need), **changes)


def decide(the_record, *members):
    return next_decision(snapshot(the_record, *members), 50, MasterKnowledge())


@pytest.mark.parametrize(("earlier", "pause"), [(None, PAUSE), (OF_OPERATOR, OF_OPERATOR)])
def test_a_raise_for_a_startup_pauses_the_migrations(earlier, pause):
    raised = decide(replace(RAISING, pause=earlier), needing(StartupNeed.RAISE))
    assert (raised.kind, raised.record.pause) == (DecisionKind.RAISED, pause)


def test_a_startup_that_needed_only_the_hooks_holds_the_raise_once_they_have_run():
    starting = needing(StartupNeed.HOOKS, steps=named(before()))
    assert raise_blockers(snapshot(record(), starting), 50) == []
    assert raise_blockers(snapshot(RAISING, starting), 50) == []
    steps = begun(before(finished=True, saved_at_ms=40))
    (blocker,) = raise_blockers(
        snapshot(replace(RAISING, prepared=V("2.0")), starting, steps=steps), 50
    )
    assert (blocker.code, blocker.subject, blocker.since_ms) == ("still_starting", "a", 40)


@pytest.mark.parametrize(
    ("members", "has_succeeded"),
    [
        ([STARTED], True),
        ([replace(STARTED, id="successor", joined_at_ms=51)], True),
        ([replace(STARTED, id="other", joined_at_ms=50)], False),
        ([replace(STARTED, health=None)], False),
        ([replace(STARTED, membership=MembershipState.STANDBY)], False),
        ([STARTED, needing(StartupNeed.RAISE, "b")], False),
        ([STARTED, member("b", "2.0", membership=MembershipState.AWAY)], False),
    ],
)
def test_only_a_successful_startup_of_that_member_or_a_later_one_counts(members, has_succeeded):
    assert has_startup_succeeded(snapshot(migrating(pause=PAUSE), *members)) is has_succeeded


def test_the_master_ends_its_own_pause_but_not_that_of_an_operator():
    ended = decide(migrating(pause=PAUSE), STARTED)
    assert (ended.kind, ended.record) == (DecisionKind.STARTED, migrating())
    assert not has_startup_succeeded(snapshot(migrating(pause=OF_OPERATOR), STARTED))


@pytest.mark.parametrize(("pause", "is_possible"), [(PAUSE, True), (OF_OPERATOR, False)])
def test_a_downgrade_is_possible_during_the_pause_and_ends_it(pause, is_possible):
    paused = migrating(pause=pause, downgrade=Downgrade(V("1.0"), "ann", "", 1))
    state = snapshot(paused, having("a", before(), hook()), steps=begun(before(finished=True)))
    assert (obstacles(state, V("1.0")) == []) is is_possible
    assert lower_acting(paused, V("1.0"), 60).pause == (None if is_possible else pause)
