"""Which members a rollout lists, which it has changed, and which still need a turn."""

import pytest

from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.rollout.members import (
    awaiting_repair,
    broken_by_rollout,
    changed_members,
    has_rejected_release,
    members_not_back,
    names_in_turn,
    nodes_left,
    pending_members,
    pending_names,
    rollout_names,
    target_version,
    upgraded_names,
    version_before,
)
from tests.core.builders import V, member, snapshot
from tests.core.rollouts import at, brought, ended, health, names, rollout, turn, view

EARLIER = "2.5"  # a turn from before the rollout
BACK = {"version": V("1.0"), "before": V("2.0"), "restores": True}
REJECTED = ended("1.5", aborted=True, given_up=(V("1.5"),))


def after_turn(name, installed, state=TurnState.ENDED, **progress):
    return member(name, installed, turn_progress=at(TurnStep.UNDRAIN, state, **progress))


def order(*members, last=None, **how):
    return names(pending_members(view(*members, rollout=rollout(**how), rollout_end=last)))


def test_a_member_that_has_left_during_its_turn_is_not_listed():
    assert rollout_names(view(member("b"), rollout=rollout(turn("a")))) == {"b"}


def test_an_ephemeral_node_is_listed_if_it_has_had_a_turn():
    members = [member(name, ephemeral=True) for name in "ab"]
    assert rollout_names(view(*members, rollout=rollout(turn("a")))) == {"a"}


def test_labels_that_are_no_numbers_are_sorted_as_text():
    members = member("a", labels={"wave": "late"}), member("b", labels={"wave": "early"})
    assert order(*members, order_by="wave") == ["b", "a"]


@pytest.mark.parametrize(("labels", "first"), [({}, "b"), ({"upgrade": "last"}, "a")])
def test_a_rejected_release_is_replaced_first_unless_its_member_is_labelled_last(labels, first):
    assert order(member("a"), member("b", "1.5", labels=labels), last=REJECTED)[0] == first


def test_a_restart_does_not_treat_a_rejected_release_as_broken():
    shown = view(rollout=rollout(task="restart"), rollout_end=REJECTED)
    assert not has_rejected_release(shown.record, member("a", "1.5"))


def test_a_rollback_begins_with_members_that_got_the_release_elsewhere_and_goes_on_in_reverse():
    members = brought("a", "3.10"), brought("b", "3.11"), brought("c", EARLIER), member("d", "2.0")
    assert order(*members, rollback=True) == ["c", "d", "b", "a"]


def test_a_downgrade_lists_its_members_before_it_has_lowered_the_acting_version():
    assert order(member("a"), version=V("0.9"), downgrade=True, lowers_later=True) == ["a"]


@pytest.mark.parametrize(
    ("installed", "progress", "pending"),
    [
        pytest.param("2.0", {"turn": EARLIER}, [], id="complete"),
        pytest.param("2.0", {"turn": EARLIER, "partly_installed": True}, ["a"], id="partial"),
        pytest.param(
            "3.0", {"turn": EARLIER, "version": V("3.0"), "partly_installed": True}, [], id="newer"
        ),
    ],
)
def test_an_upgrade_repeats_only_a_partial_install_of_its_own_release(installed, progress, pending):
    assert order(after_turn("a", installed, **progress)) == pending


@pytest.mark.parametrize(("turn_id", "pending"), [("3.10", ["a"]), (EARLIER, [])])
def test_only_the_rollback_that_skipped_a_prepare_step_gives_a_second_turn(turn_id, pending):
    back = after_turn("a", "1.0", TurnState.DRAINED, turn=turn_id, skipped_prepare=True, **BACK)
    assert order(back, rollback=True) == pending


def test_a_rollback_returns_a_member_to_its_own_build_of_the_good_release():
    other_build = after_turn("a", "1.0+x86", before=V("1.0+arm"))
    assert order(other_build, rollback=True, last_good=V("1.0+x86")) == ["a"]


def test_a_task_keeps_the_release_that_each_member_has():
    restart = rollout(version=V("1.0"), task="restart")
    assert target_version(view(rollout=restart).record, restart, member("a", "1.5")) == V("1.5")


