"""Worker process with several nodes that only gossip, with real sockets."""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from random import Random

from msgspec.structs import replace

from peerupgrade.adapters.gossip import GossipLink
from peerupgrade.adapters.wire.keyring import KEY_BYTES, Key, Keyring
from peerupgrade.core.gossip.machine import Gossip, GossipConfig
from peerupgrade.core.messages.effects import Effect, Emit, SendPacket, SetTimer, Timer
from peerupgrade.core.messages.inputs import TimerFired
from peerupgrade.core.messages.packets import Condition, Heartbeat, Packet
from peerupgrade.core.messages.timers import Timers
from peerupgrade.loadtest.processes import run_worker

_V1 = "1.0"
_KEYRING = Keyring([Key(bytes(KEY_BYTES))])


class VirtualNode:
    """The gossip of the core with a real transport, without store and disk."""

    def __init__(self, name: str, link: GossipLink, loss: float, interval_s: float) -> None:
        self.name, self._link, self._loss = name, link, loss
        self._random = Random()
        self.gossip = Gossip(
            GossipConfig(link.address, interval_s=interval_s), self._random, Timers()
        )
        self._loop = asyncio.get_running_loop()
        self._timers: dict[Timer, asyncio.TimerHandle] = {}
        self.installed_s: dict[tuple[str, str], float] = {}
        self.failed_s: dict[str, float] = {}
        self.events: Counter[str] = Counter()

    def introduce_members(self, beats: list[Heartbeat]) -> None:
        """Start with a complete list of members."""
        for beat in beats:
            self.gossip.roster.update(beat)
        self.gossip.me = self.gossip.roster.heartbeats[self.name]
        self.gossip.detector.begin(self._loop.time())
        due_s = self.gossip.detector.due_s
        assert due_s is not None
        self._perform([self.gossip.timers.set(Timer.PROBE, due_s)])

    def receive(self, packet: Packet, _source: str) -> None:
        """Receive a packet, or lose it on purpose."""
        if self._loss and self._random.random() < self._loss:
            return
        news = packet.heartbeats if hasattr(packet, "heartbeats") else packet.news  # type: ignore[union-attr]
        self._perform(self.gossip.receive(self._loop.time(), packet))
        for beat in news:
            known = self.gossip.roster.heartbeats.get(beat.id)
            if known is not None:
                self.installed_s.setdefault((beat.id, known.installed), time.monotonic())

    def install(self, version: str) -> float:
        """Install a version; return the time."""
        me = self.gossip.me
        assert me is not None
        began_s = time.monotonic()
        changed = replace(me, installed=version)
        self._perform(self.gossip.update_own(self._loop.time(), changed))
        return began_s

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case SendPacket(to, packet):
                    self._link.send(to, packet)
                case SetTimer(timer, at_s):
                    if timer in self._timers:
                        self._timers[timer].cancel()
                    self._timers[timer] = self._loop.call_at(at_s, self._fire, effect)
                case Emit(event, detail):
                    self.events[event] += 1
                    if event == "node failed":
                        self.failed_s.setdefault(detail.split()[0], time.monotonic())
                case _:
                    pass

    def _fire(self, timer: SetTimer) -> None:
        now, gossip = self._loop.time(), self.gossip
        if not gossip.timers.is_current(TimerFired(timer.timer, timer.token)):
            return
        match timer.timer:
            case Timer.PROBE:
                self._perform(gossip.probe(now))
            case Timer.SUSPICION:
                self._perform(gossip.expire_suspicions(now))
            case Timer.RELAY:
                self._perform(gossip.relay(now))
            case _:
                self._perform(gossip.broadcast_record(now))


class Worker:
    """Operations of the process."""

    def __init__(self) -> None:
        self._nodes: dict[str, VirtualNode] = {}
        self._links: dict[str, GossipLink] = {}

    async def make(self, names: list[str], loss: float, interval_s: float) -> dict[str, str]:
        """Make nodes; return their addresses."""
        for name in names:
            link = await GossipLink.bind("127.0.0.1:0", "bench")
            link._frames.keyring = _KEYRING  # noqa: SLF001 - these nodes have no store
            node = VirtualNode(name, link, loss, interval_s)
            await link.start(node.receive)
            self._nodes[name], self._links[name] = node, link
        return {name: link.address for name, link in self._links.items()}

    async def introduce_members(self, addresses: dict[str, str]) -> int:
        """Give all nodes a complete list of members."""
        beats = [Heartbeat(name, 1, 1, _V1, _V1, address) for name, address in addresses.items()]
        for node in self._nodes.values():
            node.introduce_members(beats)
        return len(beats)

    async def install(self, name: str, version: str) -> float:
        """Install a version on a node; return the time."""
        return self._nodes[name].install(version)

    async def seen(self, name: str, version: str) -> list[float | None]:
        """Return when each other node learned of an installed version; None: not yet."""
        key = (name, version)
        return [n.installed_s.get(key) for n in self._nodes.values() if n.name != name]

    async def failed(self, name: str) -> list[float | None]:
        """Return when each node learned that a node has failed; None: not yet."""
        return [node.failed_s.get(name) for node in self._nodes.values()]

    async def counts(self) -> dict[str, float]:
        """Return the total counters of all nodes."""
        events: Counter[str] = Counter()
        for node in self._nodes.values():
            events += node.events
        traffic = [link.traffic for link in self._links.values()]
        alive = sum(
            beat.condition is Condition.ALIVE
            for node in self._nodes.values()
            for beat in node.gossip.roster.heartbeats.values()
        )
        return {
            "packets": sum(one.sent for one in traffic),
            "bytes": sum(one.sent_bytes for one in traffic),
            "suspected": events["node suspected"],
            "failed": events["node failed"],
            "alive": alive,
            "cpu_s": time.process_time(),
        }


if __name__ == "__main__":
    run_worker(Worker)
