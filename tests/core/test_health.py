"""Health of a program, and which changes are reported."""

from random import Random

import pytest

from peerupgrade.core.explain.node_status import node_status
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Prober, Probing, Supervision
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.persistence import Persistence
from peerupgrade.core.membership.registration import Registration
from peerupgrade.core.membership.reports import Reported, make_admission
from peerupgrade.core.messages.effects import CallStore, PersistedState, RunProbes, SetTimer, Timer
from peerupgrade.core.messages.inputs import InstalledChanged, Probed, ProgramState, Start
from peerupgrade.core.messages.replies import Admitted, View
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.member import (
    NOTHING_SEEN,
    Health,
    HealthState,
    MembershipState,
    ProbeAnswer,
)
from peerupgrade.core.node import MastershipConfig, NodeCore
from tests.core.builders import V, record
from tests.support.values import replace

UNKNOWN, HEALTHY, UNHEALTHY = HealthState
STARTED, EXITED, STOPPED, RESTARTED, *_ = ProgramState


def prober(**changes):
    """Of a member that has told the store all it has to tell, but for its health."""
    timers = Timers()
    membership = Membership(
        NodeConfig("a", V("1.0"), V("0"), has_own_program=False),
        Persistence(PersistedState("t", record=record()), Random(1), timers),
        Random(1),
        timers,
    )
    membership.view, membership.registration.registered, membership.calls.must_read = (
        View(record(), "s"),
        True,
        False,
    )
    membership.view = View(record(), "server")
    membership.registration.member_state, membership.registration.confirmed = (
        MembershipState.SERVING,
        0,
    )
    membership.registration.reported = replace(
        membership.registration.reported, membership=MembershipState.SERVING, operating_revision=10
    )
    return Prober(replace(Probing(failures=3, successes=2), **changes), membership, timers)


def look(made, *errors):
    """What the state is after each answer."""
    states = []
    for error in errors:
        made.probe_answered(0.0, made._probe_number, error)
        states.append(made.membership.health.state)
    return states


def test_several_consecutive_answers_change_the_state():
    made = prober(ratio=0.0)
    made.reset()
    assert look(made, "", "") == [UNKNOWN, HEALTHY]
    assert look(made, "x", "x", "", "x", "x") == [HEALTHY] * 5
    assert look(made, "refused") == [UNHEALTHY]
    assert made.membership.health == Health(UNHEALTHY, "refused")
    assert look(made, "", "y", "", "") == [UNHEALTHY, UNHEALTHY, UNHEALTHY, HEALTHY]
    assert made.membership.health == Health(HEALTHY)


def test_the_next_probe_follows_the_answer():
    made = prober(interval_s=7.0)
    assert made.reset() == [RunProbes(1)]
    (timer,) = made.probe_answered(10.0, 1, "")
    assert (timer.timer, timer.at_s) == (Timer.HEALTH, 17.0)
    assert made.send_probe() == [RunProbes(2)]


def test_a_late_answer_is_ignored():
    made = prober(successes=1)
    made.reset()
    made.reset()
    assert made.probe_answered(0.0, 1, "") == []
    assert made.membership.health.state is UNKNOWN


def test_only_changes_are_reported_to_the_store():
    made = prober(successes=1)
    made.reset()
    asked = [one for one in made.probe_answered(0.0, 1, "") if isinstance(one, CallStore)]
    assert [one.request.health for one in asked] == [Health(HEALTHY)]
    made.membership.calls._pending = None
    made.membership.registration.reported = replace(
        made.membership.registration.reported, health=Health(HEALTHY)
    )
    (timer,) = made.probe_answered(5.0, 1, "")
    assert isinstance(timer, SetTimer)


def told(made, now, error):
    """What the store is told after an answer, and that it was."""
    asked = [
        one
        for one in made.probe_answered(now, made._probe_number, error)
        if isinstance(one, CallStore)
    ]
    made.membership.calls._pending = None
    for one in asked:
        made.membership.registration.reported = replace(
            made.membership.registration.reported, health=one.request.health
        )
    return [one.request.health for one in asked]


