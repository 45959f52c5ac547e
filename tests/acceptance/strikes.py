"""Rollouts in which something is killed: `scripts/strikes [--runs N] [--jobs N] [--only WORDS]`.

Three agents, each with a command for every step. In the middle of a step of one node, or as it
leaves or returns, that node, the master, the store, or two of them are killed at once, and started
again; or the node is told twice to stop, the store is full for a while, or what the node runs dies,
and does for a while what no program should. That happens on the way to the version, or on the way
back, once somebody wants all to return. The rollout must end as if nothing had been: every node at
the version, no step run twice, never two nodes down, never two programs of one node.
Who is killed, on which way, in which step, and whether before or after the step has done its work,
goes round in a fixed order.
"""

import argparse
import asyncio
import contextlib
import io
import itertools
import json
import multiprocessing
import os
import shlex
import signal
import statistics
import sys
import tempfile
import time
from collections import Counter, defaultdict
from dataclasses import dataclass
from pathlib import Path

import pytest
from redis.asyncio import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import Agents, eventually

PREPARE = "prepare"  # only on the way to a version, and on all nodes before any is drained
CHECK = "check"  # a number is measured, after the upgrade of a node and before that of the next one
PROBATION = "probation"  # all nodes have the version, and its provisional behaviour is on
STEPS = ("drain", "install", "restart", "verify", "undrain")
OWN = ("leave", "return")  # done by the node itself: no command runs
WAYS = ("there", "back")
VICTIMS = (
    ("node",),
    ("master",),
    ("store",),
    ("node", "master"),
    ("node", "store"),
    ("node told twice",),
    ("full store",),
    ("program",),
)
PROGRAM = Path(__file__).parents[1] / "chaos" / "program.py"
BEHAVIOURS = ("dies soon", "daemonizes", "ignores signals", "leaves children")
MOMENTS = ("before", "after")
_NAMES = ("a", "b", "c")
_WITHIN_S = 90.0
_AWAY_S = 0.3  # a store that is killed stays away for so long
_FULL_S = 1.0  # what is full or misbehaves does so for so long


@dataclass(frozen=True)
class Strike:
    """What is killed, in which step, before, in or after its work, in an upgrade or a rollback."""

    victims: tuple
    step: str
    moment: str
    way: str

    def __str__(self):
        where = "" if self.way == "there" else ", on the way back"
        return f"{' and '.join(self.victims)}, {self.moment} the work of {self.step}{where}"

    @property
    def version(self):
        """The version of the turns in which it strikes."""
        return "2.0" if self.way == "there" else "1.0"


STRIKES = (
    tuple(
        Strike(victims, step, MOMENTS[(at + turn) % 2], way)
        for turn, way, victims, (at, step) in itertools.product(
            (0, 1), WAYS, VICTIMS, enumerate((*STEPS, *OWN))
        )
        if victims != ("program",) or step != "restart"  # the agent restarts what it runs
    )
    + tuple(
        Strike(victims, step, moment, "there")
        for step, moment, victims in itertools.product((PREPARE, CHECK), MOMENTS, VICTIMS)
    )
    + tuple(Strike(victims, PROBATION, "in", "there") for victims in VICTIMS)
)
# A program that is killed would otherwise count as a bad release, and be rolled back.
_START = ("upgrade", "start", "2.0", "--on-unhealthy", "pause")
_SAMPLES = 2
_PROBATION = "5s"
_CHECKS = """
[[checks]]
name = "errors"
command = {command}
at_most = 0
samples = {samples}
interval_s = 0.2
"""


