"""The nodes of a run: each in a place that keeps one running, whatever it dies of.

A place has a way of its own to every server. What runs there is either a worker, which embeds the
node, or the `node` command as operators run it, whose journal is kept from the outside.
"""

import asyncio
import json
import os
import shlex
import signal
import sys
import time
from contextlib import AsyncExitStack, suppress
from itertools import cycle
from pathlib import Path

import aiohttp
import psutil

from peerupgrade import Client
from peerupgrade.errors import ExitCode, PeerUpgradeError
from peerupgrade.testing.child import Child
from tests.chaos.journal import Journal, now_s
from tests.chaos.release import read_installed, write_installed
from tests.chaos.servers import url_of
from tests.support.process import Process
from tests.support.system import all_processes

WORKER = Path(__file__).with_name("worker.py")
TELL = Path(__file__).with_name("tell.py")
INSTALL = Path(__file__).with_name("install.py")
PROGRAM = Path(__file__).with_name("program.py")
# What a start of the interpreter costs, many at once on a small machine, is within this.
_END_S = 20.0
_RESTART_S = 0.2
_SAYS_WHY_S = 1.0
_POLL_S = 0.1
_NOTICED_S = 3.0  # until an operator sees that a version cannot be read
_GIVEN_UP_S = 30.0  # until one no longer expects that an agent brings it back
_LOADED_WITHIN_S = 10.0
_TICKS_WITHIN_S = 0.2
_TOO_OLD = b"its release of peerupgrade does not speak protocol level"
_UNREADABLE = b"it must print only the version"


class Place:
    """Where one node runs.

    Attributes:
        leaves: it can be told to leave the cluster when it stops.
        has_points: it has crash points.

    Args:
        number: of the place.
        directory: for state and journals.
        servers: what it is to reach.
        settings: of the node, beside those that this knows by itself.
    """

    leaves = has_points = True
    machine = ""  # the path of its network namespace, if it has one of its own

    def __init__(self, number, directory, servers, **settings):
        self.number, self.directory, self.servers = number, directory, servers
        self.settings = settings
        self.name = f"n{number}"
        self.software = directory / f"place{number}.version"  # a rollout changes it, too
        self.started = None  # the release
        self.writers = [self.name]
        self.starts = self.disk = 0
        self.changing = asyncio.Lock()  # one change of what runs here at a time
        self.wanted = False
        self.running = None
        self.on_said = None  # called with what a worker says
        self.armed = {}  # crash points: slot -> (name, action)
        self._stack = AsyncExitStack()

    async def __aenter__(self):
        await self._connect()
        self._journal = Journal(self.directory / f"place{self.number}.journal")
        self._keeping = asyncio.create_task(self._keep())
        return self

    async def __aexit__(self, *_):
        self.wanted = False
        self._keeping.cancel()
        await asyncio.gather(self._keeping, return_exceptions=True)
        await self.kill()
        self.lose_machine()
        await self._stack.aclose()

    async def _connect(self):
        self.proxies = await self.servers.proxies(self._stack)

    def _urls(self):
        store, *locks = map(url_of, self.proxies)
        return {"store": store, "lock_servers": locks}

    @property
    def has_lease(self):
        """It suspends itself when the store does not answer for so long."""
        return bool(self.settings.get("lease_s"))

    # --- life -------------------------------------------------------------------------------------

    @property
    def installed(self):
        """The release."""
        return read_installed(self.software)

    def install(self, release):
        """What is started from here on."""
        write_installed(self.software, release.version)

    async def start(self):
        """Start what is installed now."""
        release = self.started = self.installed
        self.wanted = True
        self.starts += 1
        start = self.number * 1000 + self.starts  # unique in the run
        running = self._made(start)
        await running.start(
            {
                "name": self.name,
                "installed": release.version,
                "lowest_supported": release.lowest,
                **self._urls(),
                "state_dir": str(self.directory / f"{self.name}-{self.disk}"),
                **self.settings,
            }
        )
        self.running = running
        self._tell_armed()  # it may have changed meanwhile

    async def kill(self):
        """SIGKILL; on return the process is certainly gone."""
        self.wanted = False
        if self.running is not None:
            if not self.running.ended:
                self.running.note("stopping")
            await self.running.kill()

    async def stop(self, *, leave):
        """In order; killed if it takes too long, so on return it is certainly gone."""
        self.wanted = False
        self.running.note("stopping")
        try:
            await asyncio.wait_for(self.running.stop(leave), _END_S)
        except TimeoutError:
            self.running.note("hung")
            self.running.signal(signal.SIGUSR1)  # it writes into its log what it waits for
            await asyncio.sleep(_SAYS_WHY_S)
        await self.running.kill()

    def knows(self, release):
        """What runs here can become this without a restart: a program knows the formats that it
        was started with, and those of one release more.
        """
        return not self.has_points or release in (self.started, self.started.next)

    def upgrade_in_place(self, release):
        """Other software, without a restart."""
        self.install(release)
        self.running.install(release.version, release.lowest)

    def lose_machine(self):
        """Everything that runs here is gone, whoever has started it."""

    def read_last_words(self):
        """Do what it has said that an operator should do, before it ended by itself."""

    def lose_disk(self):
        """What comes next remembers nothing; only while nothing runs.

        A spoiled installation is lost, too. An agent rightly refuses to start without a version,
        unless its own state says that it was installing one.
        """
        self.disk += 1
        self.install(self.installed)

    def arm(self, slot, name, action):
        """What runs here, and what will, stops at this point."""
        self.armed[slot] = (name, action)
        self._tell_armed()

    def disarm(self, slot):
        if self.armed.pop(slot, None):
            self._tell_armed()

    def _tell_armed(self):
        if self.running is not None:
            self.running.tell(do="arm", points=self.armed)

    def take_name(self, name):
        """What comes next is another node; only while nothing runs."""
        self.name = name
        self.lose_disk()

    async def _keep(self):
        """Start again what ended and should not have: a crash point, a refusal."""
        while True:
            await asyncio.sleep(_RESTART_S)
            if self.changing.locked():
                continue
            async with self.changing:
                if self.wanted and self.running.ended:
                    self.read_last_words()
                    await self.running.kill()
                    await self.start()
                elif self.wanted:
                    self.repair()

    def repair(self):
        """Do what an operator has to, while it runs."""

    def _made(self, start):
        raise NotImplementedError


