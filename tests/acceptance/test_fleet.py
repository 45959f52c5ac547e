"""Two real clusters are upgraded one after the other by `peerupgrade fleet`."""

import asyncio
import json

import pytest

from peerupgrade.api.client import Client
from peerupgrade.api.discovery import find
from peerupgrade.cli import main
from peerupgrade.errors import ExitCode
from tests.acceptance.agents import PAUSES
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio


@pytest.fixture
def fleet(agents, capsys):
    """Run a command for the fleet, and return its exit code, its output and its messages."""

    async def run(*words):
        file = agents.directory / "fleet.toml"
        code = await asyncio.to_thread(main, ("fleet", *words, "--file", str(file), "-o", "json"))
        out, err = capsys.readouterr()
        return code, json.loads(out)["clusters"] if out else None, err

    return run


async def begin(agents, *, installs="true"):
    """Start two clusters, of two nodes and of one, and write the file that lists them."""
    nodes = {"a": "east", "b": "east", "c": "west"}
    for name, cluster in nodes.items():
        version = agents.directory / f"{name}.version"
        agents.start(
            name,
            cluster=cluster,
            bootstrap_expect="2" if cluster == "east" else "1",
            install_command=f"sh -c '{installs} && echo ${{PEERUPGRADE_VERSION#v}} > {version}'",
        )
    await agents.formed("a", "b")
    await agents.formed("c")
    tables = ["soak_s = 1"]
    for cluster in ("east", "west"):
        running = [one for one in find() if one.cluster == cluster]
        token = agents.directory / f"{cluster}.token"
        token.write_text(running[0].token)
        servers = json.dumps(["http://127.0.0.1:1", *(one.url for one in running)])
        tables.append(
            f'[[clusters]]\nname = "{cluster}"\nservers = {servers}\ntoken_file = "{token}"\n'
            "strategy = { soak_s = 0 }"
        )
    (agents.directory / "fleet.toml").write_text("\n".join(tables))


async def test_clusters_are_upgraded_one_after_the_other(agents, fleet):
    await begin(agents)
    code, states, told = await fleet("start", "v2.0", "--by", "ann")
    assert code == ExitCode.OK, told
    assert [(one["name"], one["acting"], one["members"]) for one in states] == [
        ("east", "2.0", {"2.0": 2}),
        ("west", "2.0", {"2.0": 1}),
    ]
    order = [
        told.index(text)
        for text in (
            "east: is being upgraded to v2.0",
            "east: has v2.0",
            "west: is being upgraded to v2.0",
            "west: has v2.0",
        )
    ]
    assert order == sorted(order)
    east, _, west = [await Client(one.url, one.token).cluster() for one in find()]
    assert west.last_upgrade.started_at_ms >= east.last_upgrade.ended_at_ms + 1000  # soak_s
    code, _, told = await fleet("start", "v2.0")  # nothing is left to do
    assert (code, "is being upgraded" in told) == (ExitCode.OK, False)


async def test_the_fleet_stops_at_the_first_failure_and_goes_on_later(agents, fleet):
    allowed = agents.directory / "allowed"
    await begin(agents, installs=f"test -e {allowed}")
    code, _, told = await fleet("start", "2.0", *PAUSES)
    assert code == ExitCode.REFUSED
    assert "east needs an operator: " in told
    assert "install failed" in told
    _, (east, west), _ = await fleet("status")
    assert (east["state"], west["state"], west["members"]) == ("paused", "ready", {"1.0": 1})
    allowed.touch()
    for name in "ab":
        await agents.ask("a", "upgrade", "retry", name, "--cluster", "east")
    await agents.ask("a", "upgrade", "resume", "--cluster", "east")
    code, states, told = await fleet("start", "2.0")
    assert code == ExitCode.OK, told
    assert [one["acting"] for one in states] == ["2.0", "2.0"]


async def test_a_rollback_during_the_soak_stops_the_fleet(agents, fleet):
    await begin(agents)
    file = agents.directory / "fleet.toml"
    file.write_text(file.read_text().replace("soak_s = 1\n", "soak_s = 20\n"))
    east = next(Client(one.url, one.token) for one in find() if one.cluster == "east")

    async def is_complete():
        return (await east.cluster()).last_upgrade is not None

    running = asyncio.create_task(fleet("start", "2.0"))
    await eventually(is_complete)
    await asyncio.sleep(2)  # or the fleet may not have seen the end of its rollout yet
    await east.rollback(by="ann", strategy={"soak_s": 0})
    code, _, told = await running
    assert (code, "east has left 2.0" in told) == (ExitCode.REFUSED, True), told
    assert (await fleet("status"))[1][1]["members"] == {"1.0": 1}


async def test_two_entries_for_one_cluster_are_refused(agents, fleet):
    await begin(agents)
    file = agents.directory / "fleet.toml"
    _, east, _ = file.read_text().split("[[clusters]]")
    twin = east.replace('"east"', '"west"')
    file.write_text(f"[[clusters]]{east}[[clusters]]{twin}")
    code, _, told = await fleet("start", "2.0")
    assert (code, "east and west are the same cluster" in told) == (ExitCode.USAGE, True)
