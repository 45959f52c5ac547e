"""Advice names only the commands that would be accepted, and completes them (R79)."""

import pytest

from peerupgrade.core.model import advised
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import CompletedUpgrade, Downgrade
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.ways import (
    ASK_WHY,
    DEPLOY_FIX,
    ROLL_BACK,
    ROLL_OUT_FIX,
    Act,
    If,
    change,
    exclude,
    run,
)
from peerupgrade.core.rollout.commands import PauseRollout
from peerupgrade.core.rollout.offers import Offers, carry_out, command_of
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.rollouts import NOW_MS, at, brought, health, rollout, turn, view
from tests.support.values import replace

RESTART = rollout(version=V("1.0"), task="restart")
SKIP_NOW = run(advised.Skip(now=True), "a")


def cluster(*members, rollout=None, **changes):
    return view(*members, rollout=rollout, level=HIGHEST_LEVEL, **changes)


def offered(shown, *ways):
    return Offers(shown).of(ways)


def test_a_change_is_offered_only_if_it_would_affect_the_rollout():
    ways = change(soak_ms=0), change(budget=2)
    assert offered(cluster(brought("a"), rollout=rollout()), *ways) == ways
    assert offered(cluster(brought("a"), rollout=rollout(rollback=True)), *ways) == ways[1:]


def test_no_rollout_is_offered_to_a_cluster_without_members():
    assert offered(cluster(member("a")), ROLL_OUT_FIX) == (ROLL_OUT_FIX,)
    assert offered(cluster(), ROLL_OUT_FIX) == ()


def test_every_node_of_a_large_cluster_gets_its_advice():
    members = [member(f"n{number}") for number in range(30)]
    skips = tuple(run(advised.Skip(), one.id) for one in members)
    retries = (run(advised.Retry(), one.id) for one in members)
    assert offered(cluster(*members, rollout=rollout()), *skips, *retries) == skips


@pytest.mark.parametrize(("until_ms", "ways"), [(NOW_MS + 1, ()), (NOW_MS, (exclude("a"),))])
def test_an_unverified_store_offers_only_an_exclusion_and_only_after_its_quarantine(until_ms, ways):
    unverified = cluster(member("a"), rollout=rollout(), identity="an earlier server")
    shown = replace(unverified, quarantine_until_ms=until_ms)
    assert offered(shown, exclude("a"), run(advised.Abort())) == ways


@pytest.mark.parametrize(
    ("way", "is_offered"),
    [
        (SKIP_NOW, False),
        (run(advised.Abort(now=True)), False),
        (SKIP_NOW.only(If.LASTS), True),
        (run(advised.Skip(), "a"), True),
        (run(advised.Skip(now=True), "b"), True),
    ],
    ids=["skip now", "abort now", "with a condition", "no interruption", "another node"],
)
def test_the_repair_of_a_partial_install_is_not_to_be_interrupted_lightly(way, is_offered):
    repair = at(version=V("1.0"), before=V("2.0"), restores=True, replaces_half=True)
    under_way = rollout(turn("a", abandoned=True, restores=True), turn("b", id="3.11"))
    shown = cluster(member("a", "2.0", turn_progress=repair), member("b"), rollout=under_way)
    assert offered(shown, way) == ((way,) if is_offered else ())


@pytest.mark.parametrize(
    ("shown", "ways"),
    [
        (cluster(member("a")), (ROLL_OUT_FIX,)),
        (cluster(member("a"), rollout=rollout()), ()),
        (cluster(member("a", ephemeral=True)), (DEPLOY_FIX,)),
    ],
    ids=["idle", "during a rollout", "containers"],
)
def test_a_working_release_is_to_be_rolled_out_only_where_that_is_possible(shown, ways):
    assert offered(shown, ROLL_OUT_FIX) == ways


def test_the_platform_is_not_to_deploy_a_release_that_could_no_longer_join():
    completed = CompletedUpgrade("1.0", "2.0", 1, 2)
    shown = cluster(member("a", "2.0", ephemeral=True), acting="2.0", completion=completed)
    assert offered(shown, ROLL_BACK) == ()


def test_a_failing_release_is_no_concern_if_the_rollback_goes_further():
    shown = cluster(brought("a"), member("b", health=health()), rollout=rollout())
    first = run(advised.RollBack(V("1.0")))
    further = first.before(run(advised.RollBack(V("0.9"))))
    assert offered(shown, first, further) == (first.only(If.OLDER_WORKS), further)


