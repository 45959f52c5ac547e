"""The place where an upgrade test deploys: a store, a proxy, two releases and their processes."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Collection, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from functools import partial
from pathlib import Path

import aiohttp

from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.testing.upgradetest import environment
from peerupgrade.testing.upgradetest.clusters import Clusters
from peerupgrade.testing.upgradetest.database.stand_ins import StandIns
from peerupgrade.testing.upgradetest.packages import Packages
from peerupgrade.testing.upgradetest.plan import Plan, how_to_accept
from peerupgrade.testing.upgradetest.processes import Process
from peerupgrade.testing.upgradetest.proxy import Proxy, serving_proxy
from peerupgrade.testing.upgradetest.releases import copy_release, is_in_repository
from peerupgrade.testing.upgradetest.result import NotTestedError, StageError
from peerupgrade.testing.upgradetest.scratch import scratch_directory
from peerupgrade.testing.upgradetest.source import Source

OLD, NEW = "old", "new"
CHECK = "the check"
COMPARISON = "the comparison of models and migrations"
UNSEEN = "unseen database"  # accepts any database that the releases name themselves
POLL_S = 0.03
_START_SHARE = 0.1  # of the time limit, so that a server on the wrong port is soon noticed


class Site:
    """Runs the commands of a plan. Whatever fails raises `StageError`.

    Attributes:
        servers, workers: The running processes, by release.
        directories: Where the commands of each release run, and for "" `reset`.
        sources: The code of each release.
        check_directory: Where the check runs.
        data: A directory that all commands share.
        commands_s: The time spent waiting for the application.
        stage: The number of the current stage.
    """

    def __init__(
        self,
        plan: Plan,
        top: Path,
        store: str,
        proxy: Proxy,
        progress: Callable[[str], None],
        repeats: Site | None,
        stand_ins: StandIns,
    ) -> None:
        self.stand_ins = stand_ins
        self.plan, self.proxy, self.clusters = plan, proxy, Clusters(store)
        self.servers: dict[str, Process] = {}
        self.workers: dict[str, list[Process]] = {}
        self.variables = environment.inherited(store)
        self.top, self.data, self.commands_s, self.stage = top, top / "data", 0.0, 1
        self._progress, self._started = progress, list[Process]()
        self._packages: dict[str, Packages] = {}
        self._repeats = repeats
        self.logs = top / "logs"
        self.logs.mkdir()
        self.data.mkdir()
        self.tell("copying the releases")
        sources = {OLD: plan.old, NEW: plan.old if repeats else plan.new}
        if plan.new and not repeats and (plan.check or plan.reset) and is_in_repository():
            sources[""] = ""
        self._releases = {
            name: copy_release(source, top / (name or "check")) for name, source in sources.items()
        }
        self.directories: dict[str, Path] = {
            name: one.directory for name, one in self._releases.items()
        }
        self.sources = {name: Source(self._releases[name]) for name in (OLD, NEW)}
        self.directories.setdefault("", Path.cwd() if plan.new else self.directories[NEW])
        self.check_directory: Path = self.directories[""]
        self._values = {name: str(self.directories[name]) for name in (OLD, NEW)}
        self._values |= {"url": proxy.url, "store": store, "data": str(self.data)}
        if repeats:  # the check and its tools may exist only in the new release
            self.directories[""] = repeats.directories[""]
            self.check_directory = repeats.check_directory
            self._values[NEW] = str(repeats.directories[NEW])

    def tell(self, doing: str) -> None:
        """Report progress."""
        self._progress(f"stage {self.stage}: {doing}")

    def settings(self, **values: str) -> dict[str, str]:
        """Return the variables of the plan, with their placeholders replaced."""
        values |= self._values
        return {key: environment.filled(text, values, str) for key, text in self.plan.env.items()}

    async def protect_databases(self, allowed: Collection[str]) -> None:
        """Give other databases their stand-ins, except for the shell's variables in `allowed`."""

        def is_named(text: str) -> bool:
            in_code = (source.has(re.escape(text)) for source in self.sources.values())
            return text in repr(self.plan) or any(in_code)

        if self._repeats:
            self.stand_ins.choose_like(self._repeats.stand_ins)
        else:
            choose = partial(self.stand_ins.choose, may_destroy=bool(self.plan.reset))
            await asyncio.to_thread(choose, self.settings(), is_named, allowed)
        self.variables |= await self.stand_ins.open()
        if UNSEEN not in self.plan.accept:
            given = [*self.variables.values(), *self.settings().values()]
            tops = [copy.top for copy in self._releases.values()]
            await self.stand_ins.replace_in(tops, given, self.data)

    def leads_out(self, command: str) -> bool:
        """Return True if a command has an absolute path into the original of a release."""
        return any(copy.relocated(command) != command for copy in self._releases.values())

    @property
    def running(self) -> list[Process]:
        """The servers and workers that are meant to run."""
        return [*self.servers.values(), *(one for many in self.workers.values() for one in many)]

    @contextmanager
    def waiting_for_application(self) -> Iterator[None]:
        """Count the time of a block as that of the application."""
        began_s = time.monotonic()
        try:
            yield
        finally:
            self.commands_s += time.monotonic() - began_s

    async def _start(self, name: str, command: str, release: str) -> Process:
        own = self.top / f"{release or 'check'}-{len(self._started)}"
        process = Process(name, own.with_suffix(".log"), release)
        port = str(free_port()) if release else self.proxy.url.rpartition(":")[2]
        process.address = f"127.0.0.1:{port}"
        self._started.append(process)
        values = self._values | {"port": port}
        variables = {
            **self.variables,
            **self._paths(release),
            "PORT": port,
            "PEERUPGRADE_NAME": own.name,
            "XDG_STATE_HOME": str(own),
            **self.settings(port=port),
        }
        directory = self.check_directory if name == CHECK else self.directories[release]
        await process.start(environment.filled(command, values), directory, variables)
        return process

    def _paths(self, release: str) -> Mapping[str, str]:
        if release:
            return self._packages[release].variables
        if self._repeats:
            return self._repeats._paths(release)  # noqa: SLF001
        own = self._packages.get("", self._packages[NEW])
        installed = environment.binaries(self.directories[NEW])
        # For the check, the caller's own tools come first.
        return own.of_caller | {"PATH": os.pathsep.join((own.of_caller["PATH"], installed))}

    async def run(self, name: str, command: str, release: str = "") -> Process:
        """Run a command until it ends, its time is over, or a server or worker has died."""
        process, until_s = (
            await self._start(name, command, release),
            time.monotonic() + self.plan.timeout_s,
        )
        with self.waiting_for_application():
            while time.monotonic() < until_s and not self.stand_ins.used:
                if any(one.status is not None for one in (process, *self.running)):
                    break
                await asyncio.sleep(POLL_S)
        return process

    def problem(self, command: Process | None = None) -> str:
        """Say which server or worker has died, or else why a command has not succeeded; or ""."""
        if self.stand_ins.used:
            return f"a command has connected to the stand-in for {min(self.stand_ins.used)}"
        if dead := [process for process in self.running if process.status is not None]:
            return dead[0].ending
        if command is None or command.status == 0:
            return ""
        if command.status is None:
            return f"{command.name} did not end within {self.plan.timeout_s:g} s (--timeout-s)"
        return command.ending

    def require_alive(self, command: Process | None = None) -> None:
        """Raise `StageError` if there is a `problem`."""
        if problem := self.problem(command):
            dead = [one for one in self.running if one.status is not None]
            concerned = dead if dead or command is None else [command]
            raise StageError(problem, {one.name: one.output() for one in concerned})

    async def _require(self, option: str, command: str, release: str = "") -> None:
        if command:
            name = f"--{option} for the {release} release" if release else f"--{option}"
            self.tell(f"running {name}")
            self.require_alive(await self.run(name, command, release))

    async def install(self) -> None:
        """Give each release its own packages, or raise `NotTestedError`."""
        plan = self.plan
        try:
            for name, copy in self._releases.items():
                installs = bool(plan.install and name)
                self._packages[name] = Packages(copy, self.variables, installs=installs)
        except OSError as error:
            reason = f"your installed packages cannot be copied: {str(error)[:200]}"
            raise NotTestedError(reason, "Correct that, or give --install.") from None
        if plan.install:
            for release in (OLD, NEW):
                await self._require("install", environment.with_own_venv(plan.install), release)
            return
        syncs = re.search(
            r"\buv (run(?!.*--no-sync)|sync)|pip3? install", f"{plan.prepare}\n{plan.run}"
        )
        for file in self._packages[OLD].unfit_for(self._packages[NEW], syncs_python=bool(syncs)):
            if (name := f"not-installed {file}") not in plan.accept:
                raise NotTestedError(
                    f"the releases differ in {file}, but would run with the same packages",
                    "Give each its own, as in --install 'pip install -r requirements.txt' or"
                    f" --install 'npm ci'. {how_to_accept(*plan.accept, name)}",
                )

    async def prepare(self, release: str) -> None:
        """Prepare the data for a release."""
        await self._require("prepare", self.plan.prepare, release)

    async def reset(self) -> None:
        """Stop both releases, and begin with empty data."""
        await self.stop()
        await self.clusters.wipe()
        shutil.rmtree(self.data, ignore_errors=True)
        self.data.mkdir(exist_ok=True)
        self.stand_ins.empty()
        await self._require("reset", self.plan.reset)

    async def start(self, release: str) -> None:
        """Start the server and the workers of a release, if the plan has a server."""
        if self.plan.run:
            await self.start_server(release)
            await self.start_workers(release)

    async def start_server(self, release: str) -> None:
        """Start a release's server, and wait until it answers."""
        server = await self._start(f"the {release} server", self.plan.run, release)
        self.tell(f"waiting for the {release} server to listen on {{port}}, at {server.address}")
        self.servers[release], timeout_s = server, self.plan.timeout_s
        limit_s = min(timeout_s, max(timeout_s * _START_SHARE, 60))
        try:
            with self.waiting_for_application():
                async with asyncio.timeout(limit_s):
                    while not await self._is_ready(server):
                        self.require_alive()
                        await asyncio.sleep(POLL_S)
        except TimeoutError:
            raise StageError(
                f"{server.name} was not ready at {server.address}{self.plan.ready} within"
                f" {limit_s:g} s",
                {server.name: server.output()},
                f"If it starts slowly, give --timeout-s {2 * limit_s / _START_SHARE:g};"
                " a start may take a tenth of that. Otherwise, let it listen on {port} or $PORT"
                + (
                    ", and answer the path of --ready without an error." if self.plan.ready else "."
                ),
            ) from None

    async def _is_ready(self, server: Process) -> bool:
        port = server.address.rpartition(":")[2]
        for host in ("127.0.0.1", "[::1]"):
            with suppress(OSError, aiohttp.ClientError):
                _, writer = await asyncio.open_connection(host.strip("[]"), port)
                writer.close()
                server.address = f"{host}:{port}"
                if not self.plan.ready:
                    return True
                url = f"http://{server.address}/{self.plan.ready.lstrip('/')}"
                async with self.proxy.session.get(url, allow_redirects=False) as answer:
                    return answer.ok
        return False

    async def start_workers(self, release: str) -> None:
        """Replace all workers by those of a release."""
        await asyncio.gather(*(one.stop() for many in self.workers.values() for one in many))
        self.workers = {release: []}
        for number, command in enumerate(self.plan.workers, 1):
            name = f"the {release} worker" + (f" {number}" if len(self.plan.workers) > 1 else "")
            self.workers[release].append(await self._start(name, command, release))

    async def let_workers_finish(self) -> None:
        """Wait for jobs whose results the check has not waited for."""
        await asyncio.gather(*(one.rest() for many in self.workers.values() for one in many))

    async def stop(self) -> None:
        """Stop all servers and workers."""
        running, self.servers, self.workers = self.running, {}, {}
        await asyncio.gather(*(process.stop() for process in running))

    def copy_logs(self, target: Path, prefix: str = "") -> None:
        """Write the output of each command to a directory."""
        # The numbers of the plan's own commands do not depend on whether models were compared.
        ordered = sorted(self._started, key=lambda process: process.name == COMPARISON)
        for number, process in enumerate(ordered, 1):
            process.copy_log(target, f"{prefix}{number:02}-")

    def keep_logs(self) -> str:
        """Return a private directory that outlives the site, with `logs`; "" if nothing has run."""
        if not self._started:
            return ""
        self.copy_logs(self.logs)
        kept = tempfile.mkdtemp(prefix="test-upgrade-logs-")
        for file in self.logs.iterdir():
            shutil.move(file, kept)
        return kept

    async def close(self) -> None:
        """End everything that any command has started."""
        await self.clusters.close()
        await asyncio.gather(*(process.stop() for process in self._started))


@asynccontextmanager
async def open_site(
    plan: Plan, progress: Callable[[str], None], repeats: Site | None = None
) -> AsyncIterator[Site]:
    """Set up a site in a temporary directory, and leave nothing of it behind.

    A site that `repeats` another has the same check, and the old release in both roles.
    """
    stack = AsyncExitStack()
    try:
        top = stack.enter_context(scratch_directory(progress))
        server = EmbeddedServer(top / "store", tcp=True, persistent=False)
        await stack.enter_async_context(server)
        proxy = await stack.enter_async_context(serving_proxy())
        # redis-cli takes an empty user name literally.
        store = server.url.replace("//:", "//default:")
        site = Site(plan, top, store, proxy, progress, repeats, StandIns(top, stack))
        stack.push_async_callback(site.close)
        yield site
    finally:
        closing = asyncio.create_task(stack.aclose())
        try:
            await asyncio.wait([closing])
        finally:  # Ctrl-C may come during the cleanup, too
            await closing
