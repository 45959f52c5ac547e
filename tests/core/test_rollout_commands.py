"""Rollouts: operator commands, and the rollbacks that they request."""

import pytest

from peerupgrade.adapters.memory_store import StoreState, execute
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.replies import Conflict, Done
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy, parse_options
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ChangeRollout,
    PauseRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    StartRollout,
    apply_command,
)
from peerupgrade.core.rollout.members import pending_members
from peerupgrade.core.rollout.transitions import rollout_decision
from peerupgrade.errors import ConfigError, RefusedError, UnknownMemberError
from tests.core.builders import V, member, next_member, record, snapshot
from tests.core.rollouts import (
    NOW_MS,
    at,
    brought,
    codes,
    ended,
    health,
    names,
    reason,
    refused,
    rollout,
    turn,
    view,
)
from tests.support.values import replace

# --- operator commands ----------------------------------------------------------------------------


def test_a_rollout_starts_once_and_only_if_it_is_needed():
    shown = view(member("a"), member("b", "2.0"), rollout=None)
    request = apply_command(shown, StartRollout(V("2.0"), "ann", "new", Strategy(budget=2)))
    assert (request.revision, request.kind, request.by) == (10, "rollout to 2.0", "ann")
    begun = Rollout("3.11", V("2.0"), "ann", "new", NOW_MS, Strategy(2), last_good=V("1.0"))
    assert request.rollout == begun
    without = apply_command(shown, StartRollout(V("2.0"), "ann", skip=("b",)))
    assert without.rollout.skipped == ("b",)
    with pytest.raises(UnknownMemberError):
        apply_command(shown, StartRollout(V("2.0"), "ann", skip=("nobody",)))
    assert refused(shown, StartRollout(V("1.0"), "ann")) == "nothing_to_do"
    assert refused(shown, StartRollout(V("0.9"), "ann")) == "installed_below_acting"
    assert refused(view(member("a")), StartRollout(V("3.0"), "ann")) == "rollout_under_way"
    assert refused(snapshot(record("")), StartRollout(V("2.0"), "ann")) == "forming"


def test_a_version_that_would_not_serve_is_refused():
    shown = view(member("a"), rollout=None)
    assert refused(shown, StartRollout(V("3.0"), "ann", lowest=V("2.0"))) == "lowest_above_acting"
    assert apply_command(
        shown, StartRollout(V("3.0"), "ann", lowest=V("1.0"))
    ).rollout.version == V("3.0")
    told = view(member("a"), member("b", "3.0", lowest="2.0"), rollout=None)
    assert refused(told, StartRollout(V("3.0"), "ann")) == "lowest_above_acting"
    behind = snapshot(record("2.0", data=V("1.0")), member("a", "2.0"))
    assert refused(behind, StartRollout(V("3.0"), "ann", lowest=V("2.0"))) == "lowest_above_data"


@pytest.mark.parametrize(
    "asked",
    [
        PauseRollout("ann", "lunch"),
        ResumeRollout("ann"),
        RetryNode("a", "ann"),
        SkipNode("a", "ann"),
        AbortRollout("x"),
    ],
)
def test_commands_need_a_rollout(asked):
    assert refused(view(member("a"), rollout=None), asked) == "no_rollout"


def test_a_command_based_on_an_older_record_is_refused():
    state = StoreState(record=record())
    state.members["a"] = member("a")
    request = apply_command(snapshot(record(), member("a")), StartRollout(V("2.0"), "ann"))
    late = replace(request, revision=request.revision - 1)
    assert isinstance(execute(state, late, NOW_MS, "server")[0], Conflict)
    assert isinstance(execute(state, request, NOW_MS, "server")[0], Done)
    assert state.record.rollout.version == V("2.0")


