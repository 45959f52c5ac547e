"""Rollouts of a bad release: who goes first, who is blamed, and what operators are told."""

import pytest

from peerupgrade.core.explain.notifications import USUAL_EVENTS, new_changes
from peerupgrade.core.mastership.deadlines import next_deadline_ms
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState, Slot
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.raising.blockers import is_raise_blocked, is_switch_pending
from peerupgrade.core.rollout.commands import ResumeRollout, StartRollout, apply_command
from peerupgrade.core.rollout.order import next_members
from peerupgrade.core.rollout.slots import slot_request
from peerupgrade.core.rollout.transitions import rollout_decision
from tests.core.builders import V, are_down, member, next_member, with_dead
from tests.core.rollouts import (
    HEALTHY,
    NOW_MS,
    UNKNOWN,
    at,
    brought,
    codes,
    ended,
    health,
    names,
    reason,
    rollout,
    turn,
    view,
)
from tests.support.values import replace

FAILED_ONCE = Health(HealthState.HEALTHY, "503")
LAST = {"upgrade": "last"}
AWAY = MembershipState.AWAY


def decided(shown, now_ms=NOW_MS):
    """Return what the master does about the rollout, in a word."""
    decision = rollout_decision(shown, now_ms, ())
    if decision is None:
        return "nothing"
    after = decision.record.rollout
    return "pause" if after.pause else "all" if after.rollback else after.rolling_back and "node"


def with_slot(shown, name, at_ms=NOW_MS):
    return replace(shown, slots={name: Slot(name, "bob", at_ms, 1)})


# --- order and budget -----------------------------------------------------------------------------


@pytest.mark.parametrize("master", ["a", "b"])
@pytest.mark.parametrize(
    "worse",
    [
        {"health": health()},
        {"health": health(), "labels": LAST},
        {"health": UNKNOWN},
        {"health": FAILED_ONCE},
        {"turn_progress": at(TurnStep.RETURN, TurnState.DRAINED)},
    ],
)
def test_a_rollback_begins_with_the_node_that_is_worse_off(worse, master):
    members = replace(brought("a"), **worse), brought("b", "3.11")
    assert (
        next_member(view(*members, master=master, rollout=rollout(rollback=True)), NOW_MS).id == "a"
    )


@pytest.mark.parametrize("in_turn", [False, True])
def test_only_a_repair_goes_on_beside_a_dead_machine(in_turn):
    back = rollout(*[turn("c", abandoned=True)] * in_turn, rollback=True, one_zone=True)
    dead = member("c", membership=AWAY, zone="west")
    broken = view(
        brought("a", health=health()), dead, rollout=back, slots=["c"] * in_turn, master="a"
    )
    request = slot_request(broken, NOW_MS, (), are_down({"c"}))
    assert (request.ids, request.budget) == (("a",), 2)  # the store counts the dead one
    assert next_member(view(brought("a"), dead, rollout=back), NOW_MS, {"c"}) is None
    assert next_member(view(member("a", health=health()), dead), NOW_MS, {"c"}) is None


def test_repairs_stay_within_the_budget_themselves():
    members = [brought(name, health=health()) for name in "abc"]
    assert names(
        next_members(view(*members, rollout=rollout(rollback=True, budget=2)), NOW_MS)
    ) == ["a", "b"]
    assert next_member(view(*members, rollout=rollout(turn(), rollback=True)), NOW_MS) is None


def test_a_rollback_stops_if_the_previous_release_fails_after_its_return():
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, version=V("1.0"), before=V("2.0"))
    members = member("a", turn_progress=work, health=health()), brought("b")
    shown = view(*members, rollout=rollout(rollback=True, excused=()))
    assert next_member(shown, NOW_MS) is None
    assert reason(shown, "budget_spent").evidence.endswith("a counts as down")


def test_one_failed_probe_delays_the_next_turn_and_the_raise_but_decides_nothing():
    for members in (
        (brought("a", health=FAILED_ONCE), member("b")),
        (member("a", health=FAILED_ONCE), brought("b")),
    ):
        shown = view(*members, rollout=rollout(excused=()))
        assert (next_member(shown, NOW_MS), decided(shown)) == (None, "nothing")
    last = view(brought("a", health=FAILED_ONCE), brought("b"))
    assert (is_raise_blocked(last, NOW_MS), decided(last)) == (True, "nothing")
    assert reason(last, "unhealthy_after").evidence.endswith("has failed its latest probe: 503")
    assert not is_raise_blocked(view(brought("a", health=HEALTHY), brought("b")), NOW_MS)


