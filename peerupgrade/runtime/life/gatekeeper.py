"""Answers gates and begins operations in any state of a node, and in any process.

While a node serves normally, the caches of `program/guards.py` give the same results faster.
"""

from __future__ import annotations

import logging

from peerupgrade.adapters.threads import (
    in_thread,
    running_loop,
)
from peerupgrade.core.membership.serving import (
    UNKNOWN,
)
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.errors import SuspendedError, UnavailableError
from peerupgrade.runtime.forks.family import Parent
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.lifetime import Lifetime
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.life.states import State
from peerupgrade.runtime.program.gate_state import NOT_STARTED, STOPPING, GateState
from peerupgrade.runtime.program.guards import (
    Guards,
    Operation,
)

_log = logging.getLogger("peerupgrade")

_IF_NOT_STARTED = "start it first; or, in tests, call peerupgrade.testing.stand_alone(node)"


class Gatekeeper:
    """The uncached paths of `Node.is_active` and `Node.guard`."""

    def __init__(self, declared: Declaration, process: Process) -> None:
        self._declared, self._process = declared, process
        self._warned_in: Lifetime | None = None

    def gate_state(self) -> GateState:
        """Return the gate state by which gates answer."""
        self._declared.startup.has_asked = True
        self._process.prepare(is_gate=True)
        return self._process.gate_state()

    def behaviour(self) -> Behaviour | None:
        """Return the behaviour of the program now; None if it may not serve."""
        return self.gate_state().behaviour(self._process.lifetime.guards.now_s())

    def is_active(self, wanted: Version, *, provisional: bool, fallback: bool | None) -> bool:
        """Answer a gate."""
        behaviour = self._process.lifetime.guards.current
        if behaviour is None:
            gate_state = self.gate_state()
            behaviour = (
                gate_state.behaviour(self._process.lifetime.guards.now_s()) or gate_state.last
            )
            if not gate_state.is_running and gate_state.reason != STOPPING:
                self._warn_of_fixed_answers(gate_state)
        if behaviour is None or behaviour == UNKNOWN:
            return self._declared.settings.ephemeral and self._answer_unknown(wanted, fallback)
        newest = behaviour.provisional if provisional else None
        return (newest or behaviour.version) >= wanted

    def _answer_unknown(self, wanted: Version, fallback: bool | None) -> bool:
        """Answer a gate of an ephemeral node that does not know the acting version."""
        config = self._declared.config
        if wanted <= config.lowest or wanted > config.installed:
            return wanted <= config.lowest
        if fallback is not None:
            return fallback
        raise UnavailableError(
            f"this node has not joined its cluster yet, so it does not know whether {wanted} is"
            " active",
            hint=f"start it and its store, or write is_active({wanted.text!r}, fallback=False)",
        )

    def _warn_of_fixed_answers(self, gate_state: GateState) -> None:
        lifetime, name = self._process.lifetime, self._declared.settings.name
        if lifetime is self._warned_in or lifetime.state not in (State.NEW, State.FAILED):
            return
        self._warned_in = lifetime
        if gate_state == NOT_STARTED:
            _log.warning(
                "node %s was not started in this process, so `is_active` is False whatever the"
                " cluster acts at: start the node first, or run an agent beside the program",
                name,
            )
        else:
            _log.warning(
                "Node %s no longer follows its cluster, because %s. `is_active` keeps its last"
                " answers here, so restart this process.",
                *(name, gate_state.reason),
            )

    async def wait_returned(self) -> None:
        """Wait briefly if the node is about to be admitted again, as after a frozen process."""
        returning = self._returning()
        if isinstance(returning, Parent):
            await in_thread(returning.wait_returned)
        elif returning is not None:
            await returning.inside(returning.conditions.wait_returned())

    def wait_returned_sync(self) -> None:
        """Do the same as `wait_returned`, in synchronous code."""
        returning = self._returning()
        if isinstance(returning, Parent):
            returning.wait_returned()
        elif returning is not None and returning.loop is not running_loop():
            returning.inside_sync(returning.conditions.wait_returned())

    def _returning(self) -> ConnectedNode | Parent | None:
        """Return whom a new operation should first wait for, because a lease has just ended."""
        process = self._process
        process.prepare()
        guards, connected = process.lifetime.guards, process.lifetime.connected
        if guards.current is not None or not process.gate_state().may_be_returning(guards.now_s()):
            return None
        return process.followed or (
            connected if connected and connected.loop.is_running() else None
        )

    def begin_if_steady(self, name: str) -> tuple[Guards, Operation] | None:
        """Do the same as `begin` if the node serves normally; otherwise return None."""
        guards = self._process.lifetime.guards
        operation = guards.begin_if_steady(name)
        return None if operation is None else (guards, operation)

    def begin(self, name: str) -> tuple[Guards, Operation]:
        """Return a new operation and the object that must end it, or raise `SuspendedError`."""
        process = self._process
        guards, self._declared.startup.has_asked = process.lifetime.guards, True
        while True:
            outer, parent = guards.current, process.followed
            behaviour = outer or self._admitted_behaviour()
            operation = guards.begin(behaviour, name, parent.hold(behaviour) if parent else None)
            # The node may have switched meanwhile, without waiting for this operation.
            gate_state = process.gate_state()
            is_current = gate_state.is_running and gate_state.behaviour(guards.now_s()) == behaviour
            if outer or is_current:  # mutant: guard race
                return guards, operation
            guards.end(operation)

    def _admitted_behaviour(self) -> Behaviour:
        gate_state = self._process.gate_state()
        behaviour = gate_state.behaviour(self._process.lifetime.guards.now_s())
        if behaviour is None or not gate_state.is_running:
            name = self._declared.settings.name
            hint = _IF_NOT_STARTED if gate_state == NOT_STARTED else ""
            raise SuspendedError(f"node {name!r} does not operate: {gate_state.reason}", hint=hint)
        return behaviour
