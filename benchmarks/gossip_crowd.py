"""The gossip of very many nodes in virtual time, without a store.

All nodes know each other from the start, so that a measurement covers a single change.
"""

from __future__ import annotations

import dataclasses
from collections import ChainMap, Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from random import Random

from msgspec.structs import replace

from peerupgrade.core.gossip.machine import Gossip, GossipConfig
from peerupgrade.core.gossip.roster import Roster
from peerupgrade.core.messages.effects import Effect, Emit, SendPacket, SetTimer, Timer
from peerupgrade.core.messages.inputs import TimerFired
from peerupgrade.core.messages.packets import Heartbeat, Packet
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.record import ClusterRecord
from tests.sim.agenda import Agenda

_DELAY_S = (0.0002, 0.001)


def _beside(everyone: Roster) -> Roster:
    """Return the same view with changes of its own."""
    return dataclasses.replace(everyone, heartbeats=ChainMap({}, everyone.heartbeats))


@dataclass(slots=True)
class GossipCrowd:
    """The nodes, by name, which is also the address.

    Attributes:
        loss: the share of packets that is lost.
        dead: the nodes that have crashed.
        stopped: paused nodes -> when they resume; packets for them wait.
        parted: nodes that exchange no packets with the others.
        sent: packets by kind.
        events: what nodes emitted: (time, node, event, detail).
        on_packet: called for each packet that arrives, with the receiver.
    """

    rng: Random
    loss: float = 0.0
    agenda: Agenda = field(default_factory=Agenda)
    nodes: dict[str, Gossip] = field(default_factory=dict)
    dead: set[str] = field(default_factory=set)
    stopped: dict[str, float] = field(default_factory=dict)
    parted: frozenset[str] = frozenset()
    sent: Counter[str] = field(default_factory=Counter)
    events: list[tuple[float, str, str, str]] = field(default_factory=list)
    on_packet: Callable[[str, Packet], None] = lambda _name, _packet: None

    def gather(self, count: int, *, interval_s: float = 0.5, probing: bool = True) -> None:
        """Add nodes that know each other.

        Args:
            count: number of nodes.
            interval_s: seconds between their probes.
            probing: False if only the spread of a change matters, which saves most of the work. No
                node is removed then, so all share one view and keep only their own changes: a
                hundred thousand views of a hundred thousand nodes would not fit into memory.
        """
        version = "1.0"
        names = [f"n{number:06}" for number in range(count)]
        beats = [Heartbeat(name, 1, 1, version, version, name) for name in names]
        everyone = Roster()
        for beat in beats:
            everyone.update(beat)
        for beat in beats:
            node = Gossip(GossipConfig(beat.id, interval_s=interval_s), self.rng, Timers())
            node.roster, node.me = _beside(everyone), beat
            self.nodes[beat.id] = node
            if probing:
                node.roster = dataclasses.replace(everyone, heartbeats=dict(everyone.heartbeats))
                node.detector.begin(0.0)
                due_s = node.detector.due_s
                assert due_s is not None
                self.carry_out(beat.id, [node.timers.set(Timer.PROBE, due_s)])

    # --- what happens -----------------------------------------------------------------------------

    def install(self, name: str, version: str) -> None:
        """Change the installed version of one node, which reports it."""
        node = self.nodes[name]
        assert node.me is not None
        self.carry_out(
            name, node.update_own(self.agenda.now_s, replace(node.me, installed=version))
        )

    def commit(self, name: str, record: ClusterRecord) -> None:
        """Let one node, the master, spread a committed record while pub/sub is down."""
        now_s = self.agenda.now_s
        self.carry_out(name, self.nodes[name].record_applied(now_s, record, master=True))

    def run(self, until_s: float, *, done: Callable[[], bool] = lambda: False) -> bool:
        """Let time pass until `done`; False if it is not done by then."""
        while not done():
            if not self.agenda.run_next(until_s):
                return done()
        return True

    # --- carrying out -----------------------------------------------------------------------------

    def carry_out(self, name: str, effects: list[Effect]) -> None:
        """Perform the effects of a node."""
        for effect in effects:
            match effect:
                case SendPacket(to, packet):
                    self._tell(name, to, packet)
                case SetTimer():
                    self._set_timer(name, effect)
                case Emit(event, detail):
                    self.events.append((self.agenda.now_s, name, event, detail))
                case _:  # the store is not there
                    pass

    def _tell(self, name: str, to: str, packet: Packet) -> None:
        self.sent[type(packet).__name__] += 1
        if (name in self.parted) != (to in self.parted):
            return
        if self.loss and self.rng.random() < self.loss:
            return
        self.agenda.after(self.rng.uniform(*_DELAY_S), lambda: self._arrive(to, packet))

    def _arrive(self, to: str, packet: Packet) -> None:
        if to in self.dead or to not in self.nodes:
            return
        if self._wait(to, lambda: self._arrive(to, packet)):
            return
        node, now_s = self.nodes[to], self.agenda.now_s
        self.on_packet(to, packet)
        self.carry_out(to, node.receive(now_s, packet))
        record = getattr(packet, "record", None)
        if record is not None and node.record is None:
            self.carry_out(to, node.record_applied(now_s, record, master=False))
            self.carry_out(to, node.relay_record(now_s, packet))

    def _wait(self, name: str, action: Callable[[], None]) -> bool:
        """Postpone an action if the node is paused; True if it is."""
        until_s = self.stopped.get(name, 0.0)
        if self.agenda.now_s >= until_s:
            return False
        self.agenda.at(until_s, action)
        return True

    def _set_timer(self, name: str, effect: SetTimer) -> None:
        node = self.nodes[name]
        fires: dict[Timer, Callable[[], list[Effect]]] = {
            Timer.PROBE: lambda: node.probe(self.agenda.now_s),
            Timer.SUSPICION: lambda: node.expire_suspicions(self.agenda.now_s),
            Timer.RELAY: lambda: node.relay(self.agenda.now_s),
            Timer.RECORD_RELAY: lambda: node.broadcast_record(self.agenda.now_s),
        }

        def fire() -> None:
            if name in self.dead or self._wait(name, fire):
                return
            if node.timers.is_current(TimerFired(effect.timer, effect.token)):
                self.carry_out(name, fires[effect.timer]())

        self.agenda.at(effect.at_s, fire)