def test_the_fix_for_an_aborted_release_begins_with_its_nodes():
    fix, members = rollout(id="3.20", version=V("2.1")), (member("a"), brought("b"))
    assert (
        next_member(view(*members, rollout=fix, rollout_end=ended(aborted=True)), NOW_MS).id == "b"
    )
    assert next_member(view(*members, rollout=fix, rollout_end=ended()), NOW_MS).id == "a"


def test_the_fix_neither_waits_for_an_aborted_release_to_recover_nor_raises_to_it():
    fix = {"rollout": rollout(id="3.20", version=V("2.1"), budget=2)}
    fix["rollout_end"] = ended(aborted=True)
    broken = brought("b", health=health(), health_since_ms=NOW_MS)
    assert next_member(view(member("a"), broken, **fix), NOW_MS).id == "b"
    assert is_raise_blocked(view(member("a", "2.1"), broken, **fix), NOW_MS)


@pytest.mark.parametrize("aborted", [False, True])
def test_a_second_rollout_judges_and_rolls_back_what_an_aborted_one_has_left(aborted):
    members = brought("a", health=health()), member("b")
    idle = view(*members, rollout=None, rollout_end=ended(aborted=aborted), revision=20)
    start = StartRollout(V("2.0"), "ann", strategy=Strategy(on_unhealthy=OnUnhealthy.ALL))
    again = apply_command(idle, start).rollout
    assert decided(view(*members, rollout=again)) == ("all" if aborted else "nothing")
    back = view(*members, rollout=replace(again, rollback=True))
    assert names(next_members(back, NOW_MS)) == ["a"]


def test_a_pause_after_too_many_failures_offers_the_way_back():
    paused = rollout(failed=("a",), skipped=("a",), pause=Hold("failures", "a failed", 1))
    assert "rollback" in reason(view(*map(member, "ab"), rollout=paused), "rollout_paused").actions


def test_a_second_rollout_completes_an_installation_that_was_given_up():
    work = at(TurnStep.UNDRAIN, TurnState.ENDED, turn="3.5", partly_installed=True)
    half = member("a", "2.0", turn_progress=work)
    again = apply_command(view(half, rollout=None), StartRollout(V("2.0"), "ann")).rollout
    assert next_member(view(half, rollout=again), NOW_MS).id == "a"


def test_an_operators_slot_delays_only_its_own_node_and_is_named():
    shown = with_slot(view(*map(member, "abc"), rollout=rollout(budget=2)), "a")
    assert slot_request(shown, NOW_MS, ()).ids == ("b",)
    assert "a has a slot of bob" in reason(shown, "budget_spent").evidence
    rest = view(member("a"), brought("b"), member("c", labels=LAST), rollout=rollout(budget=2))
    assert next_member(with_slot(rest, "a"), NOW_MS) is None
    assert not reason(with_slot(rest, "a"), "budget_spent").is_urgent
    assert reason(with_slot(rest, "a", NOW_MS - 60_000), "budget_spent").is_urgent


def test_a_node_that_is_broken_in_maintenance_has_a_way_out():
    shown = with_slot(view(member("a", health=health()), member("b"), rollout=rollout()), "a")
    remedy = reason(shown, "unhealthy_before").remedy
    assert ("slot return a --unused" in remedy, remedy.startswith("wait")) == (True, False)


def test_a_node_in_maintenance_uses_the_budget_but_is_no_canary():
    members = member("a", health=health()), *map(member, "bcd")
    shown = with_slot(view(*members, rollout=rollout(budget=3, canary=1)), "a")
    assert names(next_members(shown, NOW_MS)) == ["b"]


def test_nobody_is_advised_to_install_an_aborted_release():
    shown = view(brought("a"), member("b"), rollout=None, rollout_end=ended(aborted=True))
    remedy = reason(shown, "older_version").remedy
    assert ("peerupgrade rollback 1.0" in remedy, "install" in remedy) == (True, False)


# --- failed steps ---------------------------------------------------------------------------------


