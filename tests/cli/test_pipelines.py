"""What a pipeline relies on: the queue, the named abort, its cluster and the exit status."""

import os
import subprocess
import sys
from contextlib import ExitStack

import pytest
from fake_node import MEMBERS, NOW_MS, RECORD, FakeNode, serving

from peerupgrade.api.discovery import find, publish, withdraw
from peerupgrade.cli import waiting
from peerupgrade.cli.change import until_active
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from peerupgrade.errors import ExitCode, RefusedError, UnavailableError
from tests.support.values import replace

OTHER = Rollout("4.12", V("2.0"), "ci-1", "", NOW_MS - 60_000)
PAUSED = replace(OTHER, pause=Hold("n1", "it is unhealthy", NOW_MS))
DONE = EndedRollout("4.12", V("2.0"), 1, 2)


def has(node, rollout=None, last=None, installed="1.0"):
    members = {name: replace(one, installed=V(installed)) for name, one in MEMBERS.items()}
    node.knows(record=replace(RECORD, rollout=rollout, rollout_end=last), members=members)


def at_each_poll(monkeypatch, *changes):
    left = iter(changes)

    async def next_poll():
        next(left, lambda: None)()

    monkeypatch.setattr(waiting, "next_poll", next_poll)


def started(node):
    return [one.version.text for one in node.asked if isinstance(one, StartRollout)]


# --- the queue ------------------------------------------------------------------------------------


def test_a_queued_start_waits_through_a_pause_and_a_rollback(node, run, monkeypatch):
    has(node, OTHER)
    back = replace(DONE, rollback=True)
    at_each_poll(monkeypatch, lambda: has(node, PAUSED), lambda: has(node, last=back))
    _, _, err = run("upgrade", "start", "1.5", "--queue")
    assert "waiting for the rollout to 2.0, started by ci-1" in err
    assert "paused: it is unhealthy" in err
    assert started(node) == ["1.5"]


def test_a_queued_start_gives_up_after_its_timeout(node, run):
    has(node, PAUSED)
    code, _, err = run("upgrade", "start", "2.1", "--queue", "--timeout", "0.1s")
    assert (code, started(node), "2.1 was not started" in err) == (ExitCode.NOT_SETTLED, [], True)


@pytest.mark.parametrize("last", [DONE, replace(DONE, aborted=True)], ids=["held", "aborted"])
def test_a_queued_start_never_takes_a_newer_release_back(node, run, monkeypatch, last):
    has(node, last=last, installed="2.0")
    code, _, err = run("upgrade", "start", "1.0", "--queue")
    assert (code, started(node), "newer release 2.0" in err) == (ExitCode.REFUSED, [], True)


@pytest.mark.parametrize(
    ("removal", "last"),
    [
        ({"rollback": True}, replace(DONE, rollback=True)),
        ({"downgrade": True, "version": V("1.0")}, replace(DONE, version=V("1.0"), downgrade=True)),
    ],
    ids=["rollback", "downgrade"],
)
def test_a_queued_start_does_not_bring_back_what_was_just_removed(
    node, run, monkeypatch, removal, last
):
    has(node, replace(OTHER, **removal), installed="2.0")
    at_each_poll(monkeypatch, lambda: has(node, last=last))
    code, _, err = run("upgrade", "start", "2.0", "--queue")
    assert (code, started(node), "was rejected" in err) == (ExitCode.REFUSED, [], True)


def test_a_refused_start_suggests_the_queue(node, run, monkeypatch):
    async def refuse(_command):
        raise RefusedError("the rollout to 2.0 is in progress", rule="rollout_under_way", hint="x")

    has(node, OTHER)
    monkeypatch.setattr(node, "run_command", refuse)
    code, _, err = run("upgrade", "start", "2.1")
    assert (code, "--queue" in err) == (ExitCode.REFUSED, True)


# --- an abort that names its version --------------------------------------------------------------


def test_the_node_decides_about_a_named_abort(node, run):
    assert run("upgrade", "abort", "2.0", "--mine", "--by", "ci-1")[0] == ExitCode.OK
    assert node.asked == [AbortRollout("ci-1", version=V("2.0"), owner="ci-1")]


@pytest.mark.parametrize(
    ("words", "rule", "code"),
    [
        (("2.0",), Rule.NOTHING_TO_ABORT, ExitCode.OK),
        (("2.0", "--rollback"), Rule.NOTHING_TO_ROLL_BACK, ExitCode.OK),
        (("2.0",), Rule.UNVERIFIED, ExitCode.REFUSED),
        (("--rollback",), Rule.NOTHING_TO_ROLL_BACK, ExitCode.REFUSED),
    ],
)
def test_only_a_named_abort_succeeds_with_nothing_to_do(node, run, words, rule, code):
    async def refuse(_command):
        raise RefusedError("it has ended", rule=rule)

    node.run_command = refuse
    found, _, err = run("upgrade", "abort", *words)
    assert (found, "nothing was changed: it has ended" in err) == (code, code == ExitCode.OK)