def test_a_retry_needs_a_failed_step_and_ends_its_pause():
    stopped = member("a", turn_progress=at(state=TurnState.FAILED))
    paused = rollout(turn(), pause=Hold("a", "a: install failed", 1))
    asked = apply_command(view(stopped, rollout=paused), RetryNode("a", "ann"))
    assert (asked.rollout.turns[0].attempt, asked.rollout.pause) == (2, None)
    by_ann = rollout(turn(), pause=Hold("ann", "lunch", 1))
    assert (
        apply_command(view(stopped, rollout=by_ann), RetryNode("a", "ann")).rollout.pause
        == by_ann.pause
    )
    assert refused(view(member("a", turn_progress=at()), rollout=paused), RetryNode("a", "x")) == (
        "nothing_to_retry"
    )
    with pytest.raises(UnknownMemberError):
        apply_command(view(stopped, rollout=paused), RetryNode("nobody", "ann"))


def test_resuming_needs_a_pause_and_no_failed_step():
    assert refused(view(member("a")), ResumeRollout("ann")) == "no_pause"
    stopped = member("a", turn_progress=at(state=TurnState.UNKNOWN))
    paused = rollout(turn(), pause=Hold("a", "why", 1))
    assert refused(view(stopped, rollout=paused), ResumeRollout("ann")) == "turn_stopped"


def test_a_member_skipped_in_time_is_not_upgraded():
    request = apply_command(view(member("a"), member("b")), SkipNode("a", "ann"))
    assert (request.rollout.skipped, request.rollout.turns) == (("a",), ())
    with pytest.raises(UnknownMemberError):
        apply_command(view(member("a")), SkipNode("nobody", "ann"))


# --- commands after other commands ----------------------------------------------------------------


def test_a_second_abort_does_not_change_a_rollback():
    shown = view(brought("a"), brought("b"), member("c"))
    back = apply_command(shown, AbortRollout("ann", rollback=True)).rollout
    rolling = view(*shown.members.values(), rollout=back)
    for again in (
        AbortRollout("bob"),
        AbortRollout("bob", now=True),
        AbortRollout("bob", rollback=True),
    ):
        assert refused(rolling, again) == "rolling_back"


def test_a_rollback_can_follow_an_abort():
    in_turn = rollout(turn("c"))
    shown = view(brought("a"), brought("b"), member("c"), rollout=in_turn)
    aborted = apply_command(shown, AbortRollout("ann")).rollout
    assert (aborted.aborted, aborted.turns[0].abandoned) == (1, 1)
    back = apply_command(
        view(*shown.members.values(), rollout=aborted), AbortRollout("bob", rollback=True)
    )
    assert (back.rollout.aborted, back.rollout.rollback) == (0, 1)
    over = view(*shown.members.values(), rollout=replace(back.rollout, turns=()))
    assert set(names(pending_members(over))) == {"a", "b"}


def test_a_rollback_can_follow_the_end_of_the_rollout_until_the_next_raise():
    drained = brought("a", health=health())
    over = view(drained, member("b"), member("c"), rollout=None, rollout_end=ended(aborted=True))
    request = apply_command(over, AbortRollout("ann", "slow", rollback=True))
    assert (request.kind, request.rollout.version) == ("rollout rolled back", V("2.0"))
    begun = view(*over.members.values(), rollout=request.rollout, slots=["a"])
    assert next_member(begun, NOW_MS).id == "a"
    given = rollout_decision(begun, NOW_MS, {"a"}).record.rollout.turns
    assert [(one.node, one.version) for one in given] == [("a", V("1.0"))]
    with pytest.raises(RefusedError, match=r"peerupgrade rollback 1\.0"):
        apply_command(over, AbortRollout("ann"))
    with pytest.raises(RefusedError, match=r"peerupgrade rollback 1\.0"):
        apply_command(
            replace(over, members={"a": drained, "b": member("b", "2.0")}),
            StartRollout(V("1.5"), "x"),
        )
    risen = view(drained, rollout=None, rollout_end=ended(), acting="2.0")
    assert refused(risen, AbortRollout("ann", rollback=True)) == "acting_risen"
    nobody = view(member("b"), rollout=None, rollout_end=ended())
    assert refused(nobody, AbortRollout("ann", rollback=True)) == "nothing_to_roll_back"


