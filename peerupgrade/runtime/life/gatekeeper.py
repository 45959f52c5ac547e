"""Answers gates and begins operations in any state of a node, and in any process.

While a node serves normally, the caches of `program/guards.py` give the same results faster.
"""

from __future__ import annotations

from peerupgrade.adapters.threads import (
    in_thread,
    running_loop,
)
from peerupgrade.core.membership.serving import (
    UNKNOWN,
)
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.errors import SuspendedError, UnansweredGateError, UnavailableError
from peerupgrade.runtime.forks.family import Parent
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.program.gate_state import NOT_STARTED, GateState
from peerupgrade.runtime.program.guards import (
    Guards,
    Operation,
)
from peerupgrade.runtime.program.switches import switching_to

_IF_NOT_STARTED = "start it first; or, in tests, call peerupgrade.testing.stand_alone(node)"
_IF_ONLY_IMPORTED = (
    "call node.start_in_thread() before the first gate, and in a script set observer, as with"
    " PEERUPGRADE_OBSERVER=true; in tests, set standalone or call"
    " peerupgrade.testing.stand_alone(node)"
)


class Gatekeeper:
    """The uncached paths of `Node.is_active` and `Node.guard`."""

    def __init__(self, declared: Declaration, process: Process) -> None:
        self._declared, self._process = declared, process

    def gate_state(self) -> GateState:
        """Return the gate state by which gates answer."""
        self._declared.startup.has_asked = True
        self._process.prepare(is_gate=True)
        return self._process.gate_state()

    def behaviour(self) -> Behaviour | None:
        """Return the behaviour of the program now; None if it may not serve."""
        return self.gate_state().behaviour(self._process.lifetime.guards.now_s())

    def is_active(self, wanted: Version, *, provisional: bool, fallback: bool | None) -> bool:
        """Answer a gate, or raise `UnavailableError` if any answer would be a guess."""
        guards, gate_state = self._process.lifetime.guards, None
        behaviour = guards.current
        if behaviour is None:
            gate_state = self.gate_state()
            behaviour = gate_state.behaviour(guards.now_s()) or gate_state.last
        is_known = behaviour is not None and behaviour != UNKNOWN
        if behaviour is not None and is_known:
            newest = behaviour.provisional if provisional else None
            if (newest or behaviour.version) >= wanted:
                return True
            # A provisional gate stores nothing, so no migration can make its answer wrong.
            gate_state = gate_state or self._process.gate_state()
            if provisional or gate_state.may_stay_closed(wanted, guards.now_s()):
                return False
        config = self._declared.config
        if wanted <= config.lowest or wanted > config.installed:
            return wanted <= config.lowest
        # The node gets its answers only once its `on_acting` callbacks have succeeded, so they must
        # not fail for lack of one.
        if (version := self._version_of_callback()) is not None:  # mutant: gate in callback
            return version >= wanted
        if is_known:
            raise self._unanswered(wanted, "has lost contact with its cluster")
        return self._answer_unknown(wanted, fallback)

    def _version_of_callback(self) -> Version | None:
        """Return the version of the running switch, if the caller is one of its callbacks."""
        version, connected = switching_to.get(), self._process.lifetime.connected
        # A task that a callback has started inherits the variable, and may outlive the switch.
        is_running = connected and connected.core.membership.switch.switching == version
        return version if is_running else None

    def _answer_unknown(self, wanted: Version, fallback: bool | None) -> bool:
        """Answer a gate of a node that has never known the acting version."""
        if not self._process.is_running:
            raise UnavailableError(
                f"the node does not run in this process, so it does not know whether {wanted} is"
                " active",
                hint=_IF_ONLY_IMPORTED,
            )
        if fallback is None:
            raise self._unanswered(wanted, "has not joined its cluster yet")
        return fallback

    def _unanswered(self, wanted: Version, why: str) -> UnansweredGateError:
        self._process.lifetime.guards.note_missing_answer()
        gate_state, hint = self._process.gate_state(), "try again when it has joined its cluster"
        if not gate_state.is_running and gate_state.last is not None:
            why, hint = f"no longer runs ({gate_state.reason})", "start it again"
        return UnansweredGateError(
            f"node {self._declared.settings.name!r} {why}, so it does not know whether {wanted} is"
            " active",
            hint=hint,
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
