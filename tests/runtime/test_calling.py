"""Callbacks of the application, and mistakes in their registration."""

import ast
import asyncio
import time

import pytest

import peerupgrade
from peerupgrade import ConfigError, DataError, Node, Settings, VersionError
from peerupgrade.runtime.program import blocked_loop


async def test_a_callback_that_blocks_is_reported_with_its_stack(cluster, caplog, monkeypatch):
    monkeypatch.setattr(blocked_loop, "_BLOCKED_S", 0.05)

    def release(node):
        @node.on_acting
        async def switch(version, previous):
            ends_s = time.monotonic() + 30
            while "blocks" not in caplog.text and time.monotonic() < ends_s:
                time.sleep(0.1)

    await cluster.start("a", "1.0", release)
    (warning, *_) = [one for one in caplog.messages if "time.sleep(0.1)" in one]
    assert "something blocks the event loop" in warning
    assert "in switch" in warning


async def test_a_callback_that_waits_does_not_block(cluster, caplog, monkeypatch):
    monkeypatch.setattr(blocked_loop, "_BLOCKED_S", 2.0)
    await cluster.start("a", "1.0", lambda node: node.on_acting(wait))
    assert "blocks" not in caplog.text


async def wait(version, previous):
    await asyncio.sleep(60)


async def test_callbacks_may_be_synchronous(cluster):
    called = []

    def release(node):
        node.on_acting(lambda version, previous: called.append(version))
        node.before("2.0", name="before")(lambda step: called.append("before"))
        node.migration("2.0", name="end", last=True)(lambda step: called.append("end"))
        node.migration("2.0", name="after")(lambda step: called.append("after"))

    node = await cluster.start("a", "1.0", release)
    node.installed_changed("2.0")
    await node.wait_migrated("2.0")
    assert called == ["1.0", "before", "2.0", "after", "end"]


MISTAKES = {
    "Node(None)": (ConfigError, "a node got None as its settings: give Settings"),
    "Settings(name='a', installed=None)": (ConfigError, "installed is None: give text"),
    "Settings(name='a', installed=2.0)": (ConfigError, "installed is 2.0: give text, in quotes"),
    "node.is_active(2.0)": (VersionError, "version 2.0 is not text: write it as"),
    "node.on_acting('2.0')": (ConfigError, "on_acting got '2.0' instead of a function"),
    "node.on_health(None)": (ConfigError, "on_health got None instead of a function"),
    "node.before('2.0')('x')": (ConfigError, "before got 'x' instead of a function"),
    "node.on_turn('drain')(3)": (ConfigError, "on_turn got 3 instead of a function"),
    "node.collection(5)": (ConfigError, "collection 5 is not text"),
    "node.collection('a').format(1.0)": (VersionError, "version 1.0 is not text"),
    "node.collection('a').batch().put(5, 1)": (DataError, "key 5 is not text"),
    "node.collection('a').batch().put('5', 1, ttl_s='1')": (DataError, "ttl_s is '1'"),
}


@pytest.mark.parametrize("code", MISTAKES)
def test_a_mistake_is_explained(code):
    node = Node(Settings(name="a", installed="1.0"))
    kind, message = MISTAKES[code]
    with pytest.raises(kind) as found:
        eval(code, {**vars(peerupgrade), "Node": Node, "Settings": Settings, "node": node})
    assert message in str(found.value)


CELLS = [
    "node = Node(Settings(name='a', installed='1.0', quarantine_s=0), connect=connect)",
    "await node.start(); await node.wait_operating()",
    "async with node.guard() as version: seen.append(version)",
    "await node.stop()",
]


async def test_the_cells_of_a_notebook(cluster):
    """Jupyter runs each cell in a task of its own, in a loop that runs already."""
    names = {"Node": Node, "Settings": Settings, "connect": cluster.connect, "seen": []}
    for cell in CELLS:
        code = compile(cell, "cell", "exec", flags=ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
        result = eval(code, names)
        if result is not None:
            await asyncio.create_task(result)
    assert names["seen"] == ["1.0"]


async def test_a_task_group(cluster):
    async def work(node, seen):
        async with node.guard() as version:
            seen.append(version)

    settings, seen = Settings(name="a", installed="1.0", quarantine_s=0), []
    async with Node(settings, connect=cluster.connect) as node, asyncio.TaskGroup() as group:
        for _ in range(3):
            group.create_task(work(node, seen))
    assert seen == ["1.0"] * 3


async def test_a_failed_task_of_a_group_stops_the_node(cluster):
    node = Node(Settings(name="a", installed="1.0", quarantine_s=0), connect=cluster.connect)

    async def run():
        async with node:
            await asyncio.get_running_loop().create_future()

    async def fail():
        await asyncio.sleep(5)
        raise ValueError

    async def both():
        async with asyncio.TaskGroup() as group:
            group.create_task(run())
            group.create_task(fail())

    with pytest.raises(ExceptionGroup):
        await both()
    assert node.operating is None
    assert cluster.store.state.members == {}