def test_the_newest_error_is_reported():
    made = prober(failures=1, successes=1)
    made.reset()
    assert told(made, 100.0, "503") == [Health(UNHEALTHY, "503")]
    assert told(made, 105.0, "refused") == []  # words may change each time
    assert told(made, 110.0, "refused") == [Health(UNHEALTHY, "refused")]
    assert told(made, 130.0, "refused") == []
    assert told(made, 130.1, "503") == [Health(UNHEALTHY, "503")]
    assert told(made, 131.0, "") == [Health(HEALTHY)]


def test_an_error_is_reported_before_the_program_is_unhealthy():
    made = prober(failures=3)
    made.reset()
    assert told(made, 100.0, "refused") == [Health(UNKNOWN, "refused")]
    assert told(made, 101.0, "503") == []
    assert told(made, 102.0, "503") == [Health(UNHEALTHY, "503")]
    assert told(made, 103.0, "") == []  # two answers make it healthy
    assert made.membership.health == Health(UNHEALTHY, "503")


def test_without_probes_nothing_is_reported():
    made = prober()
    made.probing = None
    assert made.reset() == []
    assert made.membership.health is None


@pytest.mark.parametrize("note", ["a\nb  c", "x" * 500])
def test_an_error_is_shortened_to_one_line(note):
    made = prober(failures=1)
    made.reset()
    look(made, note)
    kept = made.membership.health.note
    assert kept in ("a b c", "x" * 400)


def test_a_program_that_fails_two_of_three_probes_is_unhealthy():
    made = prober(successes=1, window=10, ratio=0.8)
    made.reset()
    assert look(made, "", "x", "x", "") == [HEALTHY] * 4
    assert look(made, "refused") == [UNHEALTHY]
    note = "it is flapping: 3 of its last 5 probes failed, the last one: refused"
    assert made.membership.health == Health(UNHEALTHY, note)
    assert look(made, *[""] * 6) == [UNHEALTHY] * 6  # the window still has three failures
    assert look(made, "") == [HEALTHY]


def test_one_outage_is_no_flapping_but_many_are():
    made = prober(failures=3, successes=1, window=10, ratio=0.8)
    made.reset()
    assert look(made, "", *["x"] * 9, "")[-2:] == [UNHEALTHY, HEALTHY]
    assert look(made, "x", "x", "x", "")[-1] is HEALTHY
    assert look(made, "x", "x", "x", "")[-1] is UNHEALTHY


def test_failures_during_the_start_are_no_flapping():
    made = prober(failures=9, successes=1)
    made.reset()
    assert look(made, *["refused"] * 8, "") == [UNKNOWN] * 8 + [HEALTHY]


def supervised(**changes):
    made = prober()
    made.probing, made.supervision = None, Supervision(**changes)
    made.reset()
    return made


def state_after(made, now, state, how=""):
    made.program_changed(now, state, how)
    return made.membership.health


def test_a_program_is_healthy_after_its_minimum_uptime():
    made = supervised(healthy_after_s=10.0)
    assert made.membership.health == Health(UNKNOWN, "", 1)
    (timer,) = [one for one in made.program_changed(5.0, STARTED, "") if isinstance(one, SetTimer)]
    assert (timer.timer, timer.at_s) == (Timer.HEALTHY_AFTER, 15.0)
    assert made.membership.health == Health(UNKNOWN, "it has just been started", 1)
    made.timer_fired(15.0, Timer.HEALTHY_AFTER)
    assert made.membership.health == Health(HEALTHY, "", 1)


def test_the_timer_fires_exactly_at_the_minimum_uptime():
    """By rounding, the time since its start may be shorter than what the timer has waited."""
    for since_s in (1023.5740995656525, 0.1, 3.3, 1e6 + 0.7):
        made = supervised(healthy_after_s=1.0)
        (timer,) = [
            one for one in made.program_changed(since_s, STARTED, "") if isinstance(one, SetTimer)
        ]
        made.timer_fired(timer.at_s, Timer.HEALTHY_AFTER)
        assert made.membership.health.state is HEALTHY


