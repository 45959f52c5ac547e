"""The program on each machine, which writes shared documents all the time and can convert them.

Its operations are guarded like an application's: each reads the operating version, sends a write
under it, and is under way until the answer or a time-out. The process may be paused in between for
any time, and its write may arrive after its death.

A value is a number that is never written twice, followed by the formats that the document has had:
`17 1.0 1.1`. That reveals a conversion that was done twice, or that replaced a newer write.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from random import Random

from msgspec.structs import replace

from peerupgrade.core.messages import requests
from peerupgrade.core.messages.effects import ConvertDocuments, FinishOperations
from peerupgrade.core.messages.inputs import DocumentsConverted, ObservedLatency, OperationsFinished
from peerupgrade.core.messages.replies import Fetched, Reply
from peerupgrade.core.model.versions import Behaviour, Version
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.network import Network
from tests.sim.machines.observed import Reading

COLLECTION = "notes"
_KEYS = 6
_INTERVAL_S = (0.3, 2.5)
_WORK_S = (0.0, 0.2)  # between reading the operating version and sending
_CODEC_S = (0.0, 0.01)
# The cumulative probabilities of a read, a compare-and-set and a deletion. The rest are writes.
_READS, _COMPARES, _DELETES = 0.3, 0.5, 0.65


def formats(world: Kernel, release: int) -> tuple[Version, ...]:
    """Return the formats that the release with this index reads: its own, and the previous one."""
    return tuple(world.versions[max(0, release - 1) : release + 1])


@dataclass(slots=True)
class SimApplication:
    """Simulates the programs of all machines, which read, write and convert shared documents."""

    world: Kernel
    network: Network
    rng: Random
    # Draws the kind of each operation. If it is None, every operation is a write.
    operation_rng: Random | None = None
    written: int = 0
    # The number of keys that the programs use.
    keys: int = _KEYS

    def begin(self, machine: Machine) -> None:
        """Schedule the next read or write of shared data by a machine's program."""
        wait_s = self.rng.uniform(*_INTERVAL_S)
        self.world.if_alive_after(machine, wait_s, partial(self._operate, machine))

    def _operate(self, machine: Machine) -> None:
        """Begin a read or a write if the node is awake and serves, and schedule the next one."""
        self.begin(machine)
        membership = machine.membership
        origin, version = membership.origin, membership.operating
        if machine.paused(self.world.agenda.now_s) or origin is None or version is None:
            return
        if self.world.has_lease_lapsed(machine) or not self.world.config.writes:
            return
        behaviour = Behaviour(version, membership.provisional)
        machine.operations.running[behaviour] += 1
        send = partial(self._send, machine, origin, behaviour)
        self.world.act_later(machine, self.rng.uniform(*_WORK_S), send)

    def _send(self, machine: Machine, origin: requests.Origin, behaviour: Behaviour) -> None:
        self.written += 1
        version = behaviour.version
        key = f"k{self.rng.randrange(_KEYS) % self.keys}"
        put = requests.Put(key, str(version), f"{self.written} {version}".encode())
        operations = machine.operations

        def answered(_: Reply) -> None:
            operations.end(behaviour)

        def write_to(reply: Reply) -> None:
            """Write the fetched document, on condition that it has not changed since the fetch."""
            stored = reply.documents[0] if isinstance(reply, Fetched) else None
            expected = replace(put, expect=stored.stamp if stored is not None else 0)
            self.network.request(machine, requests.Write(origin, COLLECTION, (expected,)), answered)

        draw = self.operation_rng.random() if self.operation_rng is not None else 1.0
        if draw < _READS:
            self._read(machine, key, answered)
        elif draw < _COMPARES:
            self._read(machine, key, write_to)
        else:
            change = requests.Delete(key) if draw < _DELETES else put
            self.network.request(machine, requests.Write(origin, COLLECTION, (change,)), answered)

    def _read(self, machine: Machine, key: str, then: Callable[[Reply], None]) -> None:
        reading, was_protected = Reading(key), self._is_protected(machine)

        def answered(reply: Reply) -> None:
            is_protected = was_protected and self._is_protected(machine)
            if isinstance(reply, Fetched) and is_protected:
                stored = reply.documents[0]
                reading.found = int(stored.payload.split()[0]) if stored is not None else None
                self.world.observe(self.world, reading)
            then(reply)

        self.world.observe(self.world, reading)
        self.network.request(machine, requests.Fetch(COLLECTION, (key,)), answered)

    def _is_protected(self, machine: Machine) -> bool:
        """True if a node's reads must return the newest write (S28).

        That is promised only to a current member that does not use the old primary of a split
        store.
        """
        member = self.world.store.state.members.get(machine.name)
        return (
            member is not None
            and machine.node is not None
            and machine.membership.incarnation == member.incarnation
            and machine.link.abandoned is None
        )

    def finish_operations(self, machine: Machine, effect: FinishOperations) -> None:
        """Tell the node once operations of a previous or withdrawn version end (R15, R37)."""
        operations, behaviour = machine.operations, effect.behaviour
        report = partial(
            self.world.feed_result_later, machine, 0.0, effect, OperationsFinished(effect.attempt)
        )
        if operations.have_finished(behaviour):
            report()
        else:
            operations.waiting.append((behaviour, report))

    def convert(self, machine: Machine, effect: ConvertDocuments) -> None:
        """Simulate the conversion of documents to a new format, and send the node the result."""
        done = tuple(
            _converted(self.world, key, document, effect.target, fails=machine.codec_fails)
            for key, document in effect.documents
        )
        took_s = self.rng.uniform(*_CODEC_S)
        result = DocumentsConverted(effect.call, done, took_s, ObservedLatency())
        self.world.feed_result_later(machine, took_s, effect, result)


def _converted(
    world: Kernel, key: str, document: requests.StoredDocument, target: str, *, fails: bool
) -> requests.Conversion:
    if fails:
        return requests.Conversion(key, document.format, document.stamp, error="the codec failed")
    versions = world.config.versions
    passed = versions[versions.index(document.format) + 1 : versions.index(target) + 1]
    payload = " ".join([document.payload.decode(), *passed]).encode()
    return requests.Conversion(key, document.format, document.stamp, payload)