class Struck:
    """One rollout; `problems` is empty if it ended as it has to.

    Args:
        strike: what happens in it.
        server: the store, running.
        agents: of the cluster, none of them started.
    """

    def __init__(self, strike, server, agents):
        self.strike, self.server, self.agents = strike, server, agents
        self.told = agents.directory / "steps"  # by all nodes, in order
        self.within, self.once = agents.directory / "within", agents.directory / "once"
        self.problems = []
        self.runs = "program" in strike.victims
        self.steps = [step for step in STEPS if step != "restart" or not self.runs]
        self.prepares, self.checks = strike.step == PREPARE, strike.step == CHECK
        if strike.step in OWN:
            agents.command = (sys.executable, "-m", "tests.acceptance.held")

    async def run(self):
        await self._form()
        if self.strike.step == PROBATION:
            await self._asks(*_START, "--probation", _PROBATION)
            await eventually(self._is_on_probation, _WITHIN_S)
            self.within.write_text(_NAMES[1])
        elif self.strike.way == "there":
            await self._asks(*_START)
        else:
            await self._asks(*_START, "--bake", "1h")
            await eventually(self._all_have_it, _WITHIN_S)
            await self._asks("upgrade", "abort", "--rollback")
        await eventually(lambda: asyncio.to_thread(self.within.exists), _WITHIN_S)
        await self._kill(self.within.read_text().strip())
        ended = await eventually(self._ended, _WITHIN_S)
        await eventually(self._at_version, _WITHIN_S)
        outcome = "done" if self.strike.way == "there" else "rolled back"
        if ended["outcome"] != outcome or ended["skipped"]:
            self.problems.append(f"it ended {ended}")
        self._judge_steps()
        return self.problems

    # --- the cluster ------------------------------------------------------------------------------

    def _start(self, name):
        # A node that is only about to be upgraded may leave, and the others would go on without it.
        stays = {"on_stop": "stay"} if self.strike.step in (PREPARE, CHECK, PROBATION) else {}
        self.agents.start(name, bootstrap_expect=str(len(_NAMES)), **self._commands(name), **stays)

    async def _form(self):
        for name in _NAMES:
            self._start(name)
        for name in _NAMES:

            async def operate(asked=name):
                found = await self.agents.members(asked)
                return all(found.get(one, {}).get("operating") for one in _NAMES)

            await eventually(operate, _WITHIN_S)

    def _commands(self, name):
        """Each step records that it has run; the one that is struck waits."""
        found = {}
        for step in [PREPARE] * self.prepares + self.steps:
            work = f'echo "{name} $PEERUPGRADE_STEP $PEERUPGRADE_VERSION" >> {self.told}'
            if step == "install":
                version = self.agents.directory / f"{name}.version"
                work = f'{work}; echo "$PEERUPGRADE_VERSION" > {version}'
            if step == self.strike.step:
                other = f"[ $PEERUPGRADE_VERSION != {self.strike.version} ]"
                work = self._with_wait(name, work, other)
            # An agent with a program also drains and undrains it when it stops and starts.
            in_turn = '[ "$PEERUPGRADE_TASK" != restart ] || exit 0'
            found[f"{step}_command"] = f"sh -c '{in_turn}; {work}'"
        self.told.touch()
        if self.checks:
            found["config"] = self._check(name)
        done = f"{name} $PEERUPGRADE_STEP $PEERUPGRADE_VERSION"
        looks = f"sh -c 'grep -q \"{done}\" {self.told}'"
        return found | {"is_done_command": looks} | (self._program(name) if self.runs else {})

    def _with_wait(self, name, work, unless):
        """Wait before or after some work, the first time that anybody does it."""
        wait = (
            f"{unless} || [ -e {self.once} ] || (touch {self.once}; echo {name} > {self.within});"
            f" while [ -e {self.within} ]; do sleep 0.05; done"
        )
        return f"{wait}; {work}" if self.strike.moment == "before" else f"{work}; {wait}"

    def _check(self, name):
        """Write settings with a check that records each measurement."""
        work = self._with_wait(name, f'echo "{name} {CHECK} -" >> {self.told}; echo 0', "false")
        file = self.agents.directory / f"{name}.toml"
        file.write_text(_CHECKS.format(command=json.dumps(f"sh -c '{work}'"), samples=_SAMPLES))
        return str(file)

    def _program(self, name):
        words = [sys.executable, "-IS", PROGRAM, self._met, name, "0", self._of(name)]
        return {"run": shlex.join(map(str, words)), "run_stop_s": "0.5"}

    @property
    def _met(self):
        """The file in which programs report another running one."""
        return self.agents.directory / "met"

    def _of(self, name):
        return self.agents.directory / f"{name}-program"

    async def _kill(self, node):
        """Kill all victims at the same moment, and start them again."""
        _, shown, _ = await self.agents.ask(node, "master", "show")
        victims, master = self.strike.victims, shown["master"]
        found = {"node": node, "node told twice": node, "master": master}
        names = {found[one] for one in victims if one in found}
        for name in names:
            if "node told twice" in victims:
                self.agents.signal(name, signal.SIGTERM)
                self.agents.signal(name, signal.SIGTERM)
            else:
                self.agents.signal(name, signal.SIGKILL)
        if "store" in victims:
            await self.server.kill()
            await asyncio.sleep(_AWAY_S)
            await self.server.start()
        elif "full store" in victims:
            async with Redis.from_url(self.server.url) as client:
                await client.config_set("maxmemory", 1)
                await asyncio.sleep(_FULL_S)
                await client.config_set("maxmemory", 0)
        elif self.runs:
            await self._misbehave(node)
        self.within.unlink()
        for name in names:
            self._start(name)

    async def _misbehave(self, node):
        """Kill the node's program, and make its successor misbehave."""
        behaviour = self._of(node).with_suffix(".behaviour")
        behaviour.write_text(BEHAVIOURS[STRIKES.index(self.strike) % len(BEHAVIOURS)])
        parent = self._of(node).with_suffix(".program")
        with contextlib.suppress(ProcessLookupError, FileNotFoundError):
            os.kill(int(parent.read_text()), signal.SIGKILL)
        await asyncio.sleep(_FULL_S)
        behaviour.write_text("lives")

    # --- what is asked ----------------------------------------------------------------------------

    async def _asks(self, *words):
        """Ask the first agent that answers."""

        async def answered():
            for name in _NAMES:
                code, answer, _ = await self.agents.ask(name, *words)
                if code == ExitCode.OK:
                    return answer
            return None

        return await eventually(answered, _WITHIN_S)

    async def _ended(self):
        answer = await self._asks("upgrade", "status")
        may_pause = self.runs or self.strike.step in (CHECK, PROBATION)
        if may_pause and answer["rollout"] is not None:
            await self._decide(answer)
        return answer["last_rollout"] if answer["rollout"] is None else None

    async def _decide(self, answer):
        """Resume the rollout: it waits for an operator if an upgraded node or program has died."""
        for one in answer["blockers"]:
            if one["code"] == "step_failed":
                await self._asks("upgrade", "retry", one["subject"])
            elif one["code"] == "rollout_paused":
                await self._asks("upgrade", "resume")

    async def _is_on_probation(self):
        return (await self._asks("status"))["provisional"] == "2.0"

    async def _all_have_it(self):
        answer = await self._asks("upgrade", "status")
        return all(one["state"] == "done" for one in answer["rollout"]["members"])

    async def _at_version(self):
        answer, version = await self._asks("members"), self.strike.version
        found = {(one["installed"], one["operating"]) for one in answer["members"]}
        return found == {(version, version)}

    def _judge_steps(self):
        lines = [tuple(line.split()) for line in self.told.read_text().splitlines()]
        if self.prepares:
            ready = set(itertools.takewhile(lambda line: line[1] == PREPARE, lines))
            if ready != {(name, PREPARE, "2.0") for name in _NAMES}:
                self.problems.append(f"a node was drained before all had prepared: {lines}")
            lines = [line for line in lines if line[1] != PREPARE]
        if self.checks:
            self._judge_checks(lines)
            lines = [line for line in lines if line[1] != CHECK]
        versions = ("2.0",) if self.strike.way == "there" else ("2.0", "1.0")
        ran, wanted = Counter(lines), set(itertools.product(_NAMES, self.steps, versions))
        if self._met.exists():
            self.problems.append(f"two programs of one node: {self._met.read_text()}")
        again = {line: count for line, count in ran.items() if count > 1 and line[1] != "verify"}
        if again or set(ran) != wanted:
            self.problems.append(f"ran again: {again}, or not at all: {wanted - set(ran)}")
        turns = [turn for turn, _ in itertools.groupby(lines, key=lambda one: (one[0], one[2]))]
        if len(turns) != len(_NAMES) * len(versions):
            self.problems.append(f"the turns were not one after the other: {turns}")

    def _judge_checks(self, lines):
        """Each node must have been measured often enough before the next one is drained."""
        measured = 0
        for name, step, _ in lines:
            if step == CHECK:
                measured += 1
            elif step == "drain" and name != lines[0][0] and measured < _SAMPLES:
                self.problems.append(f"{name} was drained after {measured} samples: {lines}")
            elif step == "undrain":
                measured = 0