def test_an_exit_makes_it_unhealthy_for_the_minimum_uptime():
    made = supervised(healthy_after_s=10.0)
    state_after(made, 0.0, STARTED)
    health = state_after(made, 3.0, EXITED, "exited with status 1: no such table")
    assert health == Health(UNHEALTHY, "it exited with status 1: no such table", 1, 1)
    assert state_after(made, 4.0, STARTED).state is UNHEALTHY
    assert state_after(made, 7.0, EXITED, "exited with status 1").restarts == 1  # told every 10 s
    state_after(made, 8.0, STARTED)
    health = state_after(made, 14.0, EXITED, "exited with status 1")
    assert health == Health(UNHEALTHY, "it exited with status 1 (3 times)", 1, 3)
    state_after(made, 15.0, STARTED)
    made.timer_fired(27.0, Timer.HEALTHY_AFTER)
    assert made.membership.health == Health(HEALTHY, "", 1, 3)


def test_a_program_that_crashes_again_and_again_is_not_healthy_in_between():
    made = supervised(healthy_after_s=1.0)
    states = []
    for start_s in (0.0, 5.0, 10.0):
        state_after(made, start_s, STARTED)
        made.timer_fired(start_s + 1.0, Timer.HEALTHY_AFTER)
        states.append(made.membership.health.state)
        state_after(made, start_s + 4.0, EXITED, "exited with status 1")
    assert states == [HEALTHY, UNHEALTHY, UNHEALTHY]
    state_after(made, 15.0, STARTED)
    made.timer_fired(23.0, Timer.HEALTHY_AFTER)
    assert made.membership.health.state is HEALTHY


def test_a_crash_after_a_long_time_is_over_after_the_minimum_uptime():
    made = supervised(healthy_after_s=1.0)
    state_after(made, 0.0, STARTED)
    made.timer_fired(1.0, Timer.HEALTHY_AFTER)
    state_after(made, 5000.0, EXITED, "exited with status 1")
    state_after(made, 5001.0, STARTED)
    made.timer_fired(5002.0, Timer.HEALTHY_AFTER)
    assert made.membership.health.state is HEALTHY


def test_exits_count_until_a_probe_has_succeeded():
    """A program that ends 3 s after each start has run for its minimum uptime, and never worked."""
    made = prober(failures=3, successes=1)
    made.supervision = Supervision(healthy_after_s=1.0)
    made.reset()
    for start_s in (0.0, 4.0, 8.0):
        state_after(made, start_s, STARTED)
        made.timer_fired(start_s + 1.0, Timer.HEALTHY_AFTER)
        state_after(made, start_s + 3.0, EXITED, "exited with status 1: no such table")
    assert made.exits == 3
    assert made._current_health(11.0).note == "it exited with status 1: no such table (3 times)"
    state_after(made, 12.0, STARTED)
    look(made, "")
    made.timer_fired(18.0, Timer.HEALTHY_AFTER)
    assert (made.exits, made.membership.health.state) == (0, HEALTHY)


def test_a_stopped_program_is_not_unhealthy():
    made = supervised(healthy_after_s=10.0)
    state_after(made, 0.0, STARTED)
    state_after(made, 1.0, EXITED, "exited with status 1")
    assert state_after(made, 2.0, STOPPED).state is UNKNOWN


def test_a_running_program_is_as_unhealthy_as_its_probes():
    made = prober(failures=1, successes=1)
    made.supervision = Supervision(healthy_after_s=0.0)
    made.reset()
    state_after(made, 0.0, STARTED)
    assert look(made, "", "503", "") == [HEALTHY, UNHEALTHY, HEALTHY]
    assert state_after(made, 1.0, EXITED, "was ended by SIGSEGV").state is UNHEALTHY


