"""A command that names a rollout is refused once the cluster has moved on."""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ForRollout,
    PauseRollout,
    ResumeRollout,
    RetryNode,
    SkipNode,
    apply_command,
)
from peerupgrade.core.rollout.named_rollout import NamedRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.core.builders import V, member, snapshot
from tests.core.rollouts import brought, ended, refused, rollout, view

RUNNING, ENDED = NamedRollout("3.9", "running"), NamedRollout("3.9", "ended")


def running(**how):
    return view(brought("a"), member("b"), rollout=rollout(**how))


def after(last):
    return view(brought("a"), member("b"), rollout=None, rollout_end=last)


@pytest.mark.parametrize(
    "command",
    [
        AbortRollout("bob"),
        PauseRollout("bob", "errors"),
        ResumeRollout("bob"),
        RetryNode("b", "bob"),
        SkipNode("b", "bob"),
        EndBake("bob"),
        StartDowngrade(V("1.0"), "bob"),
    ],
)
@pytest.mark.parametrize(
    ("named", "shown"),
    [
        pytest.param(RUNNING, running(id="3.20"), id="a second attempt at the same version"),
        pytest.param(RUNNING, running(rollback=True), id="it is being rolled back"),
        pytest.param(RUNNING, after(ended()), id="it has ended"),
        pytest.param(RUNNING, snapshot(None), id="the store was wiped"),
        pytest.param(ENDED, running(id="3.20"), id="the next one has begun"),
        pytest.param(NamedRollout("", "ended"), after(ended()), id="the first one has ended"),
    ],
)
def test_it_changes_nothing_but_the_rollout_that_was_seen(named, shown, command):
    assert refused(shown, ForRollout(named, command)) == "other_rollout"


@pytest.mark.parametrize(
    ("named", "shown", "command"),
    [
        (RUNNING, running(pause=Hold("eve", "stop", 1)), AbortRollout("bob")),
        (RUNNING, running(task="restart"), PauseRollout("bob", "errors")),
        (NamedRollout("3.9", "rolling_back"), running(rollback=True), SkipNode("a", "bob")),
        (ENDED, after(ended()), StartDowngrade(V("1.0"), "bob")),
        (NamedRollout("", "ended"), after(None), StartDowngrade(V("1.0"), "bob")),
    ],
)
def test_otherwise_the_name_makes_no_difference(named, shown, command):
    assert apply_command(shown, ForRollout(named, command)) == apply_command(shown, command)
