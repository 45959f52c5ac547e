"""Time to plan an upgrade of a large cluster, without a store."""

from __future__ import annotations

import time

from msgspec.structs import replace

from benchmarks.frame import Figures, Goal, Run, percentile
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest

ABOUT = "the plan of an upgrade, for clusters in five zones"
LASTS = "about 30 s"
TAKES = ("nodes", "trials")
GOALS = (
    Goal("plan_1000_median_ms", at_most=500.0),
    Goal("plan_10000_median_ms", at_most=10_000.0),
)
_NODES = (100, 1_000, 10_000)
_TRIALS = 5
_OLD, _NEW = parse_version("1.0"), parse_version("2.0")


async def run(run: Run) -> Figures:
    figures = run.figures
    medians: dict[int, float] = {}
    for nodes in run.nodes(_NODES):
        snapshot, took_ms = _cluster(nodes), []
        for _ in run.each(run.trials(_TRIALS), f"{nodes} nodes"):
            began_s = time.perf_counter()
            planned = make_plan(snapshot, PlanRequest(_NEW))
            took_ms.append((time.perf_counter() - began_s) * 1000)
            if len(planned.order) != nodes:
                raise RuntimeError(f"the plan has {len(planned.order)} of {nodes} nodes")
        figures |= run.note(f"plan_{nodes}", took_ms)
        medians[nodes] = percentile(took_ms, 0.5)
    fewest, most = min(medians), max(medians)
    figures["growth_per_node"] = medians[most] / medians[fewest] * fewest / most
    return figures


def _cluster(nodes: int) -> Snapshot:
    record = ClusterRecord(
        "benchmark", revision=3, acting=_OLD, floor=_OLD, prepared=_OLD, data=_OLD, lowest=_OLD,
        raised_revision=2, settled_revision=3, master="n0", identity="server",
    )  # fmt: skip
    one = Member(
        "", incarnation=1, token="", installed=_OLD, lowest=_OLD, operating=_OLD,
        membership=MembershipState.SERVING, operating_revision=2,
    )  # fmt: skip
    members = {
        name: replace(one, id=name, incarnation=number + 1, zone=f"z{number % 5}")
        for number, name in enumerate(f"n{number}" for number in range(nodes))
    }
    return Snapshot(record, members, members_revision=1, now_ms=1_000_000, identity="server")
