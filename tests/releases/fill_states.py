"""Lets a release leave a cluster in one state: `python -P -m tests.releases.fill_states NAME ...`.

The further arguments are the URL of an empty store, and a directory for the state directories.
`test_states.py` opens what is left. The process ends without stopping its nodes, so those that a
state has not stopped count as killed.
"""

import asyncio
import os
import socket
import sys
from datetime import date

from redis import Redis

import peerupgrade
from peerupgrade.integrations.backlog import Backlog
from tests.releases import fill

CLUSTER = "shop"
DAY = date(2020, 2, 29)
CENTURY_S = 100 * 365 * 86400
STATES = {}


def state(leave):
    """Register a function that leaves a state. Samples have its name, so never reuse a name."""
    STATES[leave.__name__] = leave
    return leave


class Cluster:
    """Nodes in this process, and the commands that an operator gives them."""

    def __init__(self, store, directory):
        self.store, self.directory, self.nodes, self.url = store, directory, {}, ""
        self.name, self.installs, self.hangs = CLUSTER, [], False

    def add(self, name, installed="1.0", **more):
        """Return a new node, on which rollouts can install versions."""
        settings = {"bootstrap_expect": 2, "quarantine_s": 0.1, "on_stop": "stay"} | more
        self.nodes[name] = node = peerupgrade.Node(
            peerupgrade.Settings(
                name=name,
                installed=installed,
                cluster=self.name,
                store=self.store,
                state_dir=f"{self.directory}/{name}",
                token=fill.TOKEN,
                **settings,
            )
        )

        @node.on_turn("install")
        def install(context):
            self.installs.append(context.version)
            node.installed_changed(context.version)

        return node

    def pair(self, installed="1.0", **more):
        """Return the new nodes a and b."""
        return [self.add(name, installed, **more) for name in "ab"]

    async def start(self):
        await fill.start(*self.nodes.values())
        self.url = await next(iter(self.nodes.values())).serve()

    async def stop(self):
        while self.nodes:
            await self.nodes.popitem()[1].stop()

    async def operate(self, *words):
        await fill.operate(self.url, *words, "--by", "ann")

    async def until(self, path, is_reached):
        await fill.until(self.url, path, is_reached)

    async def reaches(self, version, field="data"):
        await self.until("/v1/cluster", lambda now: now[field] == version and now["settled"])

    async def install(self, version, field="data"):
        """Install a version by hand on all nodes, and wait until a version of the cluster is it."""
        for node in self.nodes.values():
            node.installed_changed(version)
        await self.reaches(version, field)

    async def roll_out(self, version, *options):
        await self.operate("upgrade", "start", version, "--soak", "1s", *options)

    async def rollout_ends(self):
        await self.until("/v1/upgrade", lambda upgrade: not upgrade["rollout"])

    async def canary(self):
        """Roll out 2.0 to one node."""
        await self.roll_out("2.0", "--canary", "1")
        await self.until("/v1/upgrade", lambda upgrade: upgrade["rollout"]["pause"])

    async def hold_with_good_release(self):
        """Give all nodes 1.5 at the acting version 1.0, so that a rollback has two candidates."""
        await self.operate("hold", "--reason", "holiday")
        await self.roll_out("1.5")
        await self.rollout_ends()

    def hang(self, step, version):
        """Let a step to a version hang once `hangs` is set. Return an event for its beginning."""
        has_begun = asyncio.Event()

        async def run(context):
            if context.version == version and self.hangs:
                has_begun.set()
                await asyncio.Event().wait()

        for node in self.nodes.values():
            node.on_turn(step)(run)
        return has_begun


def with_notes(node):
    """Declare notes whose format 2.0 has a colour, which a conversion back loses."""
    notes = node.collection("notes")
    notes.format("1.0")
    notes.format(
        "2.0",
        upgrade=lambda text: {"text": text, "colour": "white"},
        downgrade=lambda note: note["text"],
    )
    return notes


async def write_notes(notes):
    for number in range(fill.RECORDS):
        await notes.put(f"note {number}", {"text": f"text of {number}", "colour": "white"})


def with_backlog(node, version):
    backlog = Backlog(node, ttl_s=CENTURY_S)
    backlog.drain_before(version)
    return backlog


def with_migration(node, name):
    """Register a migration for 2.0, and return a list that gets an entry whenever it runs."""
    runs = []

    @node.migration("2.0", name=name)
    async def migrate(_step):
        runs.append(name)

    return runs


