"""Measures how long a rise of the acting version (a raise) takes, stage by stage."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from peerupgrade.loadtest.crowd import Crowd
from peerupgrade.loadtest.processes import Marks
from peerupgrade.loadtest.scenarios import Scenario
from peerupgrade.loadtest.upgrade import decided_s, upgrade


class RaiseStage(NamedTuple):
    """One measured stage of a switch to a new acting version.

    An example is the stage in which every node saves the version to disk. The stage ends when the
    slowest node has recorded the event whose name is `mark`, if it has one.

    Attributes:
        by_nodes: True if every node has work to do in this stage; False if only the store and the
            master have.
        after_switch: Whether the stage begins when all nodes already use the new version.
    """

    name: str
    mark: str
    text: str
    by_nodes: bool = False
    after_switch: bool = False


STAGES = (
    RaiseStage("store", "admitted", "the store records the last node's upgrade"),
    RaiseStage("master_sees", "saw", "the master learns of it"),
    RaiseStage("floor", "", "every node acknowledges the coming version", True),
    RaiseStage("commit", "", "the master commits the new version"),
    RaiseStage("broadcast", "received", "every node receives it", True),
    RaiseStage("disk", "persisted", "every node saves it to disk", True),
    RaiseStage("callback", "called", "every node switches", True),
    RaiseStage("confirm", "confirmed", "every node confirms", True, after_switch=True),
    RaiseStage("settled", "committed settled", "the master ends the raise", after_switch=True),
)


async def one_raise(crowd: Crowd, version: str) -> dict[str, float]:
    """Run the scenario `steady`, and measure the stages of its raise.

    Returns:
        Durations in seconds, by name. `raise` is the time from the last node's report of its
        upgrade until all nodes have run their callbacks for the new version. `confirmed` has the
        same start, and ends when all nodes have confirmed their switch. `broadcast` is the part of
        `raise` after the store was asked to raise the acting version. Each `stage_...`
        is the time that one stage of the switch adds, such as the writes to disk. `cpu` and
        `store_cpu` are the CPU time of all nodes and of the store. `outage` is there only if the
        store was unusable for some time.
    """
    seen = (await upgrade(crowd, version, Scenario(), leads=False)).checked()
    store_cpu_s = seen.store[1].cpu_s - seen.store[0].cpu_s if seen.store else 0.0
    took_s = _stages(seen.marks, crowd.names[-1]) | {"cpu": seen.cpu_s, "store_cpu": store_cpu_s}
    return took_s | {"outage": seen.outage_s} if seen.outage_s else took_s


def _stages(marks: Marks, last: str) -> dict[str, float]:
    began_s = marks[last]["asked"]
    reached_s = {
        stage.name: last_mark(marks.values(), f"saw {last}" if stage.mark == "saw" else stage.mark)
        for stage in STAGES
        if stage.mark
    }
    reached_s["store"] = marks[last].get("admitted", began_s)
    reached_s["floor"] = committing_s = decided_s(marks)
    reached_s["commit"] = min(one.get("received", one["called"]) for one in marks.values())
    done_s = reached_s["callback"]
    durations_s = {"raise": done_s - began_s, "broadcast": done_s - committing_s}
    durations_s["confirmed"] = reached_s["confirm"] - began_s
    before_s = began_s
    for stage in STAGES:
        durations_s[f"stage_{stage.name}"] = max(0.0, reached_s[stage.name] - before_s)
        before_s = max(before_s, reached_s[stage.name])
    return durations_s


def last_mark(marks: Iterable[Mapping[str, float]], what: str) -> float:
    """Return the time at which the last node recorded the event `what`, or 0 if none did."""
    return max(of_node.get(what, 0.0) for of_node in marks)


async def start_bare(crowd: Crowd) -> None:
    """Start one minimal comparison node for each real node, in the same worker processes.

    These "bare" nodes switch versions without any safety checks, but in four round trips.
    """
    cluster, nodes = crowd.place.new_cluster(), len(crowd.names)
    home = str(crowd.place.home / cluster)
    await crowd.ask("start_bare", store=crowd.place.url, cluster=cluster, nodes=nodes, home=home)


async def bare_raise(crowd: Crowd) -> float:
    """Switch the minimal comparison nodes once; return the seconds until the last has done so."""
    began_s = await crowd.workers[0].ask("raise_bare")
    await asyncio.sleep(crowd.quiet_s)
    return float(max(at for share in await crowd.ask("switched_bare") for at in share) - began_s)
