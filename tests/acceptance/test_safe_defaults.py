"""With default settings, real agents remove a bad release, and keep it away (R66, R82, R100)."""

import signal

import pytest

from peerupgrade.errors import ExitCode
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

STEPS = """
cd "$(dirname "$0")"
case $PEERUPGRADE_STEP in
install)
    echo $PEERUPGRADE_VERSION >> installs
    [ ! -e $PEERUPGRADE_VERSION.missing ] || { echo "no such release"; exit 1; }
    echo $PEERUPGRADE_VERSION > $PEERUPGRADE_NAME.version ;;
*)
    [ ! -e database-is-down ] || exit 1
    echo $1 >> ran; exec sleep 1000 ;;
esac
"""


class Host:
    """One agent that installs and runs a program."""

    def __init__(self, agents):
        self.agents, self.home = agents, agents.directory
        (self.home / "steps.sh").write_text(STEPS)
        script = f"sh {self.home}/steps.sh"
        agents.settings |= {"INSTALL_COMMAND": script, "RUN": f"{script} {{version}}"}
        agents.settings["HEALTHY_AFTER_S"] = "0.3"

    def noted(self, name):
        return (self.home / name).read_text().split()

    async def exit_code(self, words):
        return (await self.agents.ask("a", *words.split()))[0]

    async def advised(self, words):
        async def is_shown():
            return words in " ".join((await self.agents.shown("a", "why")).split())

        await eventually(is_shown)

    async def deploy_by_hand(self, version):
        self.agents.signal("a", signal.SIGTERM)
        (self.home / "a.version").write_text(version)
        await self.agents.form("a")


@pytest.fixture
def host(agents):
    return Host(agents)


async def test_a_mistyped_version_is_rolled_back(host):
    await host.agents.form("a")
    (host.home / "20.0.missing").touch()
    assert await host.exit_code("upgrade start 20.0 --wait") == ExitCode.NOT_SETTLED
    await host.agents.nothing_blocks("a")
    assert (host.noted("installs"), host.noted("ran")) == (["20.0", "1.0"], ["1.0", "1.0"])


async def test_a_host_that_can_install_nothing_returns_as_it_is_on_request(host):
    await host.agents.form("a")
    for version in ("1.0", "2.0"):
        (host.home / f"{version}.missing").touch()
    assert await host.exit_code("upgrade start 2.0 --wait") == ExitCode.NOT_SETTLED
    await host.advised("peerupgrade upgrade skip a --as-is")
    assert host.noted("ran") == ["1.0"]
    await host.exit_code("upgrade skip a --as-is --wait")
    await host.agents.nothing_blocks("a")
    assert host.noted("ran") == ["1.0", "1.0"]


async def test_an_ordered_rollback_outlasts_the_restore_of_a_database(host):
    await host.agents.form("a")
    await host.exit_code("upgrade start 2.0 --bake 1h")
    await host.advised("bake")
    await until(lambda: "2.0" in host.noted("ran"))
    (host.home / "database-is-down").touch()
    assert await host.exit_code("rollback 1.0 --yes --wait") == ExitCode.NOT_SETTLED
    (host.home / "database-is-down").unlink()
    await host.agents.nothing_blocks("a")
    assert (host.noted("installs"), host.noted("ran")[-1]) == (["2.0", "1.0"], "1.0")


async def test_a_removed_release_runs_again_only_after_release(host):
    await host.agents.form("a")
    assert await host.exit_code("upgrade start 2.0 --wait") == ExitCode.OK
    assert await host.exit_code("rollback 1.0 --yes --wait") == ExitCode.OK
    await host.deploy_by_hand("2.0")
    await host.advised("`peerupgrade release --node a` would allow 2.0 again")
    assert host.noted("ran") == ["1.0", "2.0", "1.0", "1.0"]
    assert (await host.agents.ask("a", "release"))[1]["allowed"] == ["2.0"]
    await host.deploy_by_hand("2.0")
    await until(lambda: host.noted("ran")[-1] == "2.0")


async def test_a_rollback_to_an_unknown_release_needs_a_confirmation(host):
    await host.agents.form("a")
    refusal = await host.agents.shown("a", "rollback", "0.9", "--yes")
    assert "peerupgrade rollback 0.9 --allow-unknown" in " ".join(refusal.split())
    assert not (host.home / "installs").exists()
    assert await host.exit_code("rollback 0.9 --allow-unknown --yes --wait") == ExitCode.OK
    assert host.noted("installs") == ["0.9"]