def test_a_rollback_includes_a_member_whose_rollback_was_abandoned():
    kept = member(
        "a",
        "2.0",
        turn_progress=TurnProgress("3.12", V("1.0"), V("2.0"), TurnStep.UNDRAIN, TurnState.ENDED),
    )
    skipped = rollout(rollback=True, skipped=("a",))
    assert names(pending_members(view(kept, rollout=skipped))) == []
    again = apply_command(view(kept, rollout=skipped), AbortRollout("ann", rollback=True)).rollout
    begun = view(kept, rollout=again, slots=["a"])
    assert rollout_decision(begun, NOW_MS, {"a"}).record.rollout.turns[0].version == V("1.0")


def test_a_release_that_sorts_before_its_candidate_is_explained():
    """Debian packages of many projects are named like this."""
    scheme = Scheme("debian")
    candidate, release = scheme.parse("2.0rc2"), scheme.parse("2.0")
    acts = replace(record(scheme=scheme.text), acting=candidate, floor=candidate)
    have = replace(member("a"), installed=candidate)
    with pytest.raises(RefusedError, match=r"sorts before its release only as 2\.0~rc2"):
        apply_command(snapshot(acts, have), StartRollout(release, "ann"))


HALF = {"turn_progress": at(state=TurnState.ENDED, partly_installed=True)}


@pytest.mark.parametrize("installed", ["1.0", "2.0rc1", "0.9", "2.0"])
def test_a_rollback_includes_every_member_whose_installation_has_begun(installed):
    begun = member("a", installed, **HALF)
    over = view(begun, member("b"), rollout=None, rollout_end=ended(aborted=True))
    for command in (AbortRollout("ann", rollback=True), StartRollout(V("1.0"), "ann")):
        back = apply_command(over, command).rollout
        assert back.rollback
        rolling = view(begun, member("b"), rollout=back, slots=["a"])
        (given,) = rollout_decision(rolling, NOW_MS, {"a"}).record.rollout.turns
        assert (given.node, given.version, given.restores) == ("a", V("1.0"), True)


def test_a_rollback_is_over_once_all_serve_with_what_they_had():
    restored = TurnProgress("3.12", V("1.0"), V("2.0"), TurnStep.UNDRAIN, restores=True)
    ended_ = replace(restored, state=TurnState.ENDED)
    drained = replace(restored, state=TurnState.DRAINED, note="503")
    back = rollout(rollback=True)
    for changes, waits in (
        ({"turn_progress": ended_}, False),
        ({"turn_progress": drained}, True),
        ({"turn_progress": ended_, "membership": MembershipState.AWAY}, True),
    ):
        shown = view(member("a", **changes), member("b"), rollout=back)
        step = rollout_decision(shown, NOW_MS, ())
        assert (step is None) == waits
        if waits:
            assert "nodes left: a" in reason(shown, "rollout").evidence
            assert any(one.subject == "a" for one in find_blockers(shown, NOW_MS))
            left = apply_command(shown, SkipNode("a", "ann")).rollout
            over = view(*shown.members.values(), rollout=left)
            assert rollout_decision(over, NOW_MS, ()).kind is DecisionKind.ROLLOUT_ENDED


def test_a_node_that_is_left_out_does_not_keep_half_of_a_version():
    broken = member("a", turn_progress=at(state=TurnState.FAILED, partly_installed=True))
    shown = view(broken, member("b"), rollout=rollout(turn(), failures=1))
    left = rollout_decision(shown, NOW_MS, ()).record.rollout
    assert (left.failed, left.turns[0].abandoned, left.turns[0].restores) == (("a",), True, True)
    again = at(
        state=TurnState.FAILED, version=V("1.0"), restores=True, partly_installed=True, attempt=2
    )
    shown = view(member("a", turn_progress=again), member("b"), rollout=left)
    left = rollout_decision(shown, NOW_MS, ()).record.rollout
    assert (left.failed, left.pause, left.turns[0].restores) == (("a",), None, False)


def test_a_failed_installation_of_the_earlier_version_can_be_retried():
    failed = at(state=TurnState.FAILED, version=V("1.0"), restores=True, attempt=2)
    given = turn(abandoned=True, restores=True)
    shown = view(member("a", turn_progress=failed), rollout=rollout(given, rollback=True))
    assert reason(shown, "step_failed").subject == "a"
    assert rollout_decision(shown, NOW_MS, ()).kind is DecisionKind.ROLLOUT_PAUSED
    (again,) = apply_command(shown, RetryNode("a", "ann")).rollout.turns
    assert again.attempt == 3


