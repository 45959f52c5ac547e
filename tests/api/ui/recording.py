"""Records a rollout of real nodes in virtual time, so that a browser can be shown each moment."""

import asyncio

from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.rollout.commands import RetryNode, StartRollout
from peerupgrade.testing import Cluster, VirtualTimeLoop
from tests.api.fake_node import FakeNode
from tests.support.values import replace

_STEP_S = 4
_LOOK_S = 1


class Replay(FakeNode):
    """A node that answers with a recorded report."""

    def __init__(self, report):
        super().__init__()
        self.the_report, self.the_gossip = report, None

    def status(self):
        return replace(self.node_status, record=self.the_report.snapshot.record)


def record_rollout(nodes, *, failing=""):
    """Return a report of each state of an upgrade from 1.0 to 2.0, also before and after it.

    The installation fails once on the node `failing`, and an operator retries it.
    """
    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(_record(nodes, failing))


def halfway(reports):
    """Return the report in which two nodes have 2.0, and the third one is running a step."""

    def is_halfway(report):
        installed = [str(one.installed) for one in report.snapshot.members.values()]
        return installed.count("2.0") == 2 and "step_runs" in {one.code for one in report.blockers}

    return [one for one in reports if is_halfway(one)][-1]


def _release(node, failing):
    async def work(_context):
        await asyncio.sleep(_STEP_S)

    @node.on_turn("install")
    async def install(context):
        await work(context)
        if node.settings.name == failing and context.attempt == 1:
            raise OSError("no space left on the device")
        node.installed_changed(context.version)

    node.on_turn("drain")(work)


async def _record(nodes, failing):
    cluster, reports = Cluster(), []
    for number in range(1, nodes + 1):
        await cluster.start(f"n{number}", "1.0", lambda node: _release(node, failing))
    operations, new = cluster.nodes["n1"].operations, parse_version("2.0")

    def state(report):
        return report.snapshot.record, report.snapshot.members

    await cluster.advance(seconds=_LOOK_S)
    reports.append(await operations.report())
    await operations.run_command(StartRollout(new, "deploy", strategy=Strategy(soak_ms=10_000)))
    async with asyncio.timeout(3600):
        while reports[-1].blockers or reports[-1].snapshot.record.data != new:
            await cluster.advance(seconds=_LOOK_S)
            report = await operations.report()
            if state(report) != state(reports[-1]):
                reports.append(report)
            if any(one.code == "step_failed" for one in report.blockers):
                await operations.run_command(RetryNode(failing, "deploy"))
    await cluster.stop_all()
    return reports
