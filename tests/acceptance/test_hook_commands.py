"""Agents run commands once for the cluster around a raise, and know which releases fit."""

import json
import shlex
import signal

import pytest

from peerupgrade.errors import ExitCode
from tests.support.backups import back_up
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

# It notes each run, and then does what the file of its phase says.
HOOK = """cd "$(dirname "$0")"
echo "$1 $PEERUPGRADE_PREVIOUS $PEERUPGRADE_VERSION" >>runs
echo "$PEERUPGRADE_NAME" >runner
if [ -e "$1" ]; then . "./$1"; fi
"""
ONE_RAISE = ["before 1.0 2.0", "migration 1.0 2.0"]
ROLLBACK = ("rollback", "1.0", "--reason", "slow", "--soak", "0s", "--wait", "--yes")


def settings(agents, *phases):
    home = agents.directory
    (home / "hook").write_text(HOOK)
    (home / "runs").touch()
    install = f"sh -c 'echo $PEERUPGRADE_VERSION >{home}/$PEERUPGRADE_NAME.version'"
    commands = {f"{phase}_command": f"sh {home}/hook {phase}" for phase in phases}
    return {"install_command": install} | commands


def runs(agents):
    return (agents.directory / "runs").read_text().splitlines()


async def upgrade(agents, version="2.0"):
    code, answer, said = await agents.ask("a", "upgrade", "start", version, "--wait")
    assert code == ExitCode.OK, (answer, said)
    await agents.nothing_blocks("a")


async def why_says(agents, text, asked="a"):
    async def says():
        return json.dumps(text)[1:-1] in json.dumps((await agents.ask(asked, "why"))[1])

    await eventually(says)


async def test_each_runs_once_and_a_migration_forbids_the_way_back(agents):
    await agents.form("a", "b", **settings(agents, "before", "migration"))
    assert runs(agents) == []
    _, plan, _ = await agents.ask("a", "upgrade", "plan", "2.0")
    assert [one["phase"] for one in plan["steps"]] == ["before", "migration"]
    await upgrade(agents)
    assert runs(agents) == ONE_RAISE
    code, _, said = await agents.ask("a", *ROLLBACK)
    assert code == ExitCode.REFUSED
    assert "the migration hooks for 2.0 have run" in " ".join(said.split())


@pytest.mark.parametrize("phase", [pytest.param("before", marks=pytest.mark.trial), "migration"])
async def test_it_runs_again_after_a_rollback(agents, phase):
    (agents.directory / "migration").write_text("echo 'peerupgrade: rollback is safe'")
    await agents.form("a", **settings(agents, phase))
    await upgrade(agents)
    code, _, said = await agents.ask("a", *ROLLBACK)
    assert code == ExitCode.OK, said
    await upgrade(agents)
    assert runs(agents) == [f"{phase} 1.0 2.0"] * 2


async def test_a_failure_is_shown_and_holds_the_version(agents):
    (agents.directory / "before").write_text("echo no such table; exit 3")
    await agents.form("a", **settings(agents, "before"))
    agents.install("a", "2.0")
    await why_says(agents, 'before_command failed with status 3 and printed "no such table')
    assert (await agents.members("a"))["a"]["operating"] == "1.0"
    (agents.directory / "before").unlink()
    await agents.nothing_blocks("a")
    assert (await agents.members("a"))["a"]["operating"] == "2.0"


async def test_the_next_master_continues(agents):
    (agents.directory / "migration").write_text("echo 7 of 9 tables; exec sleep 600")
    await agents.form("a", "b", **settings(agents, "before", "migration"))
    await agents.ask("a", "upgrade", "start", "2.0")
    await why_says(agents, "7 of 9 tables")
    master = (agents.directory / "runner").read_text().strip()
    (agents.directory / "migration").unlink()
    agents.signal(master, signal.SIGKILL)
    await until(lambda: len(runs(agents)) == 3)
    assert runs(agents) == [*ONE_RAISE, ONE_RAISE[-1]]
    assert (agents.directory / "runner").read_text().strip() != master


