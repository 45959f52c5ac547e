"""Runs the demo: upgrades a small cluster while a client uses it.

All processes end with the demo, also if it is interrupted. If it is killed, the kernel ends them.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
import sys
import tempfile
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path

import msgspec
from aiohttp import ClientSession, ClientTimeout, TCPConnector

from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.demo.agents import NEW, OLD, DemoCluster, DemoError
from peerupgrade.demo.load import NotesLoad
from peerupgrade.demo.result import DemoReport
from peerupgrade.demo.screen import DemoScreen
from peerupgrade.demo.service import member_name, member_names
from peerupgrade.errors import ExitCode

_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_BEFORE_S, _AFTER_S = 1.0, 1.0  # normal operation before and after the upgrade
_FINISH_S = 90.0
_TRY = ("status", "members", "why", "history", "hold --reason lunch", "release")


@dataclass(frozen=True, slots=True)
class DemoOptions:
    """The command-line options of `peerupgrade demo`; its `--help` explains each."""

    nodes: int
    as_json: bool
    kill_master: bool
    keep: bool
    manual: bool


async def run_demo(options: DemoOptions) -> int:
    """Upgrade a small cluster on this machine, and return 0 only if all checks have passed."""
    async with AsyncExitStack() as stack:  # interruptions only cancel `work`, never the cleanup
        demo = _Demo(options)
        work = asyncio.create_task(demo.run(stack))
        for number in _SIGNALS:
            asyncio.get_running_loop().add_signal_handler(number, work.cancel)
        await asyncio.wait((work,))
    # A further signal must not change the exit code.
    signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)
    if not work.cancelled():
        return work.result()
    if demo.code is None:
        print("peerupgrade: interrupted, all processes of the demo have ended", file=sys.stderr)
    return ExitCode.INTERRUPTED if demo.code is None else demo.code


class _Demo:
    """One run of the demo. `code` is its exit code, or None until the result is known."""

    def __init__(self, options: DemoOptions) -> None:
        self._options = options
        self._result: DemoReport
        self.code: ExitCode | None = None
        self._cluster: DemoCluster
        self._load: NotesLoad
        self._screen: DemoScreen

    async def run(self, stack: AsyncExitStack) -> ExitCode:
        enter, options = stack.enter_async_context, self._options
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="peerupgrade-")))
        store = await enter(EmbeddedServer(home / "store"))
        for name in [name for name in os.environ if name.startswith("PEERUPGRADE_")]:
            del os.environ[name]  # settings for other nodes
        connector = TCPConnector(force_close=options.nodes == 1)  # a refused connection must show
        session = await enter(ClientSession(connector=connector, timeout=ClientTimeout(5.0)))
        self._cluster = cluster = DemoCluster(home, store.url, session, options.nodes)
        stack.push_async_callback(cluster.stop)
        self._result = result = DemoReport.empty(cluster)
        self._load = load = NotesLoad(session, cluster)
        live = sys.stdout.isatty() and not options.as_json
        self._screen = DemoScreen(cluster, load, live=live)
        try:
            with self._screen.shown:
                await self._upgrade_under_load()
        except* DemoError as errors:
            result.problems += map(str, errors.exceptions)
        result.conclude(cluster, load)
        cluster.pids.append(store.pid)
        return await self._report()

    async def _upgrade_under_load(self) -> None:
        cluster, load, options, say = self._cluster, self._load, self._options, self._screen.say
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(cluster.watch())
            nodes = f"{options.nodes} nodes; each" if options.nodes > 1 else "a single node; it"
            say(f"starting {nodes} runs release {OLD} of a small web service")
            await cluster.start()
            say("a client starts to write and read notes through all nodes")
            loading = group.create_task(load.run())
            await asyncio.sleep(_BEFORE_S)
            killing = group.create_task(self._kill_master()) if options.kill_master else None
            await (self._replace_all() if options.manual else self._start_rollout())
            if killing is not None:
                await killing
            await cluster.until(self._has_finished, f"all nodes operate at {NEW}", _FINISH_S)
            say(f"all nodes operate at {NEW}, and the upgrade has finished by itself")
            await asyncio.sleep(_AFTER_S)
            load.end()
            await loading
            say("reading every note through every node")
            await self._result.examine(cluster, load)
            watching.cancel()

    def _has_finished(self) -> bool:
        operating = all(node.member.operating == NEW for node in self._cluster.nodes)
        is_available = all(node.is_available for node in self._cluster.nodes)
        return operating and is_available and not self._cluster.blockers

    async def _start_rollout(self) -> None:
        self._screen.say(f"peerupgrade upgrade start {NEW}")
        embedded = tuple(member_name(node.name) for node in self._cluster.nodes)
        await self._cluster.client().start_upgrade(
            version=NEW, by="demo", skip=embedded, strategy={"soak_s": 0}
        )

    async def _replace_all(self) -> None:
        """Install the new release on one demo node after the other, as a deployment script would.

        No rollout is started. The acting version rises by itself once the last node has the
        release.
        """
        for node in self._cluster.nodes:
            await self._cluster.until(  # SIGHUP would end an agent that has only just been started
                lambda node=node: node.is_ready and not node.is_killed,  # type: ignore[misc]
                f"{node.name} is ready",
            )
            self._screen.say(f"{node.name}: drained, installing {NEW}, SIGHUP to its agent")
            await node.drain()
            node.install(NEW)
            if not node.is_killed:
                node.agent.signal(signal.SIGHUP)
            await self._cluster.until(
                lambda node=node: node.member.installed == NEW and node.is_ready,  # type: ignore[misc]
                f"{node.name} runs {NEW}",
            )
            node.undrain()

    async def _kill_master(self) -> None:
        """Kill the master's agent in the upgrade, and start it again once there is a new master."""
        cluster, say = self._cluster, self._screen.say
        async for event in cluster.client().events():
            if event.event == "upgrade began":
                break
        await cluster.until(lambda: cluster.master != "", "the cluster has a master")
        victim = next(node for node in cluster.nodes if cluster.master in member_names(node.name))
        victim.is_killed = True  # its service ends with it, so the load balancer leaves it out
        await asyncio.sleep(0.2)
        await victim.agent.kill()
        self._result.killed_master = victim.name
        say(f"{victim.name}: the master ran here; its agent was killed (SIGKILL)")
        await cluster.until(
            lambda: cluster.master not in ("", *member_names(victim.name)), "another node is master"
        )
        self._result.new_master = cluster.master
        say(f"{cluster.master} is the new master; the agent of {victim.name} is started again")
        await cluster.start_agent(victim)
        victim.is_ready = victim.is_killed = False

    async def _report(self) -> ExitCode:
        result = self._result
        self.code = ExitCode.FAILURE if result.problems else ExitCode.OK
        if self._options.as_json:
            print(msgspec.json.encode(result).decode(), flush=True)
        else:
            print("\n".join(result.lines()), flush=True)
        if self._options.keep:
            out = sys.stderr if self._options.as_json else sys.stdout
            print("\n".join(self._hints()), file=out, flush=True)
            await asyncio.Event().wait()
        return self.code

    def _hints(self) -> list[str]:
        node, command = self._cluster.nodes[0], f"{sys.executable} -m peerupgrade"
        pid = node.agent.process.pid
        return [
            f"the cluster {self._cluster.name} runs until Ctrl-C; in another terminal, try",
            *(f"  {command} {words} --cluster {self._cluster.name}" for words in _TRY),
            "or start another upgrade, which then waits for the other nodes:",
            f"  echo 3.0 >{shlex.quote(str(node.home))}/VERSION && kill -HUP {pid}",
        ]
