"""Which failures of old nodes count against a new release (R65), and what a turn shows (R77)."""

import pytest

from peerupgrade.core.liveness.verdicts import ALL_ALIVE
from peerupgrade.core.model.member import Health, HealthState, MembershipState, ProcessReport
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.raising.undisturbed import blamed_members
from peerupgrade.core.rollout.bystanders import (
    excuse,
    failed_bystanders,
    has_other_explanation,
    is_old_release_down,
    next_repairs,
    note_earlier_failures,
    note_how_others_coped,
    overrule_disturbances,
    turn_steps,
)
from tests.core.builders import V, are_down, member
from tests.core.rollouts import HEALTHY, UNKNOWN, at, brought, ended, health, rollout, turn, view

FAILING = ProcessReport(failed=9, answered=10)
REJECTED = ended("1.5", aborted=True, given_up=(V("1.5"),))
BROKEN = member("b", health=health())


def at_first_turn(*members, last=None, **how):
    shown = view(*members, rollout=rollout(**how), rollout_end=last)
    return note_earlier_failures(shown, shown.record.rollout)


@pytest.mark.parametrize("how", [{"task": "restart"}, {"downgrade": True}, {"rollback": True}])
def test_only_an_upgrade_that_goes_forward_begins_to_blame_its_release(how):
    noted = at_first_turn(member("a"), BROKEN, **how)
    assert (noted.excused, noted.failing_before) == (None, None)


@pytest.mark.parametrize(("last", "excused"), [(UNKNOWN, ()), (health(), ("b",))])
def test_a_stopped_member_is_another_explanation_only_if_it_had_failed(last, excused):
    stopped = member("b", health=last, membership=MembershipState.AWAY)
    assert at_first_turn(member("a"), stopped).excused == excused


def test_a_preparation_has_no_bystanders_even_after_a_member_was_excused():
    preparing = excuse(rollout(turn("a"), prepare_only=True), ["a"])
    assert not failed_bystanders(view(member("a", "2.0"), BROKEN, rollout=preparing))


def test_a_member_that_began_to_fail_after_the_first_turn_is_not_excused_at_the_next():
    noted = at_first_turn(brought("a"), member("b", process=FAILING), excused=(), failing_before=())
    assert noted.failing_before == ()


@pytest.mark.parametrize(("other", "failing_before"), [("1.0", ()), ("1.5", ("a",))])
def test_a_rejected_release_explains_failures_only_beside_another_release(other, failing_before):
    members = member("a", "1.5", process=FAILING), member("b", other)
    assert at_first_turn(*members, last=REJECTED).failing_before == failing_before


def test_excusing_a_member_keeps_those_that_were_excused_before():
    assert excuse(rollout(excused=("b",)), ["a"]).excused == ("a", "b")


def test_overruling_a_disturbance_keeps_the_earlier_ones_unblamed():
    members = [member(name, process=FAILING) for name in "ab"] + [member(name) for name in "cde"]
    shown = view(*members, rollout=rollout(failing_before=("b",)))
    assert overrule_disturbances(shown, shown.record.rollout).failing_before == ("a", "b")


def test_ending_a_bake_time_before_the_first_turn_does_not_blame_earlier_failures():
    failing = member("a", process=FAILING)
    overruled = overrule_disturbances(view(failing), rollout())
    assert not blamed_members(view(failing, rollout=overruled))


@pytest.mark.parametrize(("before", "is_explained"), [((), False), (("c",), True)])
def test_requests_that_failed_before_the_rollout_may_explain_a_failure(before, is_explained):
    assert has_other_explanation(rollout(excused=(), failing_before=before), BROKEN) is is_explained


@pytest.mark.parametrize(
    ("other", "running", "failed"),
    [
        pytest.param(member("a"), rollout(turn("a"), excused=()), {"b"}, id="first turn"),
        pytest.param(member("a"), rollout(excused=()), set(), id="first turn was given up"),
        pytest.param(member("a", "2.0"), rollout(excused=(), rollback=True), {"b"}, id="joined"),
        pytest.param(member("a"), rollout(excused=(), rollback=True), set(), id="all are back"),
    ],
)
def test_a_failure_counts_only_while_some_member_has_or_gets_the_release(other, running, failed):
    assert failed_bystanders(view(other, BROKEN, rollout=running)) == failed


@pytest.mark.parametrize(
    "how", [{"ephemeral": True}, {"installed": "2.0"}, {"installed": "1.5"}], ids=str
)
def test_an_ephemeral_node_or_one_with_the_new_or_a_rejected_release_is_no_bystander(how):
    members = brought("a"), BROKEN, member("c", health=health(), **how)
    shown = view(*members, rollout=rollout(excused=()), rollout_end=REJECTED)
    assert failed_bystanders(shown) == {"b"}


@pytest.mark.parametrize("membership", [MembershipState.STANDBY, MembershipState.AWAY])
def test_a_member_below_the_acting_version_is_no_bystander(membership):
    outdated = member("c", "0.9", health=health(), membership=membership)
    shown = view(brought("a"), BROKEN, outdated, rollout=rollout(excused=()))
    assert failed_bystanders(shown) == {"b"}


