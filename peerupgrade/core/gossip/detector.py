"""Detection of unreachable nodes, with the failure detector of SWIM.

Theory of operation: in each interval, a node pings one other node. If no answer arrives in time, it
pings again and asks a few other nodes to do the same. If that fails, too, the target is suspected.
It is informed and has some time to refute the suspicion; after that, it counts as failed.

A node that is slow itself must not accuse others. So it becomes more patient when its timers fire
late, when different nodes fail to answer in succession, or when it had to refute a suspicion
itself. This follows the "local health" of Lifeguard.

The papers are "SWIM" (Das, Gupta and Motivala, 2002) and "Lifeguard" (Dadgar, Phillips and Currey,
2017). Unlike in SWIM, every second probe goes to the node with the next name, and a failed node
stays a member, because only the store ends a membership. Unlike in Lifeguard, helpers send no
negative answers, and a suspicion does not get shorter when other nodes confirm it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from math import floor, gcd, log2

from peerupgrade.core.model.chance import Rng

HELPERS = 3
_ANSWER = 0.4  # intervals that the first answer may take
_SUSPICION = 1.6  # intervals to refute a suspicion, in a cluster of up to eight nodes
_LATE = 0.25  # intervals by which a timer may be late before this node counts as slow
_SLOWNESS_MAX = 4
_EARLY_S = 0.001  # how much too early a timer may fire
_RTT_SHARE = 0.2  # weight of a new measurement in the average


class Verdict(Enum):
    """What to do next about a node: ping it, ask others to ping it, or suspect that it failed."""

    ASK = auto()  # ping it
    HELP = auto()  # ping it again, and ask others to do the same
    SUSPECT = auto()  # it has not answered


@dataclass(slots=True)
class Contact:
    """When a node was last heard, and its average round-trip time if that was measured."""

    last_contact_s: float
    rtt_s: float | None = None


@dataclass(slots=True)
class _Probe:
    target: str
    sequence: int
    sent_s: float
    helped: bool = False


@dataclass(slots=True)
class Detector:
    """The failure detector: pings other nodes, and tracks those suspected of having failed.

    Attributes:
        interval_s: The time from one ping to the next.
        slowness: 0 in normal operation. Higher values make this node wait longer for answers,
            because it may be slow itself. The Lifeguard paper calls this the local health
            multiplier.
    """

    interval_s: float
    rng: Rng
    slowness: int = 0
    contacts: dict[str, Contact] = field(default_factory=dict)
    _probe: _Probe | None = None
    _sequence: int = 0
    _at: int = 0
    _stride: int = 0
    _phase_s: float = 0.0  # the time of the first ping
    _due_s: float | None = None  # when the timer should fire
    _missed: str = ""  # the last node that did not answer, unless one has answered since
    _suspects: dict[str, float] = field(default_factory=dict)  # id -> when it counts as failed

    # --- probing ----------------------------------------------------------------------------------

    @property
    def sequence(self) -> int:
        """The sequence number of the current ping, which its answer must repeat."""
        return self._sequence

    @property
    def due_s(self) -> float | None:
        """When to ping or to suspect a node next, on this node's clock; None before the start."""
        return self._due_s

    def begin(self, now: float) -> None:
        """Schedule the first ping of another node, at a random time within one ping interval."""
        self._due_s = self._phase_s = now + self.rng.uniform(0.0, self.interval_s)

    def _next_ping_s(self, after_s: float) -> float:
        """Return the next time that is a whole number of intervals after the first ping.

        Counting from the last ping would be simpler. But all pings that were late together, as when
        nodes share a busy process or their machines were paused, would then stay together for ever.
        """
        done = floor((after_s + _EARLY_S - self._phase_s) / self.interval_s)
        return self._phase_s + (done + 1) * self.interval_s

    def next_action(self, now: float, others: Sequence[str]) -> tuple[str, Verdict] | None:
        """Decide which node to ping or to suspect now; None if there are no other nodes.

        `others` is the ring of `Roster.others`.
        """
        self._check_own_delay(now)
        probe = self._probe
        if probe is None or probe.target not in others:
            return self._next_probe(now, others)
        if not probe.helped:
            probe.helped = True
            self._due_s = max(now, probe.sent_s + self.interval_s) + self._patience_s
            return probe.target, Verdict.HELP
        self._probe, self._due_s = None, now
        if self._missed not in ("", probe.target):
            self._become_slower()  # after two nodes in succession, this one may be the problem
        self._missed = probe.target
        return probe.target, Verdict.SUSPECT

    def probe_answered(self, now: float, target: str, sequence: int) -> None:
        """Note that a node has answered the current ping, and update its round-trip time."""
        probe = self._probe
        if probe is None or (probe.target, probe.sequence) != (target, sequence):
            return
        contact = self.contacts.get(target)
        if contact and not probe.helped:  # otherwise it may answer either ping
            took_s, known_s = now - probe.sent_s, contact.rtt_s
            contact.rtt_s = took_s if known_s is None else known_s + _RTT_SHARE * (took_s - known_s)
        self._probe, self._missed = None, ""
        self._due_s = max(now, self._next_ping_s(probe.sent_s))
        self.slowness = max(0, self.slowness - 1)

    def packet_received(self, now: float, node_id: str) -> None:
        """Note that a packet from the node `node_id` has just arrived."""
        contact = self.contacts.get(node_id)
        if contact is None:
            self.contacts[node_id] = Contact(now)
        else:
            contact.last_contact_s = now

    def forget(self, node_id: str) -> None:
        """Drop the ping times and any suspicion of a node that has left."""
        self.contacts.pop(node_id, None)
        self._suspects.pop(node_id, None)

    def was_suspected(self) -> None:
        """Wait longer for answers to pings, because others have suspected this node of failing.

        That suggests that this node is slow itself, and might wrongly accuse others.
        """
        self._become_slower()

    def _next_probe(self, now: float, others: Sequence[str]) -> tuple[str, Verdict] | None:
        self._probe, self._due_s = None, self._next_ping_s(now)
        if not others:
            return None
        target = self._next_target(others)
        self._sequence += 1
        self._probe = _Probe(target, self._sequence, now)
        self._due_s = now + _ANSWER * self.interval_s + self._patience_s
        return target, Verdict.ASK

    def _next_target(self, others: Sequence[str]) -> str:
        """Choose the node to ping next.

        The choice alternates between the node whose name follows this node's, and the next node of
        a shuffled order. So every node is pinged by its predecessor at least every other interval,
        however large the cluster is.
        """
        if self._sequence % 2:
            return others[0]
        count = len(others)
        if self._stride == 0 or gcd(self._stride, count) != 1:
            self._stride = self.rng.getrandbits(32) % count
            while gcd(self._stride, count) != 1:
                self._stride = (self._stride + 1) % count if count > 1 else 1
        self._at = (self._at + self._stride) % count
        return others[self._at]

    @property
    def _patience_s(self) -> float:
        return self.slowness * _ANSWER * self.interval_s

    def _become_slower(self) -> None:
        self.slowness = min(_SLOWNESS_MAX, self.slowness + 1)

    def _check_own_delay(self, now: float) -> None:
        """If this node's own timer is late, drop the current ping and give suspects more time.

        The node may have been paused, so answers may have arrived that it has not read yet.
        """
        if self._due_s is None or now <= self._due_s + _LATE * self.interval_s:  # mutant: slow
            return
        self._become_slower()
        late_s = now - self._due_s
        for node_id in self._suspects:
            self._suspects[node_id] += late_s
        self._probe, self._due_s = None, now

    # --- suspicion --------------------------------------------------------------------------------

    def suspect(self, now: float, node_id: str, nodes: int) -> None:
        """Suspect that a node has failed. It counts as failed unless it proves in time to be alive.

        The time grows with the logarithm of `nodes`, the size of the cluster.
        """
        grown = max(1.0, log2(nodes) / 3.0) if nodes > 0 else 1.0
        length_s = _SUSPICION * self.interval_s * grown + self._patience_s
        self._suspects.setdefault(node_id, now + length_s)

    def trust(self, node_id: str) -> None:
        """Stop suspecting that a node has failed, because it has proved to be alive or has left."""
        self._suspects.pop(node_id, None)

    def failed(self, now: float) -> list[str]:
        """Return the suspects that have not proved in time that they are alive, each only once."""
        self._check_own_delay(now)
        over = [node_id for node_id, until_s in self._suspects.items() if until_s <= now + _EARLY_S]
        for node_id in over:
            del self._suspects[node_id]
        return over

    @property
    def next_failure_s(self) -> float | None:
        """When the next suspected node will count as failed; None if none is suspected."""
        return min(self._suspects.values()) if self._suspects else None
