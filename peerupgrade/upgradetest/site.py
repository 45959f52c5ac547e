"""The place where an upgrade test deploys: a store, a proxy, two releases and their processes."""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from pathlib import Path

import aiohttp

from peerupgrade.adapters.embedded.address import free_port
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.upgradetest import environment
from peerupgrade.upgradetest.clusters import Clusters
from peerupgrade.upgradetest.plan import Plan
from peerupgrade.upgradetest.processes import Process
from peerupgrade.upgradetest.proxy import Proxy, serving_proxy
from peerupgrade.upgradetest.releases import copy_release, is_in_repository
from peerupgrade.upgradetest.result import StageError

OLD, NEW = "old", "new"
POLL_S = 0.03
_START_SHARE = 0.1  # of the time limit, so that a server on the wrong port is soon noticed


class Site:
    """Runs the commands of a plan. Whatever fails raises `StageError`.

    Attributes:
        servers, workers: The running processes, by release.
        directories: Where the commands of each release run, and for "" the check.
        data: A directory that all commands share.
        commands_s: The time spent waiting for the application.
    """

    def __init__(
        self, plan: Plan, top: Path, store: str, proxy: Proxy, tell: Callable[[str], None]
    ) -> None:
        self.plan, self.proxy, self.tell, self.clusters = plan, proxy, tell, Clusters(store)
        self.servers: dict[str, Process] = {}
        self.workers: dict[str, list[Process]] = {}
        self.variables = environment.inherited(store)
        self.data, self.commands_s = top / "data", 0.0
        self._top, self._started = top, list[Process]()
        self.data.mkdir()
        sources = {OLD: plan.old, NEW: plan.new}
        if plan.new and is_in_repository():
            sources[""] = ""
        self.directories = {
            name: copy_release(
                source, top / (name or "check"), links_dependencies=not (plan.install and name)
            )
            for name, source in sources.items()
        }
        self.directories.setdefault("", Path.cwd() if plan.new else self.directories[NEW])
        self._values = {name: str(self.directories[name]) for name in (OLD, NEW)}
        self._values |= {"url": proxy.url, "store": store, "data": str(self.data)}

    @property
    def running(self) -> list[Process]:
        """The servers and workers that are meant to run."""
        return [*self.servers.values(), *(one for many in self.workers.values() for one in many)]

    @contextmanager
    def _waiting_for_application(self) -> Iterator[None]:
        began_s = time.monotonic()
        try:
            yield
        finally:
            self.commands_s += time.monotonic() - began_s

    async def _start(self, name: str, command: str, release: str) -> Process:
        own = self._top / f"{release or 'check'}-{len(self._started)}"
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
            **{key: environment.filled(text, values, str) for key, text in self.plan.env.items()},
        }
        await process.start(
            environment.filled(command, values), self.directories[release], variables
        )
        return process

    def _paths(self, release: str) -> Mapping[str, str]:
        if not release:  # the caller's own tools come first
            installed = environment.binaries(self.directories[NEW])
            return {"PATH": os.pathsep.join((self.variables["PATH"], installed))}
        is_installed = bool(self.plan.install)
        return environment.of_release(
            self.directories[release], self.variables, is_installed=is_installed
        )

    async def run(self, name: str, command: str, release: str = "") -> Process:
        """Run a command until it ends, its time is over, or a server or worker has died."""
        process, until_s = (
            await self._start(name, command, release),
            time.monotonic() + self.plan.timeout_s,
        )
        with self._waiting_for_application():
            while time.monotonic() < until_s:
                if any(one.status is not None for one in (process, *self.running)):
                    break
                await asyncio.sleep(POLL_S)
        return process

    def problem(self, command: Process | None = None) -> str:
        """Say which server or worker has died, or else why a command has not succeeded; or ""."""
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

    async def install(self, release: str) -> None:
        """Install a release."""
        await self._require("install", environment.with_own_venv(self.plan.install), release)

    async def prepare(self, release: str) -> None:
        """Prepare the data for a release."""
        await self._require("prepare", self.plan.prepare, release)

    async def reset(self) -> None:
        """Stop both releases, and begin with empty data."""
        await self.stop()
        await self.clusters.wipe()
        shutil.rmtree(self.data, ignore_errors=True)
        self.data.mkdir(exist_ok=True)
        await self._require("reset", self.plan.reset)

    async def start(self, release: str) -> None:
        """Start the server and the workers of a release."""
        await self.start_server(release)
        await self.start_workers(release)

    async def start_server(self, release: str) -> None:
        """Start a release's server, and wait until it answers."""
        server = await self._start(f"the {release} server", self.plan.run, release)
        self.tell(f"waiting for the {release} server to listen on {{port}}, at {server.address}")
        self.servers[release], timeout_s = server, self.plan.timeout_s
        limit_s = min(timeout_s, max(timeout_s * _START_SHARE, 60))
        try:
            with self._waiting_for_application():
                async with asyncio.timeout(limit_s):
                    while not await self._is_ready(server):
                        self.require_alive()
                        await asyncio.sleep(POLL_S)
        except TimeoutError:
            raise StageError(
                f"{server.name} was not ready at {server.address}{self.plan.ready} within"
                f" {limit_s:g} s; it must listen on {{port}} or $PORT",
                {server.name: server.output()},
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

    async def close(self) -> None:
        """End everything that any command has started."""
        await self.clusters.close()
        await asyncio.gather(*(process.stop() for process in self._started))


@asynccontextmanager
async def open_site(plan: Plan, tell: Callable[[str], None]) -> AsyncIterator[Site]:
    """Set up a site in a temporary directory, and leave nothing of it behind."""
    stack = AsyncExitStack()
    try:
        temporary = tempfile.TemporaryDirectory(prefix="test-upgrade-", ignore_cleanup_errors=True)
        top = Path(os.path.realpath(stack.enter_context(temporary)))  # noqa: ASYNC240
        server = EmbeddedServer(top / "store", tcp=True, persistent=False)
        await stack.enter_async_context(server)
        proxy = await stack.enter_async_context(serving_proxy())
        tell("copying the releases")
        # redis-cli takes an empty user name literally.
        site = Site(plan, top, server.url.replace("//:", "//default:"), proxy, tell)
        stack.push_async_callback(site.close)
        yield site
    finally:
        closing = asyncio.create_task(stack.aclose())
        try:
            await asyncio.shield(closing)
        finally:  # Ctrl-C may come during the cleanup, too
            await closing