@pytest.mark.parametrize(
    "shown",
    [
        cluster(member("a", "2.0"), member("b"), rollout=RESTART),
        cluster(
            member("a", membership=MembershipState.STANDBY),
            acting="2.0",
            rollout=replace(RESTART, version=V("2.0")),
        ),
    ],
    ids=["a node is newer", "only the acting version is newer"],
)
def test_a_rollback_during_a_restart_is_offered_after_an_abort(shown):
    (way,) = offered(shown, run(advised.RollBack(V("1.0"))).only(If.REMOVED))
    assert (way.act, way.condition) == (Act.ABORT, If.REMOVED)
    assert way.then[-1] == run(advised.RollBack(V("1.0")))


@pytest.mark.parametrize(
    ("shown", "version"),
    [
        (cluster(member("a"), rollout=RESTART), "1.0"),
        (cluster(brought("a"), rollout=rollout(rollback=True)), "0.9"),
    ],
    ids=["nothing is newer", "no abort would help"],
)
def test_a_refused_rollback_is_dropped_if_an_abort_leads_nowhere(shown, version):
    assert offered(shown, run(advised.RollBack(V(version)))) == ()


def test_a_refusal_points_to_why_if_none_of_its_commands_is_open():
    shown = cluster(member("a"), downgrade=Downgrade(V("0.9"), "bob", "", 1))
    with pytest.raises(RefusedError) as refused:
        carry_out(shown, PauseRollout("ann", "errors"))
    assert refused.value.ways == (ASK_WHY,)


@pytest.mark.parametrize(("way", "now"), [(SKIP_NOW, True), (run(advised.Skip(), "a"), False)])
def test_a_command_interrupts_a_step_only_if_its_advice_says_so(way, now):
    assert command_of(way, "ann").now is now


def test_a_rollback_that_interrupts_is_offered_with_its_version():
    shown = cluster(brought("a"), member("b"), rollout=rollout())
    assert offered(shown, run(advised.RollBack(now=True))) == (
        run(advised.RollBack(V("1.0"), now=True)),
    )


def test_many_blockers_that_advise_a_rollback_all_name_its_version():
    shown = cluster(brought("a"), member("b"), rollout=rollout())
    assert offered(shown, *[ROLL_BACK] * 30) == offered(shown, ROLL_BACK)


def test_a_failing_release_stays_a_concern_if_another_command_follows_the_rollback():
    shown = cluster(brought("a"), member("b", health=health()), rollout=rollout())
    way = run(advised.RollBack(V("1.0"))).before(ROLL_OUT_FIX)
    assert offered(shown, way) == (way.only(If.OLDER_WORKS),)


def test_a_repair_that_has_failed_only_its_verify_step_may_be_given_up():
    repair = at(TurnStep.VERIFY, TurnState.FAILED, version=V("1.0"), replaces_half=True)
    under_way = rollout(turn("a", abandoned=True, restores=True))
    shown = cluster(member("a", turn_progress=repair), rollout=under_way)
    assert offered(shown, SKIP_NOW) == (SKIP_NOW,)


def test_an_empty_store_leaves_advice_as_it_is():
    assert offered(snapshot(None), run(advised.Abort())) == (run(advised.Abort()),)


@pytest.mark.parametrize("members", [(), (member("a"),)])
def test_no_rollback_is_offered_before_the_cluster_has_formed(members):
    assert offered(snapshot(record(None), *members), run(advised.RollBack(V("1.0")))) == ()


def test_the_placeholder_for_a_working_release_is_never_taken_for_a_version():
    assert command_of(ROLL_OUT_FIX, "ann") is None


def test_advice_is_not_completed_before_the_cluster_has_formed():
    assert offered(snapshot(record(None), member("a")), ROLL_BACK) == (ROLL_BACK,)


@pytest.mark.parametrize(
    ("step", "state", "is_offered"),
    [
        (TurnStep.RESTART, TurnState.FAILED, True),
        (TurnStep.RESTART, TurnState.RUNNING, False),
        (TurnStep.INSTALL, TurnState.FAILED, False),
    ],
)
def test_such_a_repair_may_be_given_up_once_its_whole_release_has_failed(step, state, is_offered):
    repair = at(step, state, version=V("1.0"), before=V("2.0"), restores=True, replaces_half=True)
    turns = turn("a", abandoned=True, restores=True), turn("gone", id="3.11")
    shown = cluster(member("a", "2.0", turn_progress=repair), rollout=rollout(*turns))
    way = run(advised.Abort(now=True))
    assert offered(shown, way) == ((way,) if is_offered else ())


def test_advice_in_words_is_not_judged_as_the_command_that_it_resembles():
    way = replace(run(advised.Resume()), words="resume it on your platform")
    assert offered(cluster(member("a")), way) == (way,)


def test_a_conversion_back_is_checked_as_the_downgrade_that_it_is():
    command = command_of(run(advised.Downgrade(V("1.0"), convert_back=True)), "ann")
    assert (command.version, command.converts_back) == (V("1.0"), True)