@pytest.mark.parametrize("how", OnUnhealthy)
@pytest.mark.parametrize("state", [TurnState.FAILED, TurnState.UNKNOWN])
@pytest.mark.parametrize("step", ["drain", "install", "restart", "verify", "undrain"])
def test_only_a_step_that_installs_or_runs_the_release_rolls_back(step, state, how):
    stopped = member("a", turn_progress=at(TurnStep(step), state))
    is_its_fault = step in ("install", "restart", "verify") and state is TurnState.FAILED
    shown = view(stopped, rollout=rollout(turn(), on_unhealthy=how))
    assert decided(shown) == (how if is_its_fault else "pause")


@pytest.mark.parametrize("how", [OnUnhealthy.NODE, OnUnhealthy.ALL])
def test_the_start_of_an_automatic_rollback_is_notified_once(how):
    shown = view(brought("a", health=health()), rollout=rollout(on_unhealthy=how))
    decision = rollout_decision(shown, NOW_MS, ())
    entry = {
        "id": "1",
        "at_ms": str(NOW_MS),
        "by": "a",
        "before": "",
        "after": "",
        "kind": decision.kind,
    }

    def events(inputs, *more):
        sent = new_changes([{**entry, "inputs": inputs}], {}, (*USUAL_EVENTS, *more), NOW_MS)
        return [one.event for one in sent]

    assert events(decision.inputs) == ["rollout-rolled-back"]
    assert events(decision.inputs, "rollout-adjusted") == ["rollout-adjusted"]
    assert events("a: install failed; a is left out") == []


# --- bystanders -----------------------------------------------------------------------------------


def beside(*turns, old=None, **changes):
    """A cluster in which "a" has the new release, and "b" fails with the old one."""
    failing = member("b", health=health(), **old or {})
    options = {"excused": (), "on_unhealthy": OnUnhealthy.ALL, "budget": 3} | changes
    return view(brought("a"), failing, member("c"), rollout=rollout(*turns, **options))


def test_the_first_turn_notes_who_is_not_healthy():
    shown = view(
        member("a", health=health()), member("b", health=UNKNOWN), member("c"), slots=["a"]
    )
    assert rollout_decision(shown, NOW_MS, {"a"}).record.rollout.excused == ("a", "b")
    restart = view(*shown.members.values(), slots=["a"], rollout=rollout(task="restart"))
    assert rollout_decision(restart, NOW_MS, {"a"}).record.rollout.excused is None


@pytest.mark.parametrize(
    ("shown", "decision", "following"),
    [
        (beside(), "all", None),
        (beside(pause=Hold("canary", "check them", 1)), "all", None),
        (beside(on_unhealthy=OnUnhealthy.NODE), "pause", None),
        (beside(on_unhealthy=OnUnhealthy.PAUSE), "pause", None),
        (beside(excused=("a",)), "pause", None),  # the release may be a fix
        (beside(old={"joined_at_ms": 2000}), "pause", None),
        (beside(old={"health_since_ms": NOW_MS - 9000}), "nothing", None),
        (beside(turn("c")), "nothing", None),  # it may only miss its peer
        (beside(excused=("b",)), "nothing", "b"),
        (beside(excused=None), "nothing", "b"),  # it was stored without that note
        (beside(skipped=("b",)), "nothing", "c"),
        (with_slot(beside(), "b"), "nothing", "c"),
    ],
)
def test_an_old_node_that_fails_beside_the_release_stops_it(shown, decision, following):
    assert decided(shown) == decision
    assert getattr(next_member(shown, NOW_MS), "id", None) == following


def test_an_old_node_has_time_to_recover_after_its_peer_has_returned():
    shown = beside(turn_ended_at_ms=NOW_MS)
    assert (decided(shown), next_deadline_ms(shown, NOW_MS, 0)) == ("nothing", NOW_MS + 10_000)
    assert decided(shown, NOW_MS + 10_000) == "all"


@pytest.mark.parametrize(("by", "excused"), [("b", ("b",)), ("canary", ())])
def test_resuming_accepts_the_failures_that_have_caused_the_pause(by, excused):
    shown = beside(pause=Hold(by, "why", 1))
    assert ("unhealthy_beside", "b") in codes(shown)
    assert apply_command(shown, ResumeRollout("ann")).rollout.excused == excused


@pytest.mark.parametrize("another_serves", [False, True])
@pytest.mark.parametrize("last", [brought("c"), member("c", "2.0")], ids=["upgraded", "joined"])
def test_a_rollback_goes_on_while_the_release_breaks_the_restored_nodes(last, another_serves):
    work = at(TurnStep.RETURN, version=V("1.0"), before=V("2.0"))
    members = [member("a", turn_progress=work, health=health()), member("b", health=health())]
    members += [last, *[member("d")] * another_serves]
    back = rollout(turn(version=V("1.0"), restores=True), rollback=True, excused=())
    decision = rollout_decision(view(*members, rollout=back), NOW_MS, ())
    assert bool(decision and decision.record.rollout.turns[0].abandoned) != another_serves


