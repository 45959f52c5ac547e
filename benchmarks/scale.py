"""Convergence, messages and bytes with up to a hundred thousand simulated nodes.

Measured with 0, 1 and 5 percent packet loss:

- a change of one node, spread by gossip: number of rounds until all nodes know it. A round is one
  hop of a packet.
- a raise that only gossip distributes: the same for the record that the master has committed.
- a raise with the store: virtual milliseconds from the upgrade of the last node until all nodes
  operate at the version, if each message takes 0.2 to 1 ms; and the load on the store.

The nodes run the real core in virtual time, each with its own view of all others. Gossip runs
without probes, and raises with the store run without gossip, because each would repair the losses
of the other.
"""

from __future__ import annotations

import gc
import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from math import log2
from random import Random
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from benchmarks.assembly import Assembly
from benchmarks.frame import Figures, Goal, Run
from benchmarks.gossip_crowd import GossipCrowd
from benchmarks.pictures import Samples, blank
from peerupgrade.adapters.wire.fields import member_to_fields, record_to_fields, request_to_fields
from peerupgrade.adapters.wire.packets import packet_to_bytes
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    LockReleased,
    MasterHeartbeat,
    MemberChanged,
    MemberExcluded,
    MemberReplaced,
    RecordChanged,
    StoreUnverified,
    Subscribed,
)
from peerupgrade.core.messages.locks import LockRequest
from peerupgrade.core.messages.packets import Packet
from peerupgrade.core.messages.requests import Request
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version

if TYPE_CHECKING:
    from matplotlib.figure import Figure

ABOUT = "up to 100,000 simulated nodes: convergence, messages and bytes, with and without a store"
LASTS = "about 20 min"
TAKES = ("nodes",)
GOALS = (
    Goal("rounds_of_log2_most", at_most=1.0),
    Goal("rounds_growth_of_log2_growth", at_most=1.0),
    Goal("packets_per_node_most", at_most=11.0),
    Goal("reached_least", at_least=0.999),
    Goal("raise_growth_of_linear", at_most=1.0),
    Goal("asked_per_node_most", at_most=4.0),
)
_SIZES = (10, 32, 100, 316, 1_000, 3_162, 10_000, 31_623, 100_000)
_LOSSES = (0.0, 0.01, 0.05)
_TRIALS = 20
_TRIALS_OF_NODES = 10_000  # nodes in all trials of one size together
_V2 = parse_version("2.0")
_END_S = 60.0


async def run(run: Run) -> Figures:
    usual = [size for size in _SIZES if size <= max(100, _SIZES[-1] * run.scale)]
    sizes = run.nodes(usual)
    return {**_by_gossip(run, sizes, run.trials(_TRIALS)), **_by_the_store(run, sizes)}


# --- by gossip ------------------------------------------------------------------------------------


@dataclass(slots=True)
class Update:
    """Spread of a change.

    Attributes:
        rounds: number of hops to each node.
        arrived, arrived_bytes: received packets, and the size of their payloads.
    """

    rounds: dict[str, int]
    arrived: int = 0
    arrived_bytes: int = 0
    _last: tuple[Packet | None, int] = (None, 0)

    def receive(self, name: str, packet: Packet) -> None:
        """Count a packet that a node receives."""
        if self._last[0] is not packet:
            self._last = (packet, len(packet_to_bytes(packet)))
        self.arrived += 1
        self.arrived_bytes += self._last[1]
        if name not in self.rounds:
            self.rounds[name] = self.rounds[packet.sender] + 1