class _Said:
    """The output of commands that run in this process."""

    def __init__(self):
        self.out, self.err = io.StringIO(), io.StringIO()

    def readouterr(self):
        found = self.out.getvalue(), self.err.getvalue()
        for stream in (self.out, self.err):
            stream.seek(0)
            stream.truncate()
        return found


async def struck(strike, directory):
    """Run one rollout with a store and agents of its own, and return its problems."""
    said = _Said()
    with pytest.MonkeyPatch.context() as patch, contextlib.ExitStack() as stack:
        stack.enter_context(contextlib.redirect_stdout(said.out))
        stack.enter_context(contextlib.redirect_stderr(said.err))
        held = f"{strike.step} {strike.moment} {strike.version} {directory}"
        patch.setenv("HELD_AT", held)
        async with EmbeddedServer(directory / "store") as server:
            agents = Agents(server.url, directory, patch, said)
            run = Struck(strike, server, agents)
            try:
                return await run.run()
            except TimeoutError:
                await asyncio.sleep(_FULL_S)  # the command that was under way still prints
                said.readouterr()
                _, answer, _ = await agents.ask("a", "why")
                return [f"it does not go on: {answer}"]
            finally:
                agents.end()


def _one(drawn):
    number, strike, keep = drawn
    began_s = time.monotonic()
    with contextlib.ExitStack() as stack:
        home = keep and keep / str(number)
        home = home or Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="strike-")))
        home.mkdir(parents=True, exist_ok=True)
        problems = asyncio.run(struck(strike, home))
    return strike, time.monotonic() - began_s, problems