async def test_a_migration_that_is_owed_runs_with_a_later_release(agents):
    (agents.directory / "migration").write_text("echo table is locked; exit 1")
    await agents.form("a", **settings(agents, "migration"))
    agents.install("a", "2.0")
    await why_says(agents, "table is locked")
    agents.install("a", "3.0")
    (agents.directory / "migration").unlink()
    await until(lambda: runs(agents)[-1].endswith("3.0"))
    await agents.nothing_blocks("a")
    assert [run.split()[-1] for run in runs(agents)[-2:]] == ["2.0", "3.0"]


async def test_the_remedy_of_a_broken_migration_lets_its_fix_through(agents):
    (agents.directory / "migration").write_text('test "$PEERUPGRADE_VERSION" != 2.0')
    await agents.form("a", **settings(agents, "migration"))
    agents.install("a", "2.0")
    await why_says(agents, "skip-migration")
    _, why, _ = await agents.ask("a", "why")
    (remedy,) = (one["remedy"] for one in why["blockers"] if one["code"] == "migration")
    code, _, said = await agents.ask("a", *shlex.split(remedy.rpartition("peerupgrade ")[2]))
    assert code == ExitCode.OK, said
    await upgrade(agents, "2.1")
    assert runs(agents)[-1] == "migration 2.0 2.1"


@pytest.mark.parametrize(
    ("command", "times"),
    [pytest.param("skip-migration", 1, marks=pytest.mark.trial), ("run-migration", 2)],
)
async def test_after_a_restore_an_operator_decides_whether_it_runs_again(agents, command, times):
    await agents.form("a", **settings(agents, "migration"))
    restore = back_up(agents.settings["STORE"], "default")
    await upgrade(agents)
    restore()
    advice = f"data {command} 2.0 'migration_command #1'"
    await why_says(agents, advice)
    assert runs(agents) == ["migration 1.0 2.0"]
    code, _, said = await agents.ask("a", *shlex.split(advice))
    assert code == ExitCode.OK, said
    await agents.nothing_blocks("a")
    await upgrade(agents, "3.0")
    assert runs(agents) == ["migration 1.0 2.0"] * times + ["migration 2.0 3.0"]


async def test_an_older_master_makes_way(agents, last_release):
    given = settings(agents, "before", "migration")
    agents.releases["old"] = last_release
    await agents.form("old")
    agents.start("a", **given)
    await agents.formed("a", "old")
    agents.install("a", "2.0")
    agents.install("old", "2.0")
    await until(lambda: runs(agents) == ONE_RAISE)
    await agents.nothing_blocks("a")


async def test_a_release_that_skips_too_much_is_refused(agents):
    home = agents.directory
    for version, lowest in {"1.0": "0.5", "2.0": "1.0", "3.0": "2.0"}.items():
        (home / f"lowest-{version}").write_text(lowest)
    given = settings(agents) | {
        "lowest_supported_command": f"cat {home}/lowest-{{version}}",
        "prepare_command": f"sh -c 'echo 3.0 >{home}/lowest-4.0'",
    }
    await agents.form("a", **given)
    assert (await agents.members("a"))["a"]["lowest_supported"] == "0.5"
    _, plan, _ = await agents.ask("a", "upgrade", "plan", "3.0")
    assert (plan["ok"], plan["intermediate"]["at_least"]) == (False, "2.0")
    assert (await agents.ask("a", "upgrade", "start", "3.0"))[0] == ExitCode.REFUSED

    _, plan, _ = await agents.ask("a", "upgrade", "plan", "4.0")
    assert any("unknown which versions 4.0 supports" in one for one in plan["warnings"])
    await agents.ask("a", "upgrade", "start", "4.0", "--wait")
    await why_says(agents, "prepare failed on a: a node with 4.0")
    await agents.ask("a", "upgrade", "abort", "--wait")

    await upgrade(agents)
    assert (await agents.members("a"))["a"]["lowest_supported"] == "1.0"
