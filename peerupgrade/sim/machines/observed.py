"""The events of a simulated world that its observer receives."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from peerupgrade.core.messages.effects import Emit, Operate, TurnStepOrder
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import Request
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.sim.machines.machine import Machine
from peerupgrade.sim.redis_servers import SimStore


@dataclass(frozen=True, slots=True)
class Started:
    """A process started."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class InputHandled:
    """A node handled an input, and its effects were performed."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class EffectEmitted:
    """A node begins or stops operating, or emits an event."""

    machine: Machine
    effect: Operate | Emit


@dataclass(frozen=True, slots=True)
class StoreServed:
    """A store has executed a request; `before` is the record before it."""

    store: SimStore
    request: Request
    reply: Reply
    before: ClusterRecord | None


@dataclass(frozen=True, slots=True)
class TakenDown:
    """A script takes a node down, with a slot."""

    machine: Machine


@dataclass(frozen=True, slots=True)
class StepBegins:
    """A step of a node upgrade begins."""

    machine: Machine
    order: TurnStepOrder


@dataclass(frozen=True, slots=True)
class StepRan:
    """A step of a node upgrade was done, whether or not the node learns it."""

    machine: Machine
    order: TurnStepOrder


@dataclass(slots=True)
class Reading:
    """A program reads a record. It is observed twice: when it begins, and with what it has found.

    Attributes:
        found: the number of the write in the record; None: there is none.
        began: how often writes were lost, and how often the key had been written, when it began.
    """

    key: str
    found: int | None = None
    began: tuple[int, int] | None = None


@dataclass(frozen=True, slots=True)
class WritesLost:
    """The store has lost acknowledged writes."""


@dataclass(frozen=True, slots=True)
class PartitionRestarted:
    """The server of a partition runs again; it may have lost writes."""

    store: SimStore


Observed: TypeAlias = (
    Started
    | InputHandled
    | EffectEmitted
    | StoreServed
    | TakenDown
    | StepBegins
    | StepRan
    | Reading
    | WritesLost
    | PartitionRestarted
)