class WorkerPlace(Place):
    """A node that is embedded in a program."""

    @property
    def ticks(self):
        """The journal of its job."""
        return self.directory / f"ticks{self.number}.journal"

    @property
    def runs_job(self):
        return self.ticks.exists() and time.time() < self.ticks.stat().st_mtime + _TICKS_WITHIN_S

    def _made(self, start):
        return _Worker(self, start, self._journal)


class AgentPlace(Place):
    """A node beside a program that is told by a command."""

    leaves = False  # its settings say that it stays
    has_points = False

    def __init__(self, *args, newest, releases, **settings):
        super().__init__(*args, **settings)
        self.files = self.directory / f"place{self.number}"  # of its program, each with an ending
        self.misbehaving = asyncio.Lock()
        self.peerupgrade = self.files.with_suffix(".peerupgrade")  # a link to a release of it
        self._newest, self._releases = newest, cycle(releases)
        self._spoiled_at_s = None
        self._install_next_release()

    def _install_next_release(self):
        self.peerupgrade.unlink(missing_ok=True)
        self.peerupgrade.symlink_to(next(self._releases))

    async def replace_agent(self):
        """Let another release of peerupgrade continue in its process.

        Its files are only exchanged while no agent loads them.
        """
        if await self.running.has_loaded():
            self._install_next_release()
            self.running.replacements += 1
            self.running.signal(signal.SIGUSR2)
            await self.running.has_loaded()

    @property
    def installed(self):
        """The release. If an installation has left something else, an agent of the newest release
        brings back what was there; for an older one, somebody has to.
        """
        if self.software.read_text():
            return super().installed
        if self.is_older:
            self.install(self._before)
        return self._before

    @property
    def _before(self):
        """The release that the spoiled installation has replaced."""
        return read_installed(Path(f"{self.software}.before"))

    @property
    def is_older(self):
        return self.peerupgrade.resolve() != self._newest.resolve()

    def repair(self):
        """Bring back what an installation has spoiled, if no agent does it.

        An agent of the last release gets less time for that than one of the newest.
        """
        if self.software.read_text():
            self._spoiled_at_s = None
        elif self._spoiled_at_s is None:
            self._spoiled_at_s = now_s()
        elif now_s() > self._spoiled_at_s + (_NOTICED_S if self.is_older else _GIVEN_UP_S):
            self.upgrade_in_place(self._before)

    def spoil_installation(self):
        """The next installation of a rollout leaves something without a version."""
        Path(f"{self.software}.spoiled").touch()

    def read_last_words(self):
        """Install the newest release of peerupgrade if the protocol level has risen beyond it."""
        if _TOO_OLD in self.running.log.read_bytes():
            self._releases = cycle([self._newest])
            self._install_next_release()

    def behave(self, how):
        """What its program does when it is started next, which is now."""
        self.files.with_suffix(".behaviour").write_text(how)
        self.kill_program()

    def lose_machine(self):
        arguments = {str(self.files), str(self.software)}  # of its program and its installation
        for process in all_processes(["cmdline"]):
            if arguments.intersection(process.info["cmdline"] or []):
                with suppress(psutil.NoSuchProcess):
                    process.kill()

    def kill_program(self):
        """SIGKILL to the parent; the child lives on."""
        parent = self.files.with_suffix(".program")
        if parent.exists():
            with suppress(ProcessLookupError):
                os.kill(int(parent.read_text()), signal.SIGKILL)
            parent.unlink(missing_ok=True)

    def _made(self, start):
        return _Agent(self, start, self._journal)


