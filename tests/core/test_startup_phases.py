"""How a node judges the startup of its application (R33, R68)."""

import pytest

from peerupgrade.core.model.member import StartupNeed
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.raising.schema_bake import announcement
from peerupgrade.core.raising.startup import Phase, Sign, Startup, is_upgrade_due
from tests.core.builders import member, record, snapshot
from tests.core.programs import before, having, migrating

AHEAD = snapshot(record(), member("a", "2.0"))
RISEN = snapshot(migrating(), member("a", "2.0"))
IDLE = snapshot(record(), member("a"))


def starting(*signs, is_integrated=False):
    startup = Startup()
    startup.begin(is_integrated=is_integrated)
    for sign in signs:
        startup.see(sign)
    return startup


def ask(startup, state, *times_s):
    """Let the application ask for the version before each look at its slow startup."""
    for now_s in times_s:
        startup.has_asked = True
        startup.judge_slow(now_s, state, listens=False)
    return startup.phase


def test_nothing_is_held_back_unless_a_startup_is_expected():
    stopped = starting()
    assert stopped.is_expected
    stopped.forget()
    for startup in (Startup(), stopped):
        assert not any((startup.is_expected, startup.is_pending, startup.holds_back))
        assert startup.seems_to_serve


@pytest.mark.parametrize(
    ("signs", "is_integrated", "need", "holds_back", "is_pending", "serves"),
    [
        ([], False, None, True, True, False),
        ([Sign.SLOW_BESIDE_HOOK], False, StartupNeed.HOOKS, True, True, False),
        (
            [Sign.SLOW_AND_WATCHING, Sign.SLOW_BESIDE_HOOK],
            False,
            StartupNeed.RAISE,
            True,
            True,
            False,
        ),
        ([Sign.WAITS_FOR_VERSION], False, None, False, True, True),
        ([Sign.WAITS_FOR_VERSION], True, StartupNeed.RAISE, True, True, False),
        ([Sign.WAITS_FOR_DATA], True, None, False, True, False),
        ([Sign.WORKS_AFTER_RAISE], False, None, False, False, True),
        ([Sign.WORKS_AFTER_RAISE], True, None, True, True, False),
        ([Sign.REPORTED], True, None, False, False, True),
    ],
)
def test_the_furthest_sign_says_how_far_the_upgrade_may_go(
    signs, is_integrated, need, holds_back, is_pending, serves
):
    startup = starting(*signs, is_integrated=is_integrated)
    assert (startup.need, startup.holds_back) == (need, holds_back)
    assert (startup.is_pending, startup.seems_to_serve) == (is_pending, serves)


def test_a_pending_startup_is_continued_and_a_finished_one_starts_over():
    startup = starting(Sign.SLOW_BESIDE_HOOK, is_integrated=True)
    startup.wait_ended(0, has_waited=True)
    startup.begin()
    assert startup.phase is Phase.ALLOWS_HOOKS
    startup.see(Sign.WAITS_FOR_VERSION)
    assert startup.phase is Phase.ALLOWS_RAISE  # it is still that of an integration
    startup.see(Sign.REPORTED)
    startup.begin()
    startup.tick(100)
    assert startup.phase is Phase.HOLDS_ALL


@pytest.mark.parametrize(
    ("is_integrated", "has_waited", "phase"),
    [
        (False, False, Phase.SUCCEEDED),
        (True, True, Phase.ALLOWS_ALL),
        (True, False, Phase.HOLDS_ALL),
    ],
)
def test_a_startup_moves_on_20_seconds_after_its_first_wait(is_integrated, has_waited, phase):
    startup = starting(is_integrated=is_integrated)
    startup.wait_ended(5, has_waited=has_waited)
    startup.wait_ended(15, has_waited=has_waited)
    startup.tick(24.9)
    assert startup.phase is Phase.HOLDS_ALL
    startup.tick(25)
    assert startup.phase is phase


@pytest.mark.parametrize(
    ("state", "listens", "need"),
    [
        (AHEAD, True, StartupNeed.RAISE),
        (AHEAD, False, None),
        (snapshot(record(), having("a", before())), False, StartupNeed.HOOKS),
        (snapshot(record(), having("a", before(version="1.0"))), False, None),
        (snapshot(record(), having("a", before()), member("old")), True, None),
        (None, True, None),
    ],
)
def test_a_slow_startup_allows_only_what_it_could_be_waiting_for(state, listens, need):
    startup = starting()
    startup.judge_slow(20, state, listens=listens)
    assert (startup.need, startup.holds_back, startup.seems_to_serve) == (need, True, False)


@pytest.mark.parametrize("is_integrated", [False, True])
def test_asking_for_the_version_allows_the_raise_but_never_ends_a_startup_before_it(is_integrated):
    startup = starting(is_integrated=is_integrated)
    assert ask(startup, AHEAD, 20, 100) is Phase.ALLOWS_RAISE
    assert startup.seems_to_serve is not is_integrated


@pytest.mark.parametrize("state", [IDLE, None])
def test_asking_proves_nothing_while_no_upgrade_waits(state):
    assert ask(starting(), state, 20, 100) is Phase.HOLDS_ALL


def test_a_startup_succeeds_if_it_still_asks_20_seconds_after_the_raise():
    startup = starting()
    ask(startup, AHEAD, 20, 100)
    assert ask(startup, RISEN, 101, 119) is Phase.ALLOWS_RAISE
    assert ask(startup, RISEN, 120) is Phase.SUCCEEDED


def test_a_startup_that_has_asked_only_right_after_the_raise_may_be_hanging():
    startup = starting()
    ask(startup, RISEN, 100, 109)
    startup.judge_slow(1000, RISEN, listens=False)
    assert startup.phase is Phase.HOLDS_ALL


@pytest.mark.parametrize(("other", "is_due"), [("new", True), ("old", False)])
def test_a_contraction_may_wait_for_a_startup_unless_a_rival_release_runs(other, is_due):
    failure = SwitchObstacle.DUE_CONTRACTION.value
    waiting = member("a", steps={announcement("", "new"): ()}, failure=failure)
    state = snapshot(record(), waiting, member("b", steps={announcement("", other): ()}))
    assert is_upgrade_due(state) is is_due


def test_no_upgrade_is_due_without_members():
    assert not is_upgrade_due(snapshot(migrating()))
