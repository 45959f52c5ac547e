"""Rolling deploys of a web application under load. Each release is a directory.

By default, the application answers `POST /score/NAME/POINTS` with the name and its total.
"""

import asyncio
import os
import random
import signal
import subprocess
import sys
from collections import Counter
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count

import aiohttp

from benchmarks.load import Load
from tests.support.ports import free_port
from tests.support.waiting import WAIT_S, eventually, until, until_in_thread


def python(directory, *words, succeeds=True, **variables):
    ran = subprocess.run(
        [sys.executable, *words],
        cwd=directory,
        env=os.environ | variables,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (ran.returncode == 0) == succeeds, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def edit(file, old, new=""):
    assert old in file.read_text()
    file.write_text(file.read_text().replace(old, new))


class Platform:
    """Runs two servers behind a balancer, and clients that check every answer without a retry."""

    def __init__(self, session, migrate, serve):
        self._migrate, self._serve = migrate, serve
        self.session, self.processes, self.servers = session, [], {}
        self.open, self.load = Counter(), Load(pause_s=0.05)

    def spawn(self, home, *words):
        options = {"cwd": home, "stdout": subprocess.DEVNULL, "process_group": 0}
        self.processes.append(subprocess.Popen([sys.executable, *words], **options))
        return self.processes[-1]

    async def stop(self, process):
        assert process.poll() is None
        process.terminate()
        assert await asyncio.to_thread(process.wait, WAIT_S) in (0, -signal.SIGTERM)

    def close(self):
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    async def deploy(self, home):
        await asyncio.to_thread(python, home, *self._migrate.split())
        for _ in range(2):
            await self._add_server(home)
            if len(self.servers) > 2:
                await self._remove_server(next(iter(self.servers)))

    async def _add_server(self, home):
        port = free_port()
        server = self.spawn(home, *self._serve.format(port=port).split())

        async def is_ready():
            assert server.poll() is None
            with suppress(aiohttp.ClientConnectorError):
                return await self._post(port, "score/probe/0")

        await eventually(is_ready)
        self.servers[port] = server
        await self.serves_more()

    async def _remove_server(self, port):
        server = self.servers.pop(port)
        await until(lambda: not self.open[port])
        await self.stop(server)

    async def serves_more(self):
        goal = self.load.answers.total() + 20
        await until(lambda: self.load.failed or self.load.answers.total() >= goal)
        assert not self.load.failed, self.load.failed

    async def _post(self, port, path):
        async with self.session.post(f"http://127.0.0.1:{port}/{path}") as response:
            return await response.json() if response.ok else response.status

    async def client(self, prefix):
        """Send the requests of one client, and yield after each."""
        expected = Counter()
        await until(lambda: self.servers)
        for number in count():
            name = f"{prefix}{number // 5}"
            expected[name] += number
            await self.expect(f"score/{name}/{number}", name=name, points=expected[name])
            yield

    async def expect(self, path, **values):
        """Send a request to any server, and count whether its answer has these values."""
        port = random.choice(list(self.servers))
        self.open[port] += 1
        (answer,) = await asyncio.gather(self._post(port, path), return_exceptions=True)
        self.open[port] -= 1
        if isinstance(answer, dict) and values.items() <= answer.items():
            self.load.count("good")
        else:
            self.load.failed[repr(answer)] += 1
        return answer


async def why_says(text):
    command = [sys.executable, "-m", "peerupgrade", "why", "--cluster", "shop", "--json"]
    options = {"capture_output": True, "text": True}
    await until_in_thread(lambda: text in subprocess.run(command, check=False, **options).stdout)


@asynccontextmanager
async def under_load(migrate, serve, kind=Platform):
    """Yield a platform with two clients. The commands are arguments of Python."""
    async with aiohttp.ClientSession() as session:
        platform = kind(session, migrate, serve)
        requests = (partial(anext, platform.client(name), None) for name in ("ann", "bob"))
        try:
            async with platform.load.clients(*requests) as load:
                yield platform
        finally:
            platform.close()
    print(f"{load.failed.total()} bad requests, {load.answers.total()} good ones")
    assert not load.failed, load.failed