def main():
    parser = argparse.ArgumentParser(prog="scripts/strikes", description=__doc__)
    parser.add_argument("--runs", type=int, help="how many rollouts; by default each strike once")
    parser.add_argument("--only", default="", help="strikes whose words have these in them")
    parser.add_argument("--jobs", type=int, default=2, help="how many at the same time")
    parser.add_argument("--keep", type=Path, help="a folder for what the runs leave behind")
    given = parser.parse_args()
    strikes = [strike for strike in STRIKES if given.only in str(strike)]
    if not strikes:
        parser.error(f"no strike has {given.only!r} in it; one is: {STRIKES[-1]}")
    count = len(strikes) if given.runs is None else given.runs
    drawn = [(n, strike, given.keep) for n, strike in zip(range(count), itertools.cycle(strikes))]
    took_s, failed = defaultdict(list), []
    with multiprocessing.get_context("spawn").Pool(given.jobs) as pool:
        runs = pool.imap_unordered(_one, drawn)
        for done, (strike, run_s, problems) in enumerate(runs, start=1):
            took_s[" and ".join(strike.victims), strike.way, strike.step].append(run_s)
            failed += [f"{strike}: {'; '.join(problems)}"] if problems else []
            print(f"\r{done} of {count} runs, {len(failed)} failed", end="", flush=True)
    print(f"\n{'killed':<18}{'way':<8}{'in the step':<14}{'runs':>6}{'median s':>10}")
    for (victims, way, step), found in sorted(took_s.items()):
        print(f"{victims:<18}{way:<8}{step:<14}{len(found):>6}{statistics.median(found):>10.1f}")
    for problem in failed:
        print(f"FAILED  {problem}")
    print(f"{count - len(failed)} of {count} rollouts ended as they should")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