class _Running:
    """One start of a node."""

    def __init__(self, place, start, journal):
        self.place, self.start_number, self.journal = place, start, journal
        self.name = place.name
        self._stops = 0  # how many things keep it stopped at this moment

    def pause(self):
        """Stop it; it goes on when everybody who did so has resumed it."""
        self.stopped_itself()
        self.signal(signal.SIGSTOP)

    def stopped_itself(self):
        """Or is about to: a signal of ours could come before its own, and be one too many."""
        if not self._stops:
            self._frozen_s = now_s()
        self._stops += 1

    def resume(self):
        self._stops -= 1
        if not self._stops:
            self.signal(signal.SIGCONT)
            self.note("frozen", began_s=self._frozen_s)

    def signal(self, number):
        self._process.signal(number)

    def note(self, kind, **what):
        self.journal.write(kind, node=self.name, start=self.start_number, **what)


class _Worker(_Running):
    async def start(self, settings):
        place = self.place
        self._process = Process(self.name, WORKER, place.directory / f"{self.name}.log")
        self._noted = False
        await self._process.start(
            {
                "settings": settings,
                "start": self.start_number,
                "software": str(place.software),
                "disk": place.disk,
                "journal": str(place.directory / f"{self.name}.journal"),
                "ticks": str(place.ticks),
                "machine": place.machine,
                "writers": place.writers,
                "armed": place.armed,
            }
        )
        self._listening = asyncio.create_task(self._listen())

    async def _listen(self):
        """Tell the place what the worker says, until it ends."""
        heard = 0
        while True:
            async with self._process.changed:
                while len(self._process.said) == heard:
                    await self._process.changed.wait()
            said = self._process.said[heard]
            heard += 1
            if "exit" in said:
                return
            if self.place.on_said is not None:
                self.place.on_said(said)

    @property
    def ended(self):
        return self._listening.done()

    def tell(self, **command):
        if not self._process.process.stdin.is_closing():  # else it has died by itself
            self._process.tell(**command)

    def install(self, installed, lowest):
        self.tell(do="installed", installed=installed, lowest=lowest)

    async def stop(self, leave):
        self.tell(do="stop", leave=leave)
        await asyncio.shield(self._listening)  # giving up on it does not end it

    async def kill(self):
        await self._process.end()
        await self._listening
        if not self._noted:
            self._noted = True
            self.note("ended", status=self._process.status)


