"""Five processes of the guide's chat go through deploys and faults, with default settings."""

import asyncio
import json
import os
import shutil
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from itertools import count
from math import inf
from pathlib import Path

import aiohttp
import pytest

from tests.support.guide import programs
from tests.support.ports import free_port
from tests.support.process import popen
from tests.support.waiting import until

NAMES = "abcde"
MARGIN_S = 0.1


class Chats:
    """The processes, their store, and a client that keeps talking to all of them."""

    def __init__(self, directory, stack, session, server, gossip):
        self.directory, self.stack, self.session, self.server = directory, stack, session, server
        self.ports = {name: free_port() for name in (*NAMES, "store")}
        self.environment = os.environ | {
            "PYTHONPATH": str(directory),
            "PEERUPGRADE_STORE": f"redis://127.0.0.1:{self.ports['store']}",
            "XDG_STATE_HOME": str(directory),
            **({} if gossip else {"PEERUPGRADE_GOSSIP": ""}),
        }
        self.processes, self.said, self.entries = {}, [], defaultdict(list)
        self.lives = defaultdict(list)  # each is [start, end, whether it was killed]
        (directory / "chat.py").write_text(programs()["chat"])
        self.partial_line = ""
        (directory / "record").touch()
        self.record = stack.enter_context((directory / "record").open())

    def recorded(self, kind, since=0.0):
        *lines, self.partial_line = (self.partial_line + self.record.read()).split("\n")
        for entry in map(json.loads, lines):
            self.entries[entry["kind"]].append(entry)
        return [entry for entry in self.entries[kind] if entry["at"] > since]

    async def next(self, kind, since, wanted=bool):
        await until(lambda: any(map(wanted, self.recorded(kind, since))))
        return next(filter(wanted, self.recorded(kind, since)))

    def run(self, name, *command):
        started = popen(list(map(str, command)), cwd=self.directory, env=self.environment)
        self.processes[name] = self.stack.enter_context(started)
        self.stack.callback(started.kill)

    def start_store(self):
        options = ("--bind", "127.0.0.1", "--save", "", "--logfile", "store.log")
        self.run("store", "redis-server", "--port", self.ports["store"], *options)

    async def start(self, name, version):
        program, now = Path(__file__).with_name("recorded_chat.py"), time.monotonic()
        self.run(name, sys.executable, program, self.server, name, version, self.ports[name])
        started = await self.next("start", now, lambda entry: entry["by"] == name)
        self.lives[name].append([started["at"], inf, False])
        await self.next("call", now, lambda call: call["to"] == name and not call["errors"])

    async def end(self, name, *, kill=False):
        process = self.processes[name]
        (process.kill if kill else process.terminate)()
        if name in self.lives:
            self.lives[name][-1][1:] = time.monotonic(), kill
        await until(lambda: process.poll() is not None)

    async def deploy(self, names, version):
        for name in names:
            request = asyncio.create_task(self.request("GET", name, "slow"))
            await self.next("slow", time.monotonic())
            await self.end(name)
            await request
            await self.start(name, version)

    async def request(self, method, name, path, text=None):
        url = f"http://127.0.0.1:{self.ports[name]}/{path}"
        async with self.session.request(method, url, data=text) as response:
            assert response.status == 200

    async def talk(self):
        for number in count():
            name, began = NAMES[number % len(NAMES)], time.monotonic()
            with suppress(aiohttp.ClientConnectionError):
                await self.request("POST", name, "say/ada", str(number))
                self.said.append((str(number), name, began, time.monotonic()))
            await asyncio.sleep(0.02)

    def excuse(self, call):
        """Return why a call was allowed to fail, or None."""
        lives, at = self.lives[call["to"]], call["at"]
        start, end, was_killed = [life for life in lives if life[0] - MARGIN_S <= at][-1]
        if was_killed and at > end - MARGIN_S:
            return "killed"
        return "start or stop" if min(abs(at - start), abs(at - end)) <= MARGIN_S else None

    def withheld(self):
        """Return the messages that were not sent to a peer which was serving."""
        sent = {(call["to"], text_of(call["message"])) for call in self.recorded("call")}
        return [
            (text, name)
            for text, sender, began, ended in self.said
            for name in set(NAMES) - {sender}
            if any(start + 0.5 < began and ended < end for start, end, _ in self.lives[name])
            and (name, text) not in sent
        ]


def text_of(message):
    return message["text"] if isinstance(message, dict) else message.partition(": ")[2]


def is_new(call):
    return isinstance(call["message"], dict)


async def go_through_everything(chats):
    chats.start_store()
    await asyncio.gather(*(chats.start(name, "1.0") for name in NAMES))
    await chats.deploy("ab", "2.0")
    await chats.deploy("ab", "1.0")
    await chats.deploy("abcd", "2.0")
    assert not any(map(is_new, chats.recorded("call")))
    await chats.deploy("e", "2.0")
    await chats.next("call", 0.0, is_new)

    await chats.end("store", kill=True)
    await chats.next("call", time.monotonic() + 4)
    chats.start_store()
    master = (await chats.next("job", time.monotonic()))["by"]

    await chats.end(master, kill=True)
    notice = f"{master} has left"
    await chats.next("call", time.monotonic(), lambda call: text_of(call["message"]) == notice)
    await chats.start(master, "2.0")


@pytest.mark.trial
@pytest.mark.skipif(not shutil.which("redis-server"), reason="apt install redis-server")
@pytest.mark.parametrize("gossip", [True, False], ids=["gossip", "no gossip"])
@pytest.mark.parametrize("server", ["aiohttp", "uvicorn"])
@pytest.mark.asyncio
async def test_offered_peers_answer_and_the_job_runs_once(tmp_path, server, gossip):
    async with AsyncExitStack() as stack, aiohttp.ClientSession() as session:
        chats = Chats(tmp_path, stack, session, server, gossip)
        async with asyncio.TaskGroup() as tasks:
            talking = tasks.create_task(chats.talk())
            await go_through_everything(chats)
            talking.cancel()
        failed = defaultdict(list)
        for call in chats.recorded("call"):
            if call["errors"]:
                failed[chats.excuse(call)].append(call)
        epochs = [entry["epoch"] for entry in chats.recorded("job")]
        counts = {excuse: len(calls) for excuse, calls in failed.items()}
        print(f"{len(chats.recorded('call'))} calls, failed: {counts}; {len(epochs)} job runs")
        assert failed[None] == []
        assert failed["killed"], "the record must show failures"
        assert chats.withheld() == []
        assert chats.recorded("twice") == []
        assert epochs == sorted(epochs)