def test_the_turn_of_a_dead_member_is_not_waited_for():
    members = member("a", turn_progress=at()), member("b")
    shown = view(*members, rollout=rollout(turn("a"), turn("b", id="3.11"), budget=2))
    assert turn_steps(shown, are_down("a")) == {TurnStep.DRAIN}


# --- what a turn shows about the other members ----------------------------------------------------

STEADY = member("b", health=HEALTHY)


def coped(*others, order=None, down_in="3.10", **how):
    """Return what the rollout knows after the turn of "a", which began at 2000 ms."""
    order = order or turn("a")
    back = brought("a", health=Health(HealthState.HEALTHY, down_in=down_in))
    shown = view(back, *others, rollout=rollout(order, **how))
    return note_how_others_coped(shown, shown.record.rollout, [order]).others_coped


@pytest.mark.parametrize(
    ("how", "has_coped"),
    [
        pytest.param({"health": HEALTHY}, True, id="healthy throughout"),
        pytest.param({"health": HEALTHY, "health_since_ms": 2001}, False, id="has recovered"),
        pytest.param({"health": Health(HealthState.HEALTHY, "503")}, False, id="failed a probe"),
        pytest.param({"health": UNKNOWN, "ephemeral": True}, True, id="container starts"),
    ],
)
def test_the_others_have_coped_if_they_stayed_healthy_throughout_the_turn(how, has_coped):
    assert coped(STEADY, member("c", **how)) is has_coped


def test_a_member_that_was_unhealthy_before_says_nothing_about_the_turn():
    assert coped(STEADY, member("c", health=health()), excused=("c",)) is True


@pytest.mark.parametrize("how", [{"abandoned": True}, {"restores": True}], ids=str)
def test_a_turn_that_was_given_up_or_goes_back_shows_nothing(how):
    assert coped(BROKEN, order=turn("a", **how)) is None


@pytest.mark.parametrize("down_in", ["", "2.5"])
def test_a_restart_that_was_too_quick_for_the_probes_shows_nothing(down_in):
    assert coped(STEADY, down_in=down_in) is None


@pytest.mark.parametrize("how", [{}, {"health": HEALTHY, "ephemeral": True}], ids=str)
def test_a_turn_shows_nothing_unless_another_permanent_member_is_monitored(how):
    assert coped(member("b", **how)) is None


def test_one_turn_in_which_the_others_failed_outweighs_later_ones():
    assert coped(STEADY, others_coped=False) is False


# --- a rollback while the old release is down -----------------------------------------------------


@pytest.mark.parametrize("rollback", [False, True])
def test_only_a_rollback_hurries_because_the_old_release_is_down(rollback):
    shown = view(brought("a"), BROKEN, rollout=rollout(excused=(), rollback=rollback))
    assert is_old_release_down(shown, ALL_ALIVE) is rollback


def preparation(state):
    return at(TurnStep.PREPARE, state, turn="3.12", version=V("1.0"), before=V("2.0"))


@pytest.mark.parametrize(
    ("other", "repairs"),
    [
        pytest.param(
            member("a", "2.0", prepares=True, preparation=preparation(TurnState.RUNNING)),
            {"a"},
            id="still prepares",
        ),
        pytest.param(
            member("a", "2.0", prepares=True, preparation=preparation(TurnState.FAILED)),
            set(),
            id="cannot get the good release",
        ),
        pytest.param(
            brought("a", prepares=True, preparation=preparation(TurnState.FAILED)),
            set(),
            id="has had the good release, but could go on serving the newer one unnoticed",
        ),
        pytest.param(
            brought(
                "a", prepares=True, asks_version=True, preparation=preparation(TurnState.FAILED)
            ),
            {"a"},
            id="has had the good release, and a version probe",
        ),
        pytest.param(
            member(
                "a",
                "2.0",
                turn_progress=at(
                    TurnStep.UNDRAIN, TurnState.ENDED, version=V("1.0"), before=V("2.0")
                ),
            ),
            set(),
            id="has tried to go back",
        ),
    ],
)
def test_only_a_member_that_can_still_go_back_may_repair_the_old_release(other, repairs):
    shown = view(other, BROKEN, rollout=rollout(excused=(), rollback=True))
    assert next_repairs(shown, ALL_ALIVE) == repairs


def test_a_member_below_the_acting_version_says_nothing_about_the_turn():
    outdated = member("c", "0.9", health=health(), membership=MembershipState.STANDBY)
    assert coped(STEADY, outdated) is True
    assert coped(outdated) is None


def test_a_member_that_fails_after_the_first_turn_is_not_excused_by_the_next():
    assert at_first_turn(brought("a"), BROKEN, excused=()).excused == ()


def test_a_member_that_serves_with_a_rejected_release_does_not_show_that_the_old_one_works():
    members, back = (brought("a"), BROKEN, member("c", "1.5")), rollout(excused=(), rollback=True)
    assert is_old_release_down(view(*members, rollout=back, rollout_end=REJECTED), ALL_ALIVE)


@pytest.mark.parametrize(("skipped", "failed"), [((), {"b"}), (("b",), set())])
def test_a_skipped_member_is_no_bystander(skipped, failed):
    under_way = rollout(excused=(), skipped=skipped)
    shown = view(brought("a"), member("b", health=health()), rollout=under_way)
    assert failed_bystanders(shown) == failed
