"""Real `peerupgrade node` processes, controlled by real commands."""

import asyncio
import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.support.fork_server import Command
from tests.support.parsing import parse_repetitions_once
from tests.support.process import send_signal
from tests.support.system import all_processes
from tests.support.waiting import eventually

COMMAND = (sys.executable, "-P", "-m", "peerupgrade")  # -P: found by PYTHONPATH alone
_LOOK_AGAIN_S = 0.2

PAUSES = ("--on-unhealthy", "pause")  # for a test that acts on a failed release itself


class Agents:
    """The agents of one cluster, each with its installed version in a file.

    Args:
        store: its URL.
        directory: for everything that they keep.
        monkeypatch: commands run in this process, so they find the agents by its environment.
        capsys: what the commands print.
        forks: address of a `fork_server` that starts the agents; None: they are started by
            themselves, as users do.
    """

    def __init__(self, store, directory, monkeypatch, capsys, forks=None):
        self.directory, self._capsys = directory, capsys
        for name in [name for name in os.environ if name.startswith("PEERUPGRADE_")]:
            monkeypatch.delenv(name)
        (directory / "run").mkdir(mode=0o700)
        monkeypatch.setenv("XDG_RUNTIME_DIR", str(directory / "run"))
        monkeypatch.setenv("XDG_STATE_HOME", str(directory / "state"))
        monkeypatch.setenv("PYTHONPATH", str(Path.cwd()))
        parse_repetitions_once(monkeypatch)
        self.settings = {
            "STORE": store,
            "LOCK_TTL_S": "1.5",
            "QUARANTINE_S": "0.5",
            "HEALTHY_AFTER_S": "0.5",
        }
        self.environment = {}  # further variables
        self.command, self.forks = COMMAND, forks
        self.releases = {}  # name -> another release of peerupgrade
        self.running = {}
        self.others = []

    def start(self, name, **settings):
        """Start an agent, or restart it once it has ended."""
        version = self.directory / f"{name}.version"
        if not version.exists():
            version.write_text("1.0")
        self.run(name, "--installed-command", f"cat {version}", **settings)

    def run(self, name, *arguments, cwd=None, **settings):
        """Start an agent with arguments of its own."""
        if name in self.running:
            self.running[name].wait(timeout=120)
        environment = {
            f"PEERUPGRADE_{key.upper()}": value for key, value in (self.settings | settings).items()
        }
        with (self.directory / f"{name}.log").open("ab") as log:
            words, environment = (
                ["node", "--name", name, *arguments],
                {**os.environ, **environment, **self.environment},
            )
            forks = self.forks
            if name in self.releases:
                environment["PYTHONPATH"] = str(self._link(name))
                forks = forks and self.releases[name].forks
            if forks is not None:
                self.running[name] = Command(forks, words, cwd=cwd, env=environment, stderr=log)
            else:
                self.running[name] = subprocess.Popen(
                    [*self.command, *words], cwd=cwd, env=environment, stderr=log
                )

    async def form(self, *names, **settings):
        """Start agents, and wait until each operates and has gossip from all others."""
        for name in names:
            self.start(name, bootstrap_expect=str(len(names)), **settings)
        await self.formed(*names)

    async def formed(self, *names):
        """Wait until each agent operates and has gossip from all others of its release."""
        for name in names:

            async def operate(asked=name):
                found, release = await self.members(asked), self.releases.get(asked)
                return {
                    other
                    for other, one in found.items()
                    if one["operating"]
                    and (one["gossip_state"] == "alive" or self.releases.get(other) != release)
                } >= set(names)

            await eventually(operate)

    def install(self, name, version):
        """Install another version on a node."""
        (self.directory / f"{name}.version").write_text(version)
        self.signal(name, signal.SIGHUP)

    def signal(self, name, number):
        send_signal(self.running[name], number)

    def _link(self, name):
        """Return the path at which an agent finds its release, as if that had been installed."""
        link = self.directory / f"{name}.release"
        link.unlink(missing_ok=True)
        link.symlink_to(self.releases[name].directory)
        return link

    async def replace(self, *names, release=None):
        """Replace agents, and wait until the next ones operate.

        Args:
            names: of the agents.
            release: of peerupgrade that continues. Default: the same.
        """
        before = await self.members(names[0])
        for name in names:
            if release is not None:
                self.releases[name] = release
                self._link(name)
            self.signal(name, signal.SIGUSR2)

        async def operate_again():
            now = await self.members(names[-1])
            return now and all(
                now[name]["incarnation"] > before[name]["incarnation"] and now[name]["operating"]
                for name in names
            )

        await eventually(operate_again, 120)

    async def ask(self, name, *words):
        """One command, asked of one agent: its exit code, its JSON, what it said beside that.

        `name`: of the agent, or its URL.
        A rollout does not soak unless the test says so.
        """
        if words[:2] == ("upgrade", "start") and "--soak" not in words:
            words = (*words, "--soak", "0s")
        asked = (*words, "--server" if "://" in name else "--node", name, "-o", "json")
        code = await asyncio.to_thread(main, asked)
        out, err = self._capsys.readouterr()
        return code, json.loads(out) if out else None, err

    async def shown(self, name, *words):
        """Return the output of a command without `-o json`."""
        return (await self.typed(name, *words))[1]

    async def typed(self, name, *words):
        """Return the exit code of a command without `-o json`, its output and its messages."""
        code = await asyncio.to_thread(main, (*words, "--node", name))
        return code, *self._capsys.readouterr()

    async def members(self, name):
        """Return the members by name, as one agent lists them; empty if it does not answer."""
        code, answer, _ = await self.ask(name, "members")
        return {} if code != ExitCode.OK else {one["name"]: one for one in answer["members"]}

    async def until(self, asked, *wanted, timeout_s=120):
        """Wait until an agent lists each (name, gossip state), and return its list."""
        found = {}

        async def reached():
            nonlocal found
            found = await self.members(asked)
            shown = {(name, one["gossip_state"]) for name, one in found.items()}
            return found if shown >= set(wanted) else None

        try:
            return await eventually(reached, timeout_s)
        except TimeoutError:
            raise AssertionError(f"{asked} does not show {wanted}: {found}") from None

    async def nothing_blocks(self, asked):
        """Wait until `why` names no reason; an election may be under way at any time."""
        found = None

        async def reached():
            nonlocal found
            code, found, _ = await self.ask(asked, "why")
            return code == ExitCode.OK and found["blockers"] == []

        try:
            await eventually(reached)
        except TimeoutError:
            raise AssertionError(f"{asked} still says: {found}") from None

    def watch(self, name):
        """Run `watch` in a process, and return a function that returns its events."""
        told = self.directory / f"{name}.watch"
        with told.open("wb") as file:
            self.others.append(
                subprocess.Popen([*COMMAND, "watch", "--node", name, "-o", "json"], stdout=file)
            )
        return lambda: [json.loads(line) for line in told.read_text().splitlines()]

    def end(self):
        for process in [*self.running.values(), *self.others]:
            send_signal(process, signal.SIGCONT)
            process.kill()
            process.wait()
        own = str(self.directory / "state")
        for process in all_processes(["environ"]):  # what agents that were killed had started
            if (process.info["environ"] or {}).get("XDG_STATE_HOME") == own:
                with suppress(psutil.NoSuchProcess):
                    process.kill()