def after_failed_return(own, *others, **changes):
    """Return what the master does about "a", which has gone back and was not healthy in time."""
    work = at(TurnStep.RETURN, TurnState.FAILED, version=V("1.0"), before=V("2.0"))
    turns = [turn(version=V("1.0"), restores=True), *(turn(one.id, id="3.11") for one in others)]
    back = rollout(*turns, excused=(), **changes)
    shown = view(member("a", turn_progress=work, health=own), *others, rollout=back)
    return lambda *down: outcome_of(
        rollout_decision(with_dead(shown, down), NOW_MS, (), are_down(down))
    )


def outcome_of(decision):
    if decision is None:
        return "nothing"
    return "goes on" if decision.record.rollout.turns[0].abandoned else "pause"


@pytest.mark.parametrize("first", ["step", "upgraded", "bystander"])
def test_a_pause_names_every_node_that_has_failed(first):
    def two(make):
        return [make(name) for name in ("n2", "n10")]

    failing = {
        "step": two(lambda name: member(name, turn_progress=at(state=TurnState.FAILED))),
        "upgraded": two(lambda name: brought(name, health=health())),
        "bystander": two(lambda name: member(name, health=health())),
    }[first]
    turns = two(turn) if first == "step" else ()
    shown = view(*failing, brought("well"), rollout=rollout(*turns, excused=()))
    pause = rollout_decision(shown, NOW_MS, ()).record.rollout.pause
    assert pause.reason.startswith("n2")
    assert pause.reason.endswith("; failed as well: n10")


WAYS_BACK = [{"rollback": True}, {"rolling_back": ("a",), "skipped": ("a",)}]


@pytest.mark.parametrize("way", WAYS_BACK)
def test_a_restored_node_is_not_blamed_while_the_release_fails_on_a_node_in_its_turn(way):
    def beside_one_with(version, its_health):
        work = at(TurnStep.RETURN, turn="3.11")
        other = member("b", version, turn_progress=work, health=its_health)
        return after_failed_return(health(), other, **way)

    assert beside_one_with("2.0", health())() == "goes on"
    assert beside_one_with("2.0", health())("b") == "pause"  # a dead host breaks nothing
    assert beside_one_with("1.0", health())() == "pause"
    assert beside_one_with("2.0", HEALTHY)() == ("goes on" if "rollback" in way else "pause")


@pytest.mark.parametrize("way", WAYS_BACK)
def test_a_restored_node_that_has_recovered_since_its_failure_pauses_nothing(way):
    assert after_failed_return(HEALTHY, **way)() == "goes on"
    assert after_failed_return(HEALTHY, **way)("a") == "pause"
    for in_doubt in (health(), UNKNOWN, FAILED_ONCE):
        assert after_failed_return(in_doubt, **way)() == "pause"
    assert after_failed_return(HEALTHY, pause=Hold("a", "why", 1), **way)() == "goes on"
    assert after_failed_return(HEALTHY, pause=Hold("ann", "why", 1), **way)() == "nothing"


# --- waiting --------------------------------------------------------------------------------------


def test_an_abort_holds_the_version_if_the_last_node_may_return_with_the_release():
    def hold(*others):
        shown = view(brought("a"), *others, rollout=replace(rollout(), aborted=True))
        return rollout_decision(shown, NOW_MS, ()).record.hold

    silent = member("b", membership=AWAY, turn_progress=at())
    assert hold(silent).release == V("2.0")
    assert hold(silent, member("c")) is None
    assert hold(member("b", membership=AWAY)) is None


def test_a_switch_is_pending_while_the_store_may_have_forgotten_a_turn():
    def is_pending(second, skipped=(), **changes):
        end = ended(skipped=skipped)
        return is_switch_pending(
            view(brought("a"), second, rollout=None, rollout_end=end, **changes), NOW_MS
        )

    outdated = member("b", membership=AWAY, turn_progress=at())
    assert is_pending(outdated)
    assert not is_pending(outdated, skipped=("b",))
    assert not is_pending(member("b"))
    assert is_pending(member("b"), identity="another server")
    assert is_pending(member("b"), floor=V("2.0"))
