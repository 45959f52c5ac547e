"""Real nodes follow the advice for a release that fails where no rollback can happen by itself."""

import pytest

from peerupgrade.api import outcome
from peerupgrade.core.model.probing import Probing
from tests.acceptance.test_rollout_remedies import Turns, rolls

pytestmark = pytest.mark.asyncio


async def test_failing_probes_keep_the_way_back_open_after_an_upgrade_by_hand(walk):
    def probe(passes):
        return lambda node: node.on_health(lambda: passes, Probing(interval_s=0.05))

    await walk.form("a", "b", register=probe(True))
    await walk.again("a", "2.0", probe(True))
    await walk.again("b", "2.0", probe(False))
    await walk.blocked("program_unhealthy", "b", "peerupgrade rollback 1.0")
    await walk.command("rollback", "1.0", "--yes", "--soak", "0s")
    for name, asked in ("ba", "ab"):
        await walk.blocked("step_manual", name, f"install 1.0 on {name}", asked=asked)
        await (await walk.again(name, "1.0", probe(True))).wait_operating()
    await walk.freed("rollout")
    assert str((await walk.record()).acting) == "1.0"


@pytest.mark.trial
async def test_a_node_that_does_not_come_back_from_its_restart(walk, monkeypatch):
    program = Turns("restart")
    await rolls(walk, "--on-unhealthy", "all", b=program)
    await program.reached.wait()
    await walk.crash("b")
    await walk.blocked(
        "member_down", "b", "rollback 1.0 --wait, and meanwhile install 1.0 on b by hand"
    )
    monkeypatch.setattr(outcome, "_STARTS_WITHIN_MS", 1000)
    code, shown, _ = await walk.agents.ask("a", "upgrade", "status", "--wait")
    assert code == 5
    assert "the rollout to 2.0 has stopped" in str(shown)
    await walk.command("rollback", "1.0", "--yes")
    await walk.start("b", "1.0", Turns().register, gossip="")
    await walk.freed("rollout")
    await walk.nodes["b"].wait_operating()
    assert str((await walk.record()).acting) == "1.0"