# --- holds ----------------------------------------------------------------------------------------


@state
async def abort_hold(cluster):
    """The rollout of 2.0 was aborted in its bake time, when every node had that release."""
    cluster.pair()
    await cluster.start()
    await cluster.roll_out("2.0", "--bake", "1h")
    await cluster.until("/v1/upgrade", lambda upgrade: upgrade["rollout"]["done"] == 2)
    await cluster.operate("upgrade", "abort")
    await cluster.until("/v1/cluster", lambda now: now["hold"])
    await cluster.stop()


@state
async def downgrade_hold(cluster):
    """The acting version was lowered to 1.0, and the nodes still have 2.0."""
    cluster.pair()
    await cluster.start()
    await cluster.install("2.0")
    await cluster.operate("downgrade", "start", "1.0", "--reason", "slow")
    await cluster.reaches("1.0", "acting")
    await cluster.stop()


@state
async def aborted_rollback_hold(cluster):
    """A rollback from 2.0 has lowered the acting version, and was aborted before it installed."""
    cluster.pair()
    draining = cluster.hang("drain", "1.0")
    await cluster.start()
    await cluster.install("2.0")
    cluster.hangs = True
    await cluster.operate("rollback", "1.0", "--yes")
    await draining.wait()
    await cluster.operate("upgrade", "abort", "--now")
    await cluster.rollout_ends()
    await cluster.stop()


# --- rollouts -------------------------------------------------------------------------------------


@state
async def canary(cluster):
    """A rollout from 1.5 to 2.0 is paused after its first node."""
    cluster.pair()
    await cluster.start()
    await cluster.hold_with_good_release()
    await cluster.canary()
    await cluster.stop()


@state
async def rolling_back(cluster):
    """Both nodes had got 2.0. They were killed when the first one was drained to return to 1.5."""
    cluster.pair()
    draining = cluster.hang("drain", "1.5")
    await cluster.start()
    await cluster.hold_with_good_release()
    await cluster.roll_out("2.0", "--bake", "1h")
    await cluster.until("/v1/upgrade", lambda upgrade: upgrade["rollout"]["done"] == 2)
    cluster.hangs = True
    await cluster.operate("upgrade", "abort", "--rollback")
    await draining.wait()
    await asyncio.sleep(1)  # the node reports its step


@state
async def rollback_ordered(cluster):
    """The node with 2.0 was ordered to return to 1.5, and was killed before it noticed."""
    cluster.pair()
    await cluster.start()
    await cluster.hold_with_good_release()
    await cluster.canary()
    with Redis.from_url(cluster.store) as store:
        ordered = asyncio.create_task(cluster.operate("upgrade", "abort", "--rollback"))
        # This task looks between any two steps of the nodes, which share its event loop.
        while b'"node"' not in store.hget(f"pu:{{{CLUSTER}}}:record", "rollout"):
            assert not ordered.done() or not ordered.exception()
            await asyncio.sleep(0)


@state
async def rollback_in_turn(cluster):
    """A node was killed in its turn from 1.5 to 2.0, after the order to roll back."""
    cluster.pair()
    verifying = cluster.hang("verify", "2.0")
    await cluster.start()
    await cluster.hold_with_good_release()
    cluster.hangs = True
    await cluster.roll_out("2.0")
    await verifying.wait()
    await cluster.operate("upgrade", "abort", "--rollback")
    await asyncio.sleep(1)  # the node saves the order


@state
async def aborted(cluster):
    """A rollout from 1.0 to 2.0 was aborted after its first node."""
    cluster.pair()
    await cluster.start()
    await cluster.canary()
    await cluster.operate("upgrade", "abort")
    await cluster.rollout_ends()
    await cluster.stop()


@state
async def rolled_back(cluster):
    """A rollout from 1.0 to 2.0 was rolled back after its first node."""
    cluster.pair()
    await cluster.start()
    await cluster.canary()
    await cluster.operate("upgrade", "abort", "--rollback")
    await cluster.rollout_ends()
    await cluster.stop()


# --- migrations and shared data -------------------------------------------------------------------


@state
async def migrated(cluster):
    """The upgrade to 2.0 is complete. It has converted the notes, and has run a migration."""
    first, _ = cluster.pair()
    notes, *_ = map(with_notes, cluster.nodes.values())
    with_migration(first, "rebuild")
    await cluster.start()
    await write_notes(notes)
    await cluster.install("2.0")
    await cluster.stop()


