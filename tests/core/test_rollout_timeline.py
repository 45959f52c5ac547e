"""What the history of a cluster says about its latest rollout."""

from peerupgrade.core.explain.rollout_timeline import (
    Part,
    StepTimes,
    latest_rollout,
    with_shown_steps,
)
from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from tests.core.builders import member, record, snapshot


def entries(*shown):
    """Return them as the store does, newest first."""
    keys = ("at_ms", "kind", "inputs")
    return [dict(zip(keys, (str(at_s * 1000), *what), strict=True)) for at_s, *what in shown][::-1]


EARLIER = ((1, "rollout to 1.0", ""), (2, "turn given", "a has 0.9"), (3, "rollout ended", "done"))
BEGUN = (
    *EARLIER,
    (10, "rollout to 2.0", ""),
    (11, "turn given", "a has 1.0; b has 1.0"),
    (21, "rollout paused", "b: install failed: no room; a: it is full"),
    (31, "retry of b", ""),
)


def upgrade(name, at_s, *steps):
    """Return the inputs of the end of a node upgrade whose steps the master has seen."""
    times = StepTimes()
    for begun_s, step, state in steps:
        progress = TurnProgress("1.2", V("2.0"), V("1.0"), step, state)
        times.member_changed(begun_s, member(name, "1.0", turn_progress=progress))
    done = Commit(0, 0, 0, 0, record(), "turn ended", f"{name}: undrain ended")
    return at_s, "turn ended", times.add_to(done).inputs


def test_steps_failures_and_pauses_have_their_times():
    steps = (
        (0, TurnStep.DRAIN, TurnState.RUNNING),
        (2, TurnStep.INSTALL, TurnState.RUNNING),
        (6, TurnStep.INSTALL, TurnState.FAILED),
        (16, TurnStep.UNDRAIN, TurnState.RUNNING),
        (19, TurnStep.UNDRAIN, TurnState.ENDED),
    )
    ended = (upgrade("b", 30, *steps), (32, "turn ended", "a: undrain ended"))
    shown = latest_rollout(entries(*BEGUN, *ended, (34, "rollout ended", "2.0, done")), None)
    assert (shown.title, shown.outcome, shown.lasted_s) == ("rollout to 2.0", "done", 24)
    assert shown.pauses == (Part("paused", 11, 21),)
    assert shown.nodes == {
        "a": (Part("", 1, 22),),  # its master has not seen the steps
        "b": (
            Part("drain", 1, 3),
            Part("install", 3, 7),
            Part("install failed", 7, 17),
            Part("undrain", 17, 20),
        ),
    }


def test_a_running_rollout_reaches_until_now():
    progress = TurnProgress("1.2", V("2.0"), V("1.0"), TurnStep.INSTALL)
    turns = (Turn("1.2", "b", V("2.0"), 11_000),)
    rollout = Rollout("1.1", V("2.0"), "ann", "", 10_000, turns=turns)
    busy = member("b", "1.0", turn_progress=progress, changed_at_ms=15_000)
    now = snapshot(record(rollout=rollout), busy, member("c", "1.0"), now_ms=40_000)
    ended = (30, "turn ended", "a: undrain ended")
    shown = latest_rollout(entries(*BEGUN, ended), now)
    assert (shown.outcome, shown.lasted_s) == ("", 30)
    assert shown.nodes["b"] == (Part("", 1, 5), Part("install", 5, 30))
    assert shown.nodes["c"] == ()


def test_there_may_have_been_no_rollout():
    assert latest_rollout(entries((1, "created", "")), None) is None


def test_the_history_shows_internal_steps_as_part_of_those_before_them():
    stored = "a: return 1.0 s; took: leave drain 1.0 s, leave 0.2 s; b return failed 3.0 s"
    shown = "a: return 1.0 s; took: leave drain 1.2 s; b verify failed 3.0 s"
    assert with_shown_steps(stored) == shown