def test_probes_of_replaced_software_are_ignored():
    node = NodeCore(
        NodeConfig("a", V("1.0"), V("0")),
        MastershipConfig(),
        PersistedState("t", record=record()),
        Random(1),
        probing=Probing(required=True),
    )
    node.handle(0.0, Start())
    node.handle(0.0, Probed(1))
    assert node.membership.health == Health(HEALTHY, "", 1)
    node.handle(0.0, InstalledChanged(V("2.0"), V("0")))
    assert node.membership.health == Health(UNKNOWN, "", 1)


@pytest.mark.parametrize(("installed", "reported"), [("2.0", 1), ("1.0+b2", 1), ("1.0", 3)])
def test_only_the_restarts_of_the_installed_release_are_reported(installed, reported):
    config, state = NodeConfig("a", V("1.0"), V("0")), PersistedState("t", record=record())
    node = NodeCore(config, MastershipConfig(), state, Random(1), supervision=Supervision())
    node.handle(0.0, Start())
    for at_s in (1.0, 2.0):
        node.prober.program_changed(at_s, EXITED, "exited with status 1")
    node.handle(3.0, InstalledChanged(V(installed), V("0")))
    node.prober.program_changed(30.0, EXITED, "exited with status 1")
    assert node.membership.health.restarts == reported
    assert node_status(node, 30.0).health.restarts == 3  # the metric is a counter


def test_the_health_in_an_admission_counts_as_reported():
    """Otherwise a program that is healthy again before the reply would not say so."""
    config, serving = NodeConfig("a", V("2.0"), V("0")), MembershipState.SERVING
    healthy, unproven = Health(HEALTHY, required=True), Health(UNKNOWN, required=True)
    own = Registration(True, serving, reported=Reported(serving, health=healthy))
    request = make_admission(config, PersistedState("t"), 1, unproven, NOTHING_SEEN)
    reply = Admitted(1, serving, "", 0, View(record(), "server"))
    own.admitted(request, reply, config, 1, in_upgrade=False)
    assert own.reported.health == unproven


@pytest.mark.parametrize(("operates", "answers", "restarts"), [(1, 2, 1), (0, 2, 0), (1, 0, 0)])
def test_a_restart_by_another_tool_is_reported_but_not_that_of_an_upgrade(
    monkeypatch, operates, answers, restarts
):
    made = prober()
    monkeypatch.setattr(Membership, "operating", V("1.0") if operates else None)
    made.reset()
    look(made, *[""] * answers)
    made.program_changed(0.0, RESTARTED, "")
    assert made.membership.health.restarts == restarts


def test_a_healthy_program_has_a_note_while_its_latest_probe_has_failed():
    made = prober()
    made.reset()
    look(made, "", "", "refused")
    assert made.membership.health == Health(HEALTHY, "refused")
    look(made, "")
    assert made.membership.health == Health(HEALTHY)


def reported_answers(made, now, text, *, proves_nothing=False):
    """The texts that the store is to have after a passed probe with this answer."""
    answer = ProbeAnswer("health_url", text, proves_nothing)
    made.handle(now, Probed(made._probe_number, "", (answer,)))
    return [one.text for one in made.membership.health.answers]


def test_an_answer_that_differs_each_time_is_not_reported_again():
    made = prober(successes=1)
    made.reset()
    assert [reported_answers(made, 60.0 * at, str(at)) for at in range(3)] == [["0"]] * 3
    assert reported_answers(made, 180.0, "2") == ["2"]


def test_a_probe_that_begins_or_ceases_to_prove_nothing_is_reported_at_once():
    made = prober(successes=1)
    made.reset()
    reported_answers(made, 0.0, "status 200")
    assert reported_answers(made, 0.1, "status 301", proves_nothing=True) == ["status 301"]
    assert reported_answers(made, 0.2, "status 200") == ["status 200"]


@pytest.mark.parametrize("change", [None, STARTED, EXITED, STOPPED])
def test_the_answers_of_a_replaced_program_are_forgotten(change):
    made = prober(successes=1)
    made.supervision = Supervision()
    made.reset()
    assert reported_answers(made, 0.0, "status 301", proves_nothing=True)
    if change is None:
        made.reset()
    else:
        made.program_changed(0.1, change, "")
    assert made.membership.health.answers == ()
