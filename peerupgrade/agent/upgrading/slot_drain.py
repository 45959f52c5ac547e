"""Drains a program whose agent is stopped while an operator holds the slot of its node.

Theory of operation: the slot shows that the stop is planned, and that enough other nodes serve. So
the agent runs the drain step before it stops its program, as a rollout does. Any other stop runs no
step, because a drain may wait for other nodes that are stopping, too.

A file in the state directory tells the next agent to run the undrain step, which it does once the
program is healthy. Until that step has succeeded, the node reports that its health is unknown. So
the slot cannot be returned, and the node counts against the budget.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from pathlib import Path

from peerupgrade.agent.agent_node import AgentNode
from peerupgrade.agent.notifying.service_manager import ServiceManager
from peerupgrade.agent.steps import TurnSteps
from peerupgrade.base.backoff import Backoff
from peerupgrade.core.messages.inputs import ProgramState
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import TurnContext

log = logging.getLogger("peerupgrade")

_RETRY = Backoff(1.0, 30.0)


class SlotDrain:
    """Runs the steps drain and undrain around a planned stop of an agent and its program.

    `directory` is the state directory of the node.
    """

    def __init__(self, node: AgentNode, steps: TurnSteps, directory: Path) -> None:
        self._node, self._steps = node, steps
        self._marker = directory / "drained"
        self._undraining: asyncio.Task[None] | None = None

    def start(self) -> None:
        """If an earlier agent has drained the program, undrain it as soon as it is healthy."""
        if "undrain" in self._steps and self._marker.exists():
            self._node.program_changed(ProgramState.DRAINED)
            self._undraining = asyncio.create_task(self._undrain())

    async def stop(self) -> None:
        """Leave an unfinished undrain step to the next agent."""
        if self._undraining is not None:
            self._undraining.cancel()
            await asyncio.wait((self._undraining,))

    async def drain(self, manager: ServiceManager, timeout_s: float) -> None:
        """Run the drain step if an operator holds the slot. A failure does not prevent the stop.

        `timeout_s` is how long systemd must then wait for the step and the rest of the stop.
        """
        if "drain" not in self._steps:
            return
        try:
            if not await self._node.has_slot_of_operator():
                return
            if "undrain" in self._steps:
                self._marker.touch()  # it is empty, so it fits on a full disk
        except (PeerUpgradeError, OSError) as error:
            name = self._node.settings.name
            log.warning("%s: The program is not drained before it stops: %s", name, error)
            return
        manager.notify(EXTEND_TIMEOUT_USEC=str(round(timeout_s * 1_000_000)))
        self._node.program_changed(ProgramState.DRAINED)
        self._node.drains_to_stop = True
        await self._run("drain", "The program stops all the same.")

    async def _undrain(self) -> None:
        pause_s = _RETRY.first_s
        while await self._node.wait_undrain_due():
            if await self._run("undrain", f"It runs again in {pause_s:g} s."):
                break
            await asyncio.sleep(pause_s)
            pause_s = _RETRY.after(pause_s)
        with suppress(OSError):  # the next agent would only repeat the step
            self._marker.unlink()
        self._node.program_changed(ProgramState.UNDRAINED)

    async def _run(self, step: str, after_failure: str) -> bool:
        """Run a step as `peerupgrade restart` does, and return whether it has succeeded."""
        name, version = self._node.settings.name, self._node.status().installed.text
        run, _ = self._steps[step]
        try:
            await call_step(run, TurnContext(step, version, version, 1, task="restart"))
        except Exception as error:  # noqa: BLE001 - the steps of other packages can raise anything
            log.warning("%s: The %s step has failed: %s. %s", name, step, error, after_failure)
            return False
        log.info("%s: The %s step for the planned stop has succeeded.", name, step)
        return True