class _Agent(_Running):
    """`python -m peerupgrade node`, and its journal."""

    replacements = 0  # that were asked for

    async def start(self, settings):
        place = self.place
        self._files = place.directory / f"agent-{self.start_number}"
        (self._files / "run").mkdir(mode=0o700, parents=True)
        self._settings = settings
        self._noted = False
        journal = place.directory / f"{self.name}.journal"
        who = [str(journal), self.name, str(self.start_number)]
        told = [sys.executable, "-IS", str(TELL), *who]
        lowest = settings["lowest_supported"]
        steps = [sys.executable, "-IS", str(INSTALL), *who, str(place.software), lowest]
        settings = {
            **settings,
            "installed_command": f"cat {place.software}",
            "on_acting_command": shlex.join(told),
            "install_command": shlex.join(steps),
            "run": shlex.join([sys.executable, "-IS", str(PROGRAM), *who, str(place.files)]),
            "run_stop_s": 0.5,
            "healthy_after_s": 0.5,
        }
        self._install(settings, settings.pop("installed"), settings["lowest_supported"])
        self._note_installed("began", lease_s=settings.get("lease_s", 0), disk=place.disk)
        self.log = self._files / "log"
        self._process = Child(self.name, self.log)
        config, run = str(self._files / "node.toml"), str(self._files / "run")
        await self._process.launch(
            (sys.executable, "-P", "-m", "peerupgrade", "node", "--config", config),
            os.environ | {"PYTHONPATH": str(place.peerupgrade), "XDG_RUNTIME_DIR": run},
        )
        self._watching = asyncio.create_task(self._watch())
        self._resigning = None

    def _install(self, settings, installed, lowest):
        """What the node reads at its start and at SIGHUP."""
        self._settings = {**settings, "lowest_supported": lowest}
        self._versions = (installed, lowest)
        lines = [f"{name} = {json.dumps(value)}\n" for name, value in self._settings.items()]
        new = self._files / "node.toml.new"
        new.touch(mode=0o600)
        new.write_text("".join(lines))
        new.replace(self._files / "node.toml")  # an agent that starts may read it at this moment

    def _note_installed(self, kind, **more):
        installed, lowest = self._versions
        self.note(kind, installed=installed, lowest=lowest, **more)

    async def _watch(self):
        """Note when it says that it does not operate."""
        said = None
        timeout = aiohttp.ClientTimeout(total=1.0)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            while True:
                await asyncio.sleep(_POLL_S)
                began_s = now_s()
                node = await self._get_node(session)
                if node is None:
                    continue
                if node["operating"] is None and said is not None:
                    self.note("suspended", reason=node["reason"])
                elif node["operating"] is not None:
                    version, incarnation = node["operating"], node["incarnation"]
                    self.note(
                        "operation", began_s=began_s, version=version, incarnation=incarnation
                    )
                said = node["operating"]

    async def _get_node(self, session):
        """What it says about itself; None while it does not answer."""
        found = self._published()
        if found is None:
            return None
        headers = {"Authorization": f"Bearer {found['token']}"}
        try:
            async with session.get(f"{found['url']}/v1/node", headers=headers) as answer:
                return await answer.json()
        except (OSError, ValueError, TimeoutError, aiohttp.ClientError):
            return None

    def _published(self):
        """Where it serves its API, and the token; None while it does not."""
        try:
            return json.loads(next((self._files / "run").glob("peerupgrade/*.json")).read_bytes())
        except (StopIteration, OSError, ValueError):
            return None

    @property
    def _is_loading(self):
        """True until its start and every replacement have succeeded, or were refused."""
        log = self.log.read_bytes()
        over = log.count(b": http://") + log.count(b"the agent is not replaced")
        return over <= self.replacements and not self.ended

    async def has_loaded(self):
        """Wait a while for that; a replacement waits for running steps, however long they take."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_LOADED_WITHIN_S):
                while self._is_loading:
                    await asyncio.sleep(_POLL_S)
        return not self._is_loading

    @property
    def ended(self):
        return self._process.status is not None

    def tell(self, *, do, **_):
        """It has no crash points; but it can be told to resign, as operators do it."""
        if do == "resign" and (self._resigning is None or self._resigning.done()):
            self._resigning = asyncio.create_task(self._resign())

    async def _resign(self):
        found = self._published()
        if found is not None:
            with suppress(PeerUpgradeError):  # it is not the master, or does not answer
                await Client(found["url"], found["token"]).resign()

    def install(self, installed, lowest):
        self._install(self._settings, installed, lowest)
        self._note_installed("installed")
        self.signal(signal.SIGHUP)

    async def stop(self, leave):
        del leave  # as its settings say
        self.signal(signal.SIGTERM)
        await self._process.process.wait()

    async def kill(self):
        await self._process.kill()
        self._watching.cancel()
        await asyncio.gather(self._watching, return_exceptions=True)
        if not self._noted:
            self._noted = True
            status = self._process.status
            if self.place.is_older and status == ExitCode.USAGE and self._says(_UNREADABLE):
                status = ExitCode.REFUSED  # only the newest release starts with half a version
            self.note("ended", status=status)

    def _says(self, text):
        return text in self.log.read_bytes().splitlines()[-1]