@pytest.mark.parametrize(("turn_id", "repairs"), [(EARLIER, {"a"}), ("3.10", set())])
def test_a_broken_member_awaits_repair_until_this_rollback_has_tried_it(turn_id, repairs):
    broken = after_turn("a", "2.0", TurnState.DRAINED, turn=turn_id, **BACK)
    assert awaiting_repair(view(broken, rollout=rollout(rollback=True))) == repairs


def test_no_member_awaits_repair_in_an_upgrade():
    assert not awaiting_repair(view(member("a", health=health())))


@pytest.mark.parametrize(
    ("installed", "progress", "before"),
    [
        pytest.param("2.0", {}, V("1.0"), id="upgraded"),
        pytest.param("1.0", BACK, None, id="rolled back"),
        pytest.param("2.0", {"partly_installed": True}, None, id="partial install"),
        pytest.param("1.5", {"version": V("1.5")}, None, id="another release"),
    ],
)
def test_a_rollout_inherits_only_the_complete_upgrades_of_the_aborted_one(
    installed, progress, before
):
    changed = after_turn("a", installed, turn=EARLIER, **progress)
    assert version_before(rollout(continues="2.1"), changed) == before


def test_a_member_whose_turn_has_ended_without_the_release_is_not_upgraded():
    assert upgraded_names(view(after_turn("a", "1.0"), brought("b", "3.11"))) == {"b"}


def test_a_rollout_answers_only_for_the_members_that_it_has_changed():
    shown = view(brought("a", health=health()), brought("b", EARLIER, health=health()))
    assert names(changed_members(shown, shown.record.rollout)) == ["a"]
    assert broken_by_rollout(shown) == {"a"}


def test_an_upgrade_does_not_wait_for_a_drained_member_as_a_rollback_does():
    assert not members_not_back(view(after_turn("a", "2.0", TurnState.DRAINED)))


def test_a_drained_member_is_either_waiting_for_its_rollback_or_waiting_to_serve():
    waiting = after_turn("a", "2.0", TurnState.DRAINED)
    back = after_turn("b", "1.0", TurnState.DRAINED, turn="3.11", **BACK)
    shown = view(waiting, back, rollout=rollout(rollback=True))
    assert (pending_names(shown), names(members_not_back(shown))) == ({"a"}, ["b"])


def test_a_member_that_was_skipped_after_its_install_step_needs_no_other_turn():
    unverified = at(TurnStep.UNDRAIN, TurnState.ENDED, partly_installed=True)
    assert not pending_names(view(member("a", "2.0", turn_progress=unverified)))


def test_a_member_without_the_ordering_label_comes_after_those_with_a_text():
    assert order(member("a"), member("b", labels={"tier": "web"}), order_by="tier") == ["b", "a"]


def test_a_rollback_removes_the_bad_release_before_it_updates_an_outdated_member():
    assert order(member("a"), brought("b"), rollback=True, last_good=V("1.5")) == ["b", "a"]


def test_a_member_that_has_lost_the_release_since_its_turn_gets_another():
    assert order(after_turn("a", "1.0")) == ["a"]


def test_a_continued_rollout_does_not_inherit_a_turn_from_before_the_aborted_one():
    shown = view(brought("a", EARLIER), brought("b", "3.5"), rollout=rollout(continues="3.1"))
    assert upgraded_names(shown) == {"b"}


def test_a_member_that_has_left_during_its_turn_is_still_named_as_unfinished():
    assert nodes_left(view(member("b"), rollout=rollout(turn("a")))) == "a, b"


def test_an_empty_store_has_no_members_in_a_rollout():
    empty = snapshot(None, member("a"))
    assert not names_in_turn(empty)
    assert not members_not_back(empty)
    assert not broken_by_rollout(empty)


def test_no_label_affects_the_order_unless_the_rollout_names_it():
    assert order(member("a"), member("b", labels={"": "1", "tier": "1"})) == ["a", "b"]


def test_among_the_members_that_are_labelled_last_the_master_keeps_its_place():
    last = {"labels": {"upgrade": "last"}}
    shown = view(member("a", **last), member("b", **last), master="a")
    assert [one.id for one in pending_members(shown)] == ["a", "b"]
