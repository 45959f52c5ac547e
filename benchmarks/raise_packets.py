"""Gossip packets with news that each node receives because of one raise, in virtual time.

The nodes run the real core. The count begins when the last node is upgraded, and ends ten seconds
later. It includes the news of that upgrade, but no ping without news. Afterwards, every node must
show the new version for every other one.

The nodes are given each other's heartbeats at the start, because a thousand nodes that meet by
gossip would exchange millions of packets.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from random import Random

from benchmarks.assembly import Assembly
from benchmarks.frame import Figures, Goal, Run
from peerupgrade.core.gossip.machine import Gossip, GossipConfig
from peerupgrade.core.messages.effects import Effect, SendPacket, SendToMaster
from peerupgrade.core.messages.inputs import DetailsChanged, PacketReceived
from peerupgrade.core.messages.packets import Packet, Table, Update
from peerupgrade.core.model.schemes import parse_version

ABOUT = "gossip packets with news that a node receives in a raise, in virtual time"
LASTS = "about 1 min"
TAKES = ("nodes",)
_NODES = (10, 100, 1_000)
GOALS = (
    *(Goal(f"news_per_node_{nodes}", at_most=15.0) for nodes in _NODES),
    *(Goal(f"wrong_heartbeats_{nodes}", at_most=0.0) for nodes in _NODES),
)
_REST_S, _COUNTED_S = 3.0, 10.0


@dataclass
class _Gossiping(Assembly):
    """An assembly whose nodes also gossip. `news` counts the packets with news, by receiver."""

    names: dict[str, str] = field(default_factory=dict)  # by their addresses
    news: Counter[str] = field(default_factory=Counter)

    def begin_gossip(self) -> list[Gossip]:
        """Let all nodes gossip, knowing each other."""
        for number, (name, node) in enumerate(self.nodes.items()):
            address = f"10.0.{number // 256}.{number % 256}:7946"
            self.names[address], node.gossiping = name, GossipConfig()
            self._feed(name, DetailsChanged(gossip=address))
        gossips = [node.gossip for node in self.nodes.values() if node.gossip is not None]
        heartbeats = [gossip.me for gossip in gossips if gossip.me is not None]
        for gossip in gossips:
            for heartbeat in heartbeats:
                gossip.roster.update(heartbeat)
        return gossips

    def wait(self, seconds: float) -> None:
        """Let virtual time pass."""
        self.agenda.run_until(self.agenda.now_s + seconds)

    def _perform(self, name: str, effect: Effect) -> None:
        match effect:
            case SendPacket(to, packet):
                self.news[self.names[to]] += _has_news(packet)
                self._soon(self.names[to], PacketReceived(packet))
            case SendToMaster(message):
                for master in self.watching:
                    self.agenda.after(0.001, partial(self._deliver, master, message, members=True))
            case _:
                super()._perform(name, effect)


def _has_news(packet: Packet) -> bool:
    return isinstance(packet, Table | Update) or bool(packet.news)


async def run(run: Run) -> Figures:
    figures, version = run.figures, parse_version("2.0")
    for nodes in run.nodes(_NODES):
        run.begin(f"a raise of {nodes:,} gossiping nodes")
        cluster = _Gossiping(Random(1))
        cluster.gather(nodes)
        *others, last = cluster.nodes
        cluster.upgrade(others, version)
        cluster.wait(_REST_S)
        gossips = cluster.begin_gossip()
        cluster.wait(_REST_S)
        cluster.news.clear()
        cluster.upgrade([last], version)
        cluster.wait(_COUNTED_S)
        figures[f"news_per_node_{nodes}"] = cluster.news.total() / nodes
        figures[f"news_of_busiest_node_{nodes}"] = max(cluster.news.values(), default=0)
        figures[f"wrong_heartbeats_{nodes}"] = nodes**2 - sum(
            gossip.shown(heartbeat).operating == heartbeat.installed == str(version)
            for gossip in gossips
            for heartbeat in gossip.roster.heartbeats.values()
        )
    return figures
