"""The live screen: what it shows in terminals of different sizes, and how it ends."""

import asyncio
import io
import os
import pty
import re
import select
import signal
import sys
import termios
import time

import pytest
from fake_node import HOLD, MEMBERS, NOW_MS, RECORD, FakeNode, serving
from rich.console import Console

from peerupgrade.cli.inspect.top import TopScreen, _ask
from peerupgrade.cli.options.target import Target
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.member import MembershipState, Slot
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.errors import ExitCode
from tests.support.process import popen
from tests.support.values import replace

TURN = Turn("4.13", "n2", V("2.0"), NOW_MS - 9000)
FAILED = TurnProgress("4.13", V("2.0"), V("1.0"), TurnStep.INSTALL, TurnState.FAILED, note="full")
ROLLOUT = Rollout("4.12", V("2.0"), "ann", "", NOW_MS - 60_000, turns=(TURN,))


@pytest.fixture
def screen(node):
    """The screen during a rollout in which the upgrade of n2 has failed; n3 to n40 only serve."""
    n2 = replace(MEMBERS["n2"], membership=MembershipState.AWAY, turn_progress=FAILED)
    others = {f"n{n}": replace(MEMBERS["n1"], id=f"n{n}") for n in range(3, 41)}
    node.knows(
        record=replace(RECORD, rollout=ROLLOUT, hold=HOLD),
        members={**MEMBERS, "n2": n2, **others},
        slots={"n2": Slot("n2", "rollout 4.12", NOW_MS, 1)},
    )
    blockers = tuple(find_blockers(node.the_report.snapshot, NOW_MS))
    node.the_report = replace(node.the_report, blockers=blockers)
    return TopScreen(asyncio.run(_ask(Target())))


def shown(screen, width, height):
    console = Console(file=io.StringIO(), width=width, height=height, highlight=False)
    console.print(screen)
    return console.file.getvalue().splitlines()


@pytest.mark.parametrize(("width", "height"), [(80, 24), (120, 40), (60, 12)])
def test_the_screen_fits_and_has_what_is_wrong(screen, width, height):
    lines = shown(screen, width, height)
    assert len(lines) <= height
    assert max(map(len, lines)) <= width
    assert any(re.match(r"n2 +away .*install failed", line) for line in lines)
    assert any(line.startswith("step_failed n2") for line in lines)


def test_members_that_serve_are_left_out_first(screen):
    small, large = shown(screen, 80, 24), shown(screen, 80, 80)
    assert any(re.match(r"\.\.\. +\d\d more", line) for line in small)
    assert sum(line.startswith("n") for line in large) == 40
    assert not any(line.startswith("...") for line in large)


def test_an_agent_that_is_away_is_named(screen):
    screen.problem = "the node at http://x does not answer"
    screen.answers = replace(screen.answers, at_s=time.monotonic() - 12)
    assert shown(screen, 120, 24)[1] == (
        "this is 12s old: the node at http://x does not answer; trying again"
    )


def test_without_a_terminal_it_is_the_status(node, run):
    assert run("top") == run("status", "--watch") == run("status")


@pytest.mark.parametrize(
    ("end", "code"),
    [(b"xq", ExitCode.OK), (signal.SIGINT, ExitCode.OK), (signal.SIGTERM, -signal.SIGTERM)],
)
def test_a_key_or_a_signal_ends_it_and_restores_the_terminal(end, code, monkeypatch):
    monkeypatch.setenv("PEERUPGRADE_TOKEN", "secret")
    with serving(FakeNode()) as (url, _):
        ours, theirs = pty.openpty()
        modes = termios.tcgetattr(ours)
        command = [sys.executable, "-m", "peerupgrade", "top", "--server", url]
        process = popen(command, stdin=theirs, stdout=theirs, stderr=theirs)
        os.close(theirs)
        output = b""
        while b"acting" not in output:
            assert select.select([ours], [], [], 30)[0]
            output += os.read(ours, 65536)
        if isinstance(end, bytes):
            os.write(ours, end)
        else:
            process.send_signal(end)
        while select.select([ours], [], [], 30)[0]:
            try:
                output += os.read(ours, 65536)
            except OSError:  # the terminal has no other end any more
                break
        assert process.wait(timeout=120) == code
        assert termios.tcgetattr(ours) == modes
        os.close(ours)
    assert output.endswith(b"\x1b[?1049l\x1b[?25h") or b"\x1b[?1049l" in output[-40:]
    assert b"Traceback" not in output
