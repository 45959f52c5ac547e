"""The node chooses what `rollback` and `downgrade start` mean; a repetition changes nothing."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import CompletedUpgrade, Downgrade, UpgradeInProgress
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY, Strategy
from peerupgrade.core.planning.going_back import (
    Course,
    course_of,
    default_version,
    has_gone_back,
    is_only_abort,
    was_lowered_last,
)
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import ConfigError
from tests.core.builders import V, member, record, snapshot
from tests.support.values import replace

BACK = StartDowngrade(V("1.0"), "ann", strategy=DEFAULT_STRATEGY)
TO_2 = Rollout("3.9", V("2.0"), "ann", "", 3, last_good=V("1.0"))
WENT_BACK = EndedRollout("3.9", V("1.0"), 10, 20, downgrade=True)
HOLD = Hold("ann", "slow", 5)


def cluster(acting, installed, *, ephemeral=False, **state):
    return snapshot(record(acting, **state), member("a", installed, ephemeral=ephemeral))


def course(seen, command=BACK, *, is_named=True, is_lowered=False):
    return course_of(seen, command, is_named=is_named, is_lowered=is_lowered)


def test_hosts_get_the_release_installed_even_after_the_version_was_lowered():
    assert course(cluster("2.0", "2.0")) == Course()
    assert course(cluster("1.0", "2.0", hold=HOLD), is_lowered=True) == Course()


def test_only_a_named_version_lowers_the_version_for_containers():
    containers = cluster("2.0", "2.0", ephemeral=True)
    assert course(containers) == Course(installs=False)
    assert course(containers, is_named=False) == Course()


@pytest.mark.parametrize("installed", ["2.0", "1.0"], ids=["before the deploy", "after it"])
def test_a_repetition_for_containers_follows_the_earlier_order(installed):
    lowered = cluster("1.0", installed, ephemeral=True, hold=HOLD)
    assert course(lowered, is_lowered=True) == Course(installs=False, is_lowered=True)
    assert course(lowered) == Course()  # which the rules then refuse


@pytest.mark.parametrize(
    ("state", "repeats"),
    [
        ({"rollout_end": WENT_BACK}, True),
        ({"rollout_end": replace(WENT_BACK, downgrade=False)}, True),
        ({"rollout_end": replace(WENT_BACK, aborted=True)}, False),
        ({"rollout": replace(TO_2, rollback=True)}, True),
        ({"rollout": replace(TO_2, version=V("1.0"), last_good=V("0.9"))}, True),
        ({"rollout": replace(TO_2, version=V("1.0"), last_good=V("0.9"), skipped=("a",))}, False),
        ({"rollout": replace(TO_2, version=V("1.0"), task="restart")}, False),
        ({}, False),
    ],
)
def test_a_repetition_for_hosts_follows_a_rollout_with_the_same_goal(state, repeats):
    seen = cluster("1.0", "1.0", **state)
    assert course(seen).repeats == (next(iter(state.values())) if repeats else None)


def test_the_default_is_the_release_before_the_last_upgrade():
    upgraded = cluster("2.0", "2.0", completion=CompletedUpgrade("1.0", "2.0", 1, 2))
    assert default_version(upgraded) == V("1.0")
    for seen in cluster("2.0", "2.0"), snapshot(None):
        with pytest.raises(ConfigError, match="knows no version before"):
            default_version(seen)


def test_there_is_no_default_right_after_an_automatic_rollback():
    automatic = EndedRollout("3.9", V("3.0"), 10, 20, rollback=True, cause="a has crashed")
    state = {"rollout_end": automatic, "completion": CompletedUpgrade("1.0", "2.0", 1, 2)}
    with pytest.raises(ConfigError, match=r"3\.0 is gone already"):
        default_version(cluster("2.0", "2.0", **state))
    assert default_version(cluster("2.0", "3.0", **state)) == V("2.0")


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ({"downgrade": Downgrade(V("1.0"), "ann", "", 1)}, True),
        ({"downgrade": Downgrade(V("0.9"), "ann", "", 1), "downgrades": 1}, False),
        ({"downgrades": 1, "hold": HOLD, "upgrade": UpgradeInProgress("1.0", 1)}, None),
        ({"downgrades": 1, "upgrade": UpgradeInProgress("1.0", 1)}, False),
        ({"downgrades": 1, "identity": "of another server"}, False),
        ({"hold": HOLD}, False),
    ],
)
def test_a_downgrade_is_repeated_only_while_it_is_in_force(state, expected):
    assert has_gone_back(cluster("1.0", "2.0", **state), V("1.0")) is expected


def test_the_history_tells_whether_the_version_has_fallen_or_risen_last():
    held = {"kind": "held", "before": "1.0", "after": "1.0"}
    lowered = {"kind": "downgraded", "before": "2.0", "after": "1.0"}
    raised = {"kind": "raised", "before": "0.9", "after": "1.0"}
    histories = [held, lowered, raised], [raised, lowered], [held]
    assert list(map(was_lowered_last, histories)) == [True, False, None]


def test_only_the_plain_rollback_of_a_running_rollout_counts_as_an_abort():
    running = cluster("1.0", "2.0", rollout=TO_2)
    assert is_only_abort(running, BACK)
    assert not is_only_abort(running, replace(BACK, skip=("a",)))
    assert not is_only_abort(running, replace(BACK, strategy=Strategy(budget=2)))
    assert not is_only_abort(running, replace(BACK, version=V("0.9")))
    assert not is_only_abort(cluster("2.0", "2.0"), BACK)
