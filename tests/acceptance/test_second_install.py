"""In a rollback, a real agent installs again only after a prepare step of its user (R76)."""

import pytest

from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio

STEPS = """
cd "$(dirname "$0")"
echo $PEERUPGRADE_STEP $PEERUPGRADE_VERSION >> steps.ran
if [ $PEERUPGRADE_STEP = install ]; then
    [ $PEERUPGRADE_VERSION = 2.0 ] || exit 1
    echo 2.0 > $PEERUPGRADE_NAME.version
fi
"""


@pytest.mark.parametrize(
    ("commands", "expected"),
    [
        (["INSTALL_COMMAND"], ["install 1.0"]),
        (["INSTALL_COMMAND", "PREPARE_COMMAND"], ["install 1.0", "prepare 1.0", "install 1.0"]),
    ],
)
async def test_a_failed_install_is_repeated_only_with_new_files(agents, commands, expected):
    home = agents.directory
    (home / "steps.sh").write_text(STEPS)
    agents.settings |= dict.fromkeys(commands, f"sh {home}/steps.sh")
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
