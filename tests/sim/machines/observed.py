"""The events that the simulator reports to its checker of invariants."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.messages.effects import Emit, Operate, TurnStepOrder
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import Request
from peerupgrade.core.model.record import ClusterRecord
from tests.sim.machines.machine import Machine
from tests.sim.redis_servers import SimStore


class Observed:
    """Something that has happened in a simulation."""


@dataclass(frozen=True, slots=True)
class NodeStarted(Observed):
    """A simulation event: the node on a machine has started."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class InputHandled(Observed):
    """A simulation event: a node has handled an input, and its actions were carried out."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class EffectEmitted(Observed):
    """A simulation event: a node has switched version, stopped serving, or logged an event."""

    machine: Machine
    effect: Operate | Emit


@dataclass(frozen=True, slots=True)
class StoreServed(Observed):
    """A simulation event: a store has executed a request; `before` is its earlier record."""

    store: SimStore
    request: Request
    reply: Reply
    before: ClusterRecord | None


@dataclass(frozen=True, slots=True)
class TakenDown(Observed):
    """A simulation event: an upgrade script takes a node down, with the store's permission."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class StepBegins(Observed):
    """A simulation event: a machine begins a step of its upgrade, such as drain or install."""

    machine: Machine
    order: TurnStepOrder


@dataclass(frozen=True, slots=True)
class StepRan(Observed):
    """A simulation event: a step of a node's upgrade has taken effect on its machine.

    The node may never learn of it, for example because it crashes first.
    """

    machine: Machine
    order: TurnStepOrder


@dataclass(slots=True)
class Reading(Observed):
    """A simulated program's read of a shared document, observed at its start and at its end.

    Attributes:
        found: The unique number of the simulated write whose value was read, or None if there is no
            document.
        began: Two counts from the start of the read: how often the store had lost writes, and how
            many values the key had had. They determine which values the read may return.
    """

    key: str
    found: int | None = None
    began: tuple[int, int] | None = None


@dataclass(frozen=True, slots=True)
class WritesLost(Observed):
    """A simulation event: the store has lost acknowledged writes, for example in a failover."""


@dataclass(frozen=True, slots=True)
class WitnessServed(Observed):
    """A simulation event: an anonymous store has answered a node that had seen a lost write."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class PartitionRestarted(Observed):
    """A simulation event: a server of shared data has restarted, and may have lost writes."""