def _by_gossip(run: Run, sizes: Sequence[int], trials_max: int) -> Figures:
    figures = run.figures
    most: dict[str, list[float]] = {"of_log2": [], "packets": [], "reached": []}
    for loss in _LOSSES:
        for size in sizes:
            trials = max(1, min(trials_max, _TRIALS_OF_NODES // size))
            end = f"{size}_loss_{loss * 100:g}"
            changes = [_spread(size, loss, seed) for seed in range(trials)]
            records = [_spread(size, loss, seed, _raised(size)) for seed in range(trials)]
            for what, found in (("", changes), ("without_store_", records)):
                rounds = sum(max(one.rounds.values()) for one in found) / trials
                figures[f"{what}rounds_{end}"] = rounds
                figures[f"{what}packets_per_node_{end}"] = max(one.arrived for one in found) / size
                sent_bytes = max(one.arrived_bytes for one in found) / size
                figures[f"{what}bytes_per_node_{end}"] = sent_bytes
                most["of_log2"].append(rounds / log2(size))
                most["packets"] += [one.arrived / size for one in found]
                # Over all trials: with losses, a node may miss every packet, and only learn of the
                # change from the digest in the next heartbeat.
                most["reached"].append(sum(len(one.rounds) for one in found) / size / trials)
    first, last = sizes[0], sizes[-1]
    rose = figures[f"rounds_{last}_loss_0"] - figures[f"rounds_{first}_loss_0"]
    figures["rounds_growth_of_log2_growth"] = rose / (log2(last) - log2(first))
    figures["rounds_of_log2_most"] = max(most["of_log2"])
    figures["packets_per_node_most"] = max(most["packets"])
    figures["reached_least"] = min(most["reached"])
    return figures


def _raised(size: int) -> ClusterRecord:
    """Make the record that the master has committed."""
    return ClusterRecord("generation", 2 * size, 3, "n000000", _V2, _V2, _V2, parse_version("1.0"))


def _spread(size: int, loss: float, seed: int, record: ClusterRecord | None = None) -> Update:
    """Spread a new installed version of one node, or a record that it has committed."""
    gc.disable()  # it would scan millions of live objects repeatedly
    crowd = GossipCrowd(Random(seed), loss=loss)
    crowd.gather(size, probing=False)
    source = f"n{seed % size:06}"
    spread = Update({source: 0})
    crowd.on_packet = spread.receive
    if record is None:
        crowd.install(source, _V2.text)
    else:
        crowd.commit(source, record)
    crowd.run(_END_S)
    del crowd
    gc.enable()
    gc.collect()
    return spread


# --- by the store ---------------------------------------------------------------------------------


@dataclass(slots=True)
class Weight:
    """Size of all requests to the store, and of messages on its channels."""

    requested_bytes: int = 0
    sent_bytes: int = 0
    _last: tuple[object, int] = field(default=(None, 0))

    def note(self, message: Request | LockRequest | Broadcast) -> None:
        """Add a message; the same record goes to all nodes."""
        if self._last[0] is not message:
            self._last = (message, len(json.dumps(_fields(message))))
        if isinstance(message, RecordChanged | MemberChanged | MasterHeartbeat):
            self.sent_bytes += self._last[1]
        else:
            self.requested_bytes += self._last[1]


def _fields(message: Request | LockRequest | Broadcast) -> object:
    match message:
        case RecordChanged(record):
            return record_to_fields(record)
        case MemberChanged(member=member) if member is not None:
            return member_to_fields(member)
        case (
            MemberChanged() | MasterHeartbeat() | LockReleased() | StoreUnverified() | Subscribed()
        ):
            return asdict(message)
        case MemberExcluded() | MemberReplaced():
            return asdict(message)
        case _ if isinstance(message, LockRequest):
            return asdict(message)
        case _:
            return request_to_fields(message)


def _by_the_store(run: Run, sizes: Sequence[int]) -> Figures:
    figures = run.figures
    asked_most = 0.0
    for size in sizes:
        gc.disable()
        assembly = Assembly(Random(size))
        assembly.gather(size)
        for number, loss in enumerate(_LOSSES):
            end, weight = f"{size}_loss_{loss * 100:g}", Weight()
            assembly.loss, assembly.on_message = loss, weight.note
            took_s = _raise(assembly, parse_version(f"{2 + number}.0"))
            figures[f"store_raise_{end}_ms"] = took_s * 1000
            asked = sum(assembly.requests.values()) / size
            figures[f"store_asked_per_node_{end}"] = asked
            figures[f"store_told_per_node_{end}"] = sum(assembly.messages.values()) / size
            figures[f"store_asked_bytes_per_node_{end}"] = weight.requested_bytes / size
            figures[f"store_told_bytes_per_node_{end}"] = weight.sent_bytes / size
            asked_most = max(asked_most, asked if size >= sizes[-1] / 10 else 0.0)
        del assembly
        gc.enable()
        gc.collect()
    first, last = sizes[0], sizes[-1]
    rose = figures[f"store_raise_{last}_loss_0_ms"] / figures[f"store_raise_{first}_loss_0_ms"]
    figures["raise_growth_of_linear"] = rose / (last / first)
    figures["asked_per_node_most"] = asked_most
    return figures


def _raise(assembly: Assembly, version: Version) -> float:
    """Upgrade all nodes; return the seconds from the last upgrade until all have switched."""
    *others, last = assembly.nodes
    loss, assembly.loss = assembly.loss, 0.0
    assembly.upgrade(others, version)
    members = assembly.store.state.members
    assembly.run_until(lambda: all(members[name].installed == version for name in others))
    assembly.requests.clear()
    assembly.messages.clear()
    assembly.loss, began_s = loss, assembly.agenda.now_s
    assembly.upgrade([last], version)
    assembly.run_until(lambda: assembly.all_operate(version))
    took_s = max(seen[version] for seen in assembly.operated_s.values()) - began_s
    assembly.run_until(lambda: assembly.has_settled(version))
    return took_s


def draw(figures: Figures, _samples: Samples) -> dict[str, Figure]:
    """Draw the rounds by the number of nodes; on a logarithmic axis, they should form a line."""
    picture = blank(5.0)
    axes = picture.subplots()
    for what, style in (("rounds", "o-"), ("without_store_rounds", "x--")):
        for loss in _LOSSES:
            end = f"_loss_{loss * 100:g}"
            rounds = {
                int(name.removeprefix(f"{what}_").removesuffix(end)): value
                for name, value in figures.items()
                if name.startswith(f"{what}_") and name.endswith(end)
            }
            label = f"{'a raise' if 'store' in what else 'a change'}, {loss:.0%} lost"
            axes.plot(list(rounds), list(rounds.values()), style, label=label)
    axes.set_xscale("log")
    axes.set_xlabel("nodes")
    axes.set_ylabel("rounds until all nodes know")
    axes.legend()
    return {"rounds": picture}
