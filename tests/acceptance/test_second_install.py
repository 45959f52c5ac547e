"""When a real agent runs the prepare step of its user in a rollback (R76)."""

import re

import pytest

from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

BOTH = ["INSTALL_COMMAND", "PREPARE_COMMAND"]
STEPS = """
cd "$(dirname "$0")"
echo $PEERUPGRADE_STEP $PEERUPGRADE_VERSION >> steps.ran
if [ $PEERUPGRADE_STEP = install ]; then
    [ $PEERUPGRADE_VERSION = 2.0 ] || exit 1
    echo 2.0 > $PEERUPGRADE_NAME.version
fi
"""


@pytest.mark.parametrize(
    ("commands", "asks", "expected"),
    [
        (["INSTALL_COMMAND"], False, ["install 1.0"]),
        (BOTH, False, ["prepare 1.0", "install 1.0"]),
        (BOTH, True, ["install 1.0", "prepare 1.0", "install 1.0"]),
    ],
)
async def test_a_failed_install_is_repeated_only_with_new_files(agents, commands, asks, expected):
    home = agents.directory
    (home / "steps.sh").write_text(STEPS)
    agents.settings |= dict.fromkeys(commands, f"sh {home}/steps.sh")
    if asks:
        agents.settings["VERSION_COMMAND"] = f"cat {home}/a.version"
    await agents.form("a")
    await agents.ask("a", "upgrade", "start", "2.0", "--soak", "0s", "--bake", "1h")
    await until(lambda: (home / "a.version").read_text().strip() == "2.0")
    await agents.ask("a", "upgrade", "abort", "--rollback")

    async def is_paused():
        _, answer, _ = await agents.ask("a", "why")
        return "step_failed" in [one["code"] for one in answer["blockers"]]

    await eventually(is_paused)
    ran = (home / "steps.ran").read_text().splitlines()
    assert [line for line in ran if line.endswith("1.0")] == expected


LOSES_SOURCE = """
cd "$(dirname "$0")"
case $PEERUPGRADE_STEP in
prepare) [ ! -e source-is-gone ] || { echo no such release >&2; exit 1; } ;;
install) echo $PEERUPGRADE_VERSION > $PEERUPGRADE_NAME.version ;;
esac
"""


async def test_the_advice_after_a_failed_prepare_step_installs_what_is_on_the_disk(agents):
    home = agents.directory
    (home / "steps.sh").write_text(LOSES_SOURCE)
    agents.settings |= dict.fromkeys(BOTH, f"sh {home}/steps.sh")
    await agents.form("a")
    await agents.ask("a", "upgrade", "start", "2.0", "--soak", "0s", "--bake", "1h")
    await until(lambda: (home / "a.version").read_text().strip() == "2.0")
    (home / "source-is-gone").touch()
    await agents.ask("a", "upgrade", "abort", "--rollback")

    async def offers():
        _, answer, _ = await agents.ask("a", "why")
        remedies = " ".join(one["remedy"] for one in answer["blockers"])
        return re.findall(r"as not checked: peerupgrade ([^;]+)", remedies)

    await eventually(offers)
    assert (home / "a.version").read_text().strip() == "2.0"
    (command,) = await offers()
    status, answer, _ = await agents.ask("a", *command.split(), "--wait")
    assert (status, answer["last_rollout"]["unprepared"]) == (0, ["a"])
    assert (home / "a.version").read_text().strip() == "1.0"
