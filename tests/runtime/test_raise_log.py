"""The times of a raise, as its master has seen them."""

import xml.etree.ElementTree as ET

import pytest

from peerupgrade.api.raise_picture import raise_picture
from peerupgrade.core.explain.raise_timeline import RaiseTimeline


async def test_every_node_shows_the_latest_raises(cluster):
    names = ("a", "b", "c")
    for name in names:
        await cluster.start(name, "1.0")
    assert await cluster.nodes["a"].operations.raises() == []
    for version in ("2.0", "3.0"):
        for name in names:
            cluster.nodes[name].installed_changed(version)
        await cluster.nodes["a"].wait_migrated(version)
    await cluster.advance(seconds=5)
    latest, first = await cluster.nodes["b"].operations.raises()
    assert (first.before, first.version, latest.before, latest.version) == (
        "1.0",
        "2.0",
        "2.0",
        "3.0",
    )
    assert latest.nodes == len(latest.acknowledged_ms) == len(latest.confirmed_ms) == 3
    assert 0 <= latest.acknowledged_ms[-1] <= latest.raised_ms <= latest.confirmed_ms[0]
    assert latest.confirmed_ms[-1] <= latest.settled_ms
    moments = zip(latest.persisted_ms, latest.switched_ms, latest.confirmed_ms, strict=True)
    assert all(latest.raised_ms <= a <= b <= c for a, b, c in moments)
    assert {name for name, _ in latest.slowest} == set(names)
    master = latest.master
    await cluster.crash(master)
    assert (await next(iter(cluster.nodes.values())).operations.raises())[0] == latest


async def test_a_node_confirms_its_switch_without_a_delay(cluster):
    nodes = [await cluster.start(name, "1.0") for name in "abc"]
    for node in nodes:
        node.installed_changed("2.0")
    await nodes[0].wait_migrated("2.0")
    await cluster.advance(seconds=5)
    (timeline,) = await nodes[0].operations.raises()
    assert timeline.switched_ms == timeline.confirmed_ms, "no virtual time passes in between"


async def test_only_the_latest_are_kept(cluster):
    node = await cluster.start("a", "1.0")
    for release in range(2, 27):
        node.installed_changed(f"{release}.0")
        await node.wait_migrated(f"{release}.0")
        await cluster.advance(seconds=1)
    kept = await node.operations.raises()
    assert [one.version for one in kept] == [f"{release}.0" for release in range(26, 6, -1)]


@pytest.mark.parametrize("nodes", [1, 3, 200])
def test_a_picture_is_valid_and_says_how_long_it_took(nodes):
    times = tuple(float(number) for number in range(nodes))
    timeline = RaiseTimeline(
        version="<2.0>",
        before="1.0",
        master="a",
        at_ms=1,
        nodes=nodes,
        acknowledged_ms=times,
        raised_ms=float(nodes),
        confirmed_ms=times,
        settled_ms=2.0 * nodes,
        slowest=(),
    )
    words = " ".join(ET.fromstring(raise_picture(timeline)).itertext())
    assert f"switch from 1.0 to <2.0> in {2 * nodes} ms" in words
    assert "have acknowledged it" in words