@state
async def draining(cluster):
    """The upgrade to 2.0 waits for a job of 1.0."""
    backlog, _ = (with_backlog(node, "2.0") for node in cluster.pair())
    await cluster.start()
    await backlog.add("1.0")
    await cluster.install("2.0", "acting")
    await cluster.until("/v1/cluster", lambda now: now["steps"])
    await cluster.stop()


@state
async def drained(cluster):
    """The cluster has reached 4.0, after a migration for 2.0 and a drain for 3.0."""
    for node in cluster.pair():
        with_migration(node, "rebuild")
        with_backlog(node, "3.0")
    await cluster.start()
    for version in ("2.0", "3.0", "4.0"):
        await cluster.install(version)
    await cluster.stop()


@state
async def partitions(cluster):
    """The notes are in four partitions, and their conversion to 2.0 is paused."""
    notes, _ = map(with_notes, cluster.pair(partitions=4))
    await cluster.start()
    await write_notes(notes)
    await cluster.operate("data", "pause", "--reason", "night")
    await cluster.install("2.0", "acting")
    await cluster.stop()


@state
async def converted(cluster):
    """The notes were converted to 2.0, and one of them has got a colour since."""
    notes, _ = map(with_notes, cluster.pair())
    await cluster.start()
    await write_notes(notes)
    await cluster.install("2.0")
    await notes.put("note 0", {"text": "text of 0", "colour": "red"})
    await cluster.stop()


@state
async def converted_back(cluster):
    """A downgrade has converted those notes back to 1.0."""
    await converted(cluster)
    for node in cluster.pair("2.0"):
        with_notes(node)
    await cluster.start()
    await cluster.operate("downgrade", "start", "1.0", "--convert-back", "--lossy=notes:colour")
    await cluster.reaches("1.0")
    await cluster.until("/v1/cluster", lambda now: not now["converting_back_from"])
    await cluster.stop()


@state
async def dates(cluster):
    """A date is in an ordinary collection, and in one that has its own `encode` and `decode`."""
    first, _ = cluster.pair()
    ordinary, own = first.collection("ordinary"), first.collection("own")
    ordinary.format("1.0")
    own.format("1.0", encode=lambda day: {"day": day}, decode=lambda stored: stored)
    await cluster.start()
    await ordinary.put("leap", {"day": DAY})
    await own.put("leap", DAY)
    await cluster.stop()


# --- members and the store ------------------------------------------------------------------------


@state
async def killed(cluster):
    """Three nodes have 2.0 during a hold. c was stopped, and the two others were killed."""
    for name in "abc":
        cluster.add(name, bootstrap_expect=3)
    await cluster.start()
    await cluster.operate("hold", "--reason", "holiday")
    for node in cluster.nodes.values():
        node.installed_changed("2.0")
    await cluster.until(
        "/v1/members", lambda now: {one["installed"] for one in now["members"]} == {"2.0"}
    )
    await cluster.nodes["c"].stop()


@state
async def stopped(cluster):
    """Both nodes have served with 1.0."""
    cluster.pair()
    await cluster.start()
    await cluster.reaches("1.0")
    await cluster.stop()


async def _lose_store(cluster, quarantine_s):
    """Let the nodes restore a lost record, and return when the quarantine has begun."""
    await stopped(cluster)
    with Redis.from_url(cluster.store) as store:
        store.flushall()
        cluster.pair("2.0", quarantine_s=quarantine_s)
        cluster.starting = asyncio.create_task(cluster.start())
        while not store.hget(f"pu:{{{CLUSTER}}}:record", "_quarantine_until_ms"):
            await asyncio.sleep(0.02)


@state
async def quarantine(cluster):
    """The store was lost, and the nodes were killed in a quarantine of a hundred years."""
    await _lose_store(cluster, CENTURY_S)


@state
async def short_quarantine(cluster):
    """The store was lost, and the nodes were killed in a quarantine of three seconds."""
    await _lose_store(cluster, 3)


def run(leave, *arguments):
    """Run a coroutine function, and end the process as a kill would."""

    async def main():
        async with asyncio.timeout(120):
            await leave(*arguments)
        os._exit(0)

    socket.gethostname = lambda: "host"  # the samples are published
    asyncio.run(main())


if __name__ == "__main__":
    if len(sys.argv) == 1:
        print(*STATES)
    else:
        run(STATES[sys.argv[1]], Cluster(*sys.argv[2:]))
