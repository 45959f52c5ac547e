"""Versions as people write them: what was given is what commands, folders and people see."""

import os
import shlex
import signal

import pytest

from peerupgrade.errors import ExitCode
from tests.acceptance.agents import eventually
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio


def released(agents, *versions):
    """A folder for each release, with a program that says from where it runs."""
    for version in versions:
        folder = agents.directory / "releases" / version
        folder.mkdir(parents=True)
        (folder / "run").write_text(f"echo {version} >> {agents.directory}/ran; exec sleep 600")
    (agents.directory / "a.version").write_text(versions[0])
    (agents.directory / "versions.txt").write_text("\n".join(versions))


def commands(agents):
    """`install` puts in place what it is told."""
    install = f"printf %s $PEERUPGRADE_VERSION > {agents.directory}/a.version"
    return {
        "run": f"sh {agents.directory}/releases/{{version}}/run",
        "install_command": f"sh -c {shlex.quote(install)}",
    }


@pytest.mark.parametrize(
    ("scheme", "before", "after"),
    [
        pytest.param("pep440", "2024.01.15", "2024.02.01", marks=pytest.mark.trial),
        ("semver", "1.2.3-4-g001ab", "1.2.3-4-gffe12"),  # another build
        pytest.param("debian", "8u292", "1:17.2.6-0.el8", marks=pytest.mark.trial),
        ("list", "f00d", "0ff1ce"),
    ],
)
async def test_the_release_is_found_under_its_name(agents, scheme, before, after):
    released(agents, before, after)
    settings = commands(agents) | {"version_scheme": scheme}
    if scheme == "list":
        settings["version_list"] = str(agents.directory / "versions.txt")
    agents.start("a", **settings)
    await agents.formed("a")
    code, _, said = await agents.ask("a", "upgrade", "start", after, "--wait")
    assert code == ExitCode.OK, said
    assert (agents.directory / "ran").read_text().split() == [before, after]
    assert (await agents.members("a"))["a"]["installed"] == after
    _, history, _ = await agents.ask("a", "history")
    assert f"rollout to {after}" in {one["kind"] for one in history["entries"]}


async def test_a_node_with_another_scheme_is_refused_by_name(agents):
    agents.start("a")
    await agents.formed("a")
    agents.start("b", version_scheme="semver")
    assert agents.running["b"].wait(timeout=120) == ExitCode.REFUSED
    said = (agents.directory / "b.log").read_text()
    assert "node 'b' is not admitted: its version_scheme is semver, the cluster's is pep440" in said


async def test_sighup_counts_while_the_agent_starts(agents, store):
    version, reads = agents.directory / "a.version", agents.directory / "reads"
    version.write_text("1.0")
    reads.touch()
    os.kill(store.pid, signal.SIGSTOP)
    try:
        read = f"sh -c 'cat {version}; echo once >> {reads}'"
        agents.run("a", "--installed-command", read)
        await until(lambda: len(reads.read_text().splitlines()) == 2)  # now it waits for the store
        agents.install("a", "2.0")
    finally:
        os.kill(store.pid, signal.SIGCONT)

    async def installed():
        return (await agents.members("a")).get("a", {}).get("installed") == "2.0"

    await eventually(installed)


async def test_sighup_extends_the_list_of_versions(agents):
    ours, theirs = agents.directory / "versions.txt", agents.directory / "theirs.txt"
    ours.write_text("f00d\n0ff1ce\n")
    theirs.write_text("f00d\n0ff1ce\nbeef\n")
    (agents.directory / "a.version").write_text("0ff1ce")
    agents.start("a", version_scheme="list", version_list=str(ours))
    await agents.formed("a")
    ours.write_text("f00d\n0ff1ce\nc0ffee\n")
    agents.install("a", "c0ffee")

    async def risen():
        return (await agents.members("a"))["a"]["operating"] == "c0ffee"

    await eventually(risen)
    (agents.directory / "b.version").write_text("beef")
    agents.start("b", version_scheme="list", version_list=str(theirs))
    assert agents.running["b"].wait(timeout=120) == ExitCode.REFUSED
    said = (agents.directory / "b.log").read_text()
    assert "version 3 of its version_list is beef, the cluster's is c0ffee" in said