def test_a_repeated_rollback_says_what_is_left_and_a_late_one_what_was_done():
    rolling = view(brought("a"), member("b"), rollout=rollout(rollback=True))
    with pytest.raises(RefusedError, match="nodes left: a"):
        apply_command(rolling, AbortRollout("bob", rollback=True))
    work = TurnProgress("3.12", V("1.0"), V("2.0"), TurnStep.UNDRAIN, TurnState.ENDED)
    over = view(member("a", turn_progress=work), rollout=None, rollout_end=ended(rollback=True))
    with pytest.raises(RefusedError, match="a got the last good release back"):
        apply_command(over, AbortRollout("bob", rollback=True))


def test_a_repeated_rollback_continues_running_ones():
    back = rollout(turn("a", version="1.0"), rollback=True, skipped=("b",))
    again = apply_command(
        view(brought("a"), brought("b"), rollout=back), AbortRollout("ann", rollback=True)
    )
    assert again.rollout.turns == back.turns


@pytest.mark.parametrize(
    "asked",
    [
        AbortRollout("bob"),
        ChangeRollout({"budget": 2}, "bob"),
        PauseRollout("bob", "lunch"),
        ResumeRollout("bob"),
        RetryNode("a", "bob"),
        SkipNode("b", "bob"),
        SkipNode("a", "bob"),
    ],
    ids=str,
)
def test_impossible_commands_after_an_abort_are_refused(asked):
    aborted = rollout(turn("a", abandoned=True), aborted=True)
    assert (
        refused(view(member("a", turn_progress=at()), member("b"), rollout=aborted), asked)
        == "aborted"
    )


def test_changes_without_effect_on_a_rollback_are_refused():
    back = rollout(rollback=True)
    assert (
        refused(view(brought("a"), rollout=back), ChangeRollout({"soak_ms": 0}, "x"))
        == "rolling_back"
    )
    asked = ChangeRollout({"budget": 2, "soak_ms": 0}, "x")
    assert apply_command(view(brought("a"), rollout=back), asked).rollout.strategy.budget == 2


def test_a_paused_rollback_continues_despite_unhealthy_members():
    paused = rollout(rollback=True, pause=Hold("ann", "looking", 1))
    ill = view(brought("a", health=health()), rollout=paused)
    assert apply_command(ill, ResumeRollout("ann")).rollout.pause is None


def test_an_operator_can_skip_a_member_that_the_rollout_skipped():
    left = rollout(skipped=("a",), failed=("a",), failures=1)
    shown = view(member("a", health=health()), member("b"), rollout=left)
    assert next_member(shown, NOW_MS) is None
    request = apply_command(shown, SkipNode("a", "ann"))
    again = view(*shown.members.values(), rollout=request.rollout)
    assert next_member(again, NOW_MS).id == "b"
    assert refused(again, SkipNode("a", "ann")) == "skipped"


@pytest.mark.parametrize(
    ("asked", "is_back"),
    [
        (SkipNode("a", "ann", now=True), False),
        (AbortRollout("ann", now=True), False),
        (AbortRollout("ann", rollback=True, now=True), True),
    ],
    ids=str,
)
def test_each_interrupt_ends_the_running_step(asked, is_back):
    shown = view(member("a", turn_progress=at()), member("b"), rollout=rollout(turn("a")))
    first = apply_command(shown, asked).rollout
    assert (first.turns[0].abandoned, first.turns[0].interrupts) == (1, 1)
    assert first.rollback == is_back
    second = apply_command(view(*shown.members.values(), rollout=first), asked).rollout
    assert second.turns[0].interrupts == 2


def test_no_rollout_starts_during_a_downgrade():
    asked = Downgrade(V("1.0"), "bob", "slow", 1)
    shown = view(member("a"), rollout=None, rollout_end=ended(), downgrade=asked)
    assert refused(shown, StartRollout(V("2.0"), "ann")) == "downgrade_under_way"
    assert refused(shown, AbortRollout("ann", rollback=True)) == "downgrade_under_way"


