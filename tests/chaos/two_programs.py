"""`scripts/chaos --programs`: a web server and a worker share a cluster, with default timing.

Each program has a job and slow hooks of its own. They are deployed one after the other, over and
over. Faults strike while the hooks run: one at a time, so that each program always has a node that
could run its job. `jobs` then judges the ticks of each job, which no node or store has touched.
"""

import asyncio
import json
import os
import random
import signal
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path

from redis.exceptions import RedisError

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.testing.child import Child
from tests.chaos.checker import Verdict
from tests.chaos.jobs import check_jobs, election_s
from tests.chaos.journal import Journal, now_s, read_journals
from tests.chaos.redis_servers import WatchedPair

CLUSTER = "shop"
_ROOT = Path(__file__).parents[2]
_PROGRAMS = {"web": ("web-1", "web-2"), "worker": ("worker-1", "worker-2")}
_TIMES = {"lock_ttl_s": 3.0, "quarantine_s": 5.0}  # the defaults
_HOOK_S, _PATIENCE_S = 5, 180.0


class Nodes:
    """The processes of a run, whose names begin with that of their program."""

    def __init__(self, directory, url):
        self.directory, self._url = directory, url
        self.journal = Journal(directory / "run.journal")
        self.children, self.starts, self._numbers = {}, {}, count(1)

    async def start(self, name, installed, *, hook_s=0, packages=_ROOT):
        """Start a program with the peerupgrade in `packages`; return its release once it serves."""
        settings = {"name": name, "cluster": CLUSTER, "installed": installed, "store": self._url}
        settings |= {"state_dir": str(self.directory / name), "on_stop": "stay"}
        start = self.starts[name] = next(self._numbers)
        given = {"settings": settings, "program": name.partition("-")[0], "hook_s": hook_s}
        given |= {"start": start, "journal": str(self.directory / f"{name}.journal")}
        argv = [sys.executable, "-P", "-m", "tests.chaos.two_programs_program", json.dumps(given)]
        child = self.children[name] = Child(name)
        path = os.pathsep.join(map(str, (packages, _ROOT)))
        await child.launch_worker(argv, env=os.environ | {"PYTHONPATH": path})
        async with asyncio.timeout(_PATIENCE_S):
            said = await child.receive()
        assert said, f"{name} has not started"
        return said["release"]

    async def stop(self, name):
        self.children[name].process.stdin.close()
        await asyncio.wait_for(self.children[name].process.wait(), _PATIENCE_S)
        del self.children[name]

    async def kill(self, name):
        await self.children.pop(name).kill()

    async def aclose(self):
        for name in list(self.children):
            await self.kill(name)

    def last_ticks(self):
        """Return the latest tick of each job, from the ends of the journals."""
        ticks = []
        for path in self.directory.glob("*-*.journal"):
            with path.open("rb") as file:
                file.seek(max(0, path.stat().st_size - 2000))
                ticks += map(json.loads, file.read().split(b"\n")[1:-1])
        ticks.sort(key=lambda line: line["at_s"])
        return {line["job"]: line for line in ticks if line["kind"] == "tick"}

    async def until_running(self, job):
        """Wait for a new tick of a job, and return the name of its node."""
        since_s = now_s()
        async with asyncio.timeout(_PATIENCE_S):
            while (tick := self.last_ticks().get(job)) is None or tick["at_s"] < since_s:
                await asyncio.sleep(0.1)
        return tick["node"]

    def want_jobs(self):
        """From now on, no job may pause for longer than faults and an election explain."""
        self.journal.write("job wanted", spares_nodes=True, **_TIMES)

    def judge(self, *jobs):
        """Return the verdict on each of these jobs."""
        self.journal.write("job over")
        lines, verdicts = read_journals(self.directory), {job: Verdict() for job in jobs}
        for job, verdict in verdicts.items():
            check_jobs([line for line in lines if line.get("job", job) == job], verdict)
        return verdicts


class TwoPrograms:
    """One run. `problems` lists what has gone wrong, and `counts` says what has happened."""

    def __init__(self, directory, seed, minutes):
        self.problems, self.counts = [], {"upgrades": 0}
        self._directory, self._rng, self._duration_s = directory, random.Random(seed), minutes * 60
        self._servers = WatchedPair(directory / "servers")
        self._installed, self._deck = "1.0", []

    async def go(self):
        async with self._servers:
            self._nodes = Nodes(self._directory, self._servers.url)
            try:
                await self._play()
                self._judge()
            finally:
                await self._nodes.aclose()

    async def _play(self):
        for program, names in _PROGRAMS.items():
            for name in names:
                await self._nodes.start(name, self._installed)
            await self._nodes.until_running(program)
        self._nodes.want_jobs()
        end_s = now_s() + self._duration_s
        while now_s() < end_s:
            self.counts["upgrades"] += 1
            self._installed = f"1.{self.counts['upgrades']}"
            for program in self._rng.sample(sorted(_PROGRAMS), len(_PROGRAMS)):
                for name in _PROGRAMS[program]:
                    await self._nodes.stop(name)
                    await self._start(name)
            async with asyncio.timeout(2 * _PATIENCE_S):
                while await self._field("data") != self._installed:
                    await asyncio.sleep(self._rng.uniform(2.0, 2.0 * _HOOK_S))
                    await self._strike()

    async def _start(self, name):
        await self._nodes.start(name, self._installed, hook_s=_HOOK_S)
        for program in _PROGRAMS:
            await self._nodes.until_running(program)

    async def _strike(self):
        faults = [self._kill, self._kill, self._freeze, self._freeze, self._fail_over]
        self._deck = self._deck or self._rng.sample(faults, len(faults))
        fault = self._deck.pop()
        victim = await self._nodes.until_running(self._rng.choice(sorted(_PROGRAMS)))
        role = "the master" if victim == await self._field("master") else "a holder of a job lock"
        kind = await fault(victim, role)
        self.counts[kind] = self.counts.get(kind, 0) + 1
        print(f"{self._installed}: {kind}", file=sys.stderr, flush=True)
        for program in _PROGRAMS:
            await self._nodes.until_running(program)

    async def _kill(self, name, role):
        await self._nodes.kill(name)
        await asyncio.sleep(self._rng.uniform(0.0, 2 * election_s(_TIMES["lock_ttl_s"])))
        await self._start(name)
        return f"killed {role}"

    async def _freeze(self, name, role):
        child = self._nodes.children[name]
        with self._nodes.journal.lasting("frozen", node=name, start=self._nodes.starts[name]):
            child.signal(signal.SIGSTOP)
            await asyncio.sleep(self._rng.uniform(1.0, 10.0))
            child.signal(signal.SIGCONT)
        return f"froze {role}"

    async def _fail_over(self, _name, _role):
        with self._nodes.journal.lasting("outage", forgets=True):
            await self._servers.lose_primary()
        return "killed the primary"

    async def _field(self, name):
        with suppress(RedisError):
            async with await self._servers.client() as client:
                return (await client.hget(Keys(CLUSTER).record, name) or b"").decode()
        return ""

    def _judge(self):
        for job, verdict in self._nodes.judge(*_PROGRAMS).items():
            self.problems += [f"{job}: {violation}" for violation in verdict.violations]
            self.counts[job] = {**verdict.counts, **verdict.seconds}
        done = {line.get("hook") for line in read_journals(self._directory)}
        self.problems += [
            f"{hook} has not run"
            for number in range(1, self.counts["upgrades"] + 1)
            for phase in ("before", "migration")
            for program in _PROGRAMS
            if (hook := f"{phase} 1.{number} {program}") not in done
        ]
