"""Lets a release store all that it can: `python -P -m tests.releases.fill STORE DIRECTORY`.

Two clusters are left behind: in "data", the conversion of shared data waits; in "rollout", a
rollout is paused after its first node. `samples.py` adds the states that need their own cluster.
"""

import asyncio
import fcntl
import json
import os
import sys
import urllib.request
from pathlib import Path

import peerupgrade

TOKEN = "0123456789abcdef"
RECORDS = 30


def make(store, directory, cluster, name, installed="1.0", expect=2):
    return peerupgrade.Node(
        peerupgrade.Settings(
            name=name,
            installed=installed,
            cluster=cluster,
            store=store,
            state_dir=f"{directory}/{cluster}/{name}",
            bootstrap_expect=expect,
            quarantine_s=0.1,
            on_stop="stay",
            token=TOKEN,
            labels={"row": name},
        )
    )


async def operate(url, *words):
    """Run a command of the release."""
    command = [sys.executable, "-P", "-m", "peerupgrade", *words, "--server", url]
    done = await asyncio.create_subprocess_exec(
        *command, env={**os.environ, "PEERUPGRADE_TOKEN": TOKEN}
    )
    assert await done.wait() == 0, words


async def until(url, path, is_reached):
    """Wait until a response meets a condition."""

    def ask():
        with urllib.request.urlopen(url + path, timeout=20) as response:
            return json.load(response)

    async with asyncio.timeout(120):
        while not is_reached(await asyncio.to_thread(ask)):
            await asyncio.sleep(0.2)


async def start(*nodes):
    async with asyncio.TaskGroup() as starting:
        for node in nodes:
            starting.create_task(node.__aenter__())


def with_notes(node, *, newer=False):
    notes = node.collection("notes")
    notes.format("1.0")
    if newer:
        notes.format("2.0", upgrade=lambda text: {"text": text, "words": len(text.split())})
    return notes


def installs(node):
    """Let a rollout install versions."""

    @node.on_turn("install")
    def install(context):
        node.installed_changed(context.version)


async def fill_data(store, directory):
    """Records in an old format, one that cannot be converted, and a step that has failed."""
    first, other = (make(store, directory, "data", name) for name in ("a", "b"))
    notes = with_notes(first)
    await start(first, other)
    for number in range(RECORDS):
        await notes.put(f"note {number}", f"text of {number}")
    await notes.put("broken", 5)
    await notes.put("short-lived", "for a day", ttl_s=86400 * 365 * 50)
    for node in (first, other):
        await node.stop()

    first, other = (make(store, directory, "data", name, "2.0") for name in ("a", "b"))
    with_notes(first, newer=True)

    @first.migration("2.0")
    async def rebuild(step):
        await step.save({"row": 7}, done=7, total=9)
        raise RuntimeError("the disk is full")

    await start(first, other)
    url = await first.serve()
    codes = {"parked", "migration"}
    await until(url, "/v1/why", lambda why: codes <= {one["code"] for one in why["blockers"]})
    await operate(url, "data", "pause", "--reason", "night")
    await operate(url, "hold", "--reason", "holiday")
    await operate(url, "slot", "take", "b", "--by", "script")
    for node in (other, first):
        await node.stop()


async def fill_rollout(store, directory):
    """A rollout after its canary, and an excluded member."""
    nodes = {name: make(store, directory, "rollout", name, expect=3) for name in "abc"}

    for node in nodes.values():
        installs(node)
    await start(*nodes.values())
    url = await nodes["a"].serve()
    await nodes.pop("c").stop()
    await operate(url, "exclude", "c", "--confirm-stopped", "--reason", "broken")
    words = ("--canary", "1", "--soak", "1s", "--bake", "1h", "--window", "mon-sun 00:00-24:00")
    await operate(url, "upgrade", "start", "2.0", *words, "--reason", "new")
    await until(url, "/v1/upgrade", lambda upgrade: upgrade["rollout"]["pause"])
    for node in nodes.values():
        await node.stop()


async def fill_own_store(directory):
    """Records of a node that starts its own server, as `XDG_STATE_HOME` says."""
    settings = peerupgrade.Settings(name="a", installed="1.0", cluster="own", quarantine_s=0.1)
    node = peerupgrade.Node(settings)
    async with node:
        await with_notes(node).put("monday", "buy milk")
    (lock,) = Path(directory).glob("home/peerupgrade/own/**/lock")
    with lock.open("rb") as file:  # until the server has ended
        await asyncio.to_thread(fcntl.flock, file, fcntl.LOCK_EX)


async def main(store, directory):
    await fill_own_store(directory)
    await fill_data(store, directory)
    await fill_rollout(store, directory)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