@pytest.mark.parametrize("canary", [2, 3, 9])
def test_a_canary_of_all_nodes_pauses_before_the_raise(canary):
    members = [brought("a"), brought("b", "3.11")]
    waits = view(*members, rollout=rollout(canary=canary))
    assert [one.code for one in raise_blockers(waits, NOW_MS)] == ["rollout_paused"]
    step = rollout_decision(waits, NOW_MS, ())
    assert (step.kind, step.record.rollout.pause.by) == (DecisionKind.ROLLOUT_PAUSED, "canary")
    paused = view(*members, rollout=step.record.rollout)
    assert rollout_decision(paused, NOW_MS, ()) is None
    assert [one.code for one in raise_blockers(paused, NOW_MS)] == ["rollout_paused"]
    assert codes(paused) == [("rollout", ""), ("rollout_paused", "")]
    resumed = view(*members, rollout=apply_command(paused, ResumeRollout("ann")).rollout)
    assert raise_blockers(resumed, NOW_MS) == []
    assert rollout_decision(resumed, NOW_MS, ()).kind is DecisionKind.ROLLOUT_ENDED


def test_a_rollback_names_no_version_to_install():
    returned = member(
        "b",
        turn_progress=TurnProgress("3.12", V("1.0"), V("2.0"), TurnStep.UNDRAIN, TurnState.ENDED),
    )
    for back in (rollout(rollback=True), rollout(rolling_back=("b",), skipped=("b",))):
        shown = view(brought("a"), returned, rollout=back)
        assert "older_version" not in dict(codes(shown))


def test_a_new_rollout_can_undo_an_aborted_one():
    over = view(
        brought("a", health=health()), member("b"), rollout=None, rollout_end=ended(aborted=True)
    )
    back = apply_command(over, StartRollout(V("1.0"), "ann")).rollout
    assert (back.rollback, back.version) == (1, V("2.0"))
    begun = view(*over.members.values(), rollout=back, slots=["a"])
    assert rollout_decision(begun, NOW_MS, {"a"}).record.rollout.turns[0].version == V("1.0")
    assert refused(over, StartRollout(V("1.0"), "ann", skip=("a",))) == "nothing_to_do"
    plan = make_plan(over, PlanRequest(V("1.0"), current_blockers=find_blockers(over, NOW_MS)))
    assert (plan.ok, [one.member.id for one in plan.order]) == (True, ["a"])
    by_hand = view(member("a", "2.0"), member("b"), rollout=None, rollout_end=ended(aborted=True))
    assert apply_command(by_hand, StartRollout(V("1.0"), "ann")).rollout.rollback


@pytest.mark.parametrize("budget", ["0", "1001", "101%", "5%\n", "7\n"])
def test_a_budget_is_a_number_of_nodes_or_a_percentage(budget):
    with pytest.raises(ConfigError, match="invalid budget"):
        parse_options({"budget": budget})


def test_a_member_that_was_outdated_before_goes_back_with_the_others():
    late = at(TurnStep.UNDRAIN, TurnState.ENDED, before=V("0.9"))
    shown = view(member("b", "2.0", turn_progress=late), member("c"))
    back = apply_command(shown, AbortRollout("ann", rollback=True)).rollout
    begun = view(*shown.members.values(), rollout=back, slots=["b"])
    (given,) = rollout_decision(begun, NOW_MS, {"b"}).record.rollout.turns
    assert (given.node, given.version) == ("b", V("1.0"))


def test_nobody_is_asked_to_install_what_was_rolled_back():
    left = ended(rollback=True, skipped=("b",))
    shown = view(member("a"), member("b", "2.0"), rollout=None, rollout_end=left)
    (found,) = [one for one in find_blockers(shown, NOW_MS) if one.subject == "a"]
    assert found.evidence.endswith("2.0 was rejected, and is on b")
    assert "install 2.0" not in found.remedy


def test_a_paused_rollout_is_not_left_alone():
    stopped = view(member("a"), rollout=rollout(pause=Hold("ann", "looking", 1)))
    with pytest.raises(RefusedError) as found:
        apply_command(stopped, StartRollout(V("3.0"), "ann"))
    assert "upgrade abort, then repeat this command" in found.value.hint
    assert "no action needed" not in found.value.hint