@pytest.mark.parametrize("words", [("",), ("--mine",)])
def test_an_abort_whose_version_is_missing_aborts_nothing(node, run, words):
    assert (run("upgrade", "abort", *words)[0], node.asked) == (ExitCode.USAGE, [])


# --- the cluster of a wait ------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("own_store", "cluster", "store"),
    [
        ("redis://127.0.0.1:1", "another", "redis://127.0.0.1:1"),
        ("redis://127.0.0.1:1", "blue", "redis://127.0.0.1:2"),
        ("", "another", ""),  # these nodes have started their own stores
        ("", "blue", "redis://127.0.0.1:2"),
    ],
)
@pytest.mark.parametrize("restarts", [False, True])
def test_a_wait_keeps_its_cluster(node, run, monkeypatch, own_store, cluster, store, restarts):
    (own,) = find()
    has(node, OTHER)

    def publish_own():
        return publish("blue", "n1", own.url, "secret", store=own_store)

    with ExitStack() as stack:
        url, _ = stack.enter_context(serving(FakeNode()))
        file = publish_own()
        at_each_poll(
            monkeypatch,
            lambda: publish(cluster, "a1", url, "secret", store=store),
            lambda: restarts and withdraw(file),
            lambda: (publish_own(), has(node, last=DONE)),
        )
        code, _, err = run("upgrade", "status", "--timeout", "10s")
    assert code == ExitCode.OK, err


def test_a_wait_for_a_change_tells_its_reason_once(node, run, monkeypatch):
    def acts_at(version, **state):
        versions = dict.fromkeys(("acting", "floor", "data"), V(version))
        return lambda: node.knows(record=replace(RECORD, **versions, **state), members={})

    unsettled = acts_at("2.0", settled_revision=0)
    unsettled()
    at_each_poll(monkeypatch, unsettled, unsettled, acts_at("2.0"))
    code, _, err = run("upgrade", "status", "--until-active", "2.0", "--timeout", "10s")
    assert (code, err.count("waiting: some nodes have not switched")) == (ExitCode.OK, 1)


def test_a_wait_for_a_change_reports_each_outage_once(node, run, monkeypatch):
    answers = iter([("a", None), None, None, ("a", None), None, ("", None)])

    async def what_is_missing(*_):
        if (missing := next(answers)) is None:
            raise UnavailableError("no answer")
        return missing

    at_each_poll(
        monkeypatch,
    )
    monkeypatch.setattr(until_active, "_what_is_missing", what_is_missing)
    code, _, err = run("upgrade", "status", "--until-active", "2.0")
    assert (code, err.count("no answer; trying again")) == (ExitCode.OK, 2)


def test_a_log_of_both_streams_has_the_verdict_after_the_screen(node, monkeypatch):
    monkeypatch.delenv("PYTHONUNBUFFERED", raising=False)
    has(node, last=replace(DONE, aborted=True))
    command = (sys.executable, "-m", "peerupgrade", "upgrade", "status", "--wait")
    done = subprocess.run(
        command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False
    )
    assert done.returncode == ExitCode.NOT_SETTLED
    lines = done.stdout.splitlines()
    assert any(line.startswith("last ") for line in lines)
    assert lines[-1].startswith("peerupgrade: ")


# --- a closed pipe --------------------------------------------------------------------------------


def without_reader(*words):
    reading, writing = os.pipe()
    os.close(reading)
    with os.fdopen(writing, "wb") as pipe:
        command = (sys.executable, "-m", "peerupgrade", *words)
        return subprocess.run(
            command, stdout=pipe, stderr=pipe, timeout=120, check=False
        ).returncode


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("history",), ExitCode.OK),
        (("watch",), ExitCode.OK),
        (("upgrade", "status", "--timeout", "0.1s", "--json"), ExitCode.NOT_SETTLED),
        (("upgrade", "logs", "n9"), ExitCode.NOT_FOUND),
        (("upgrade", "logs", "n1", "--follow"), ExitCode.OK),
    ],
    ids=str,
)
def test_a_reader_that_closes_the_pipe_does_not_change_the_exit_status(node, words, code):
    has(node, OTHER)
    assert without_reader(*words) == code
