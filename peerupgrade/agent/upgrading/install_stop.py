"""Handles a stop of the agent while its `install_command` runs (R66).

Theory of operation: the command may have asked for this stop, as the script of a package does that
restarts its service. Or an operator may be stopping the agent with a partial install on the disk.
The signal is the same, so the agent first lets the command go on for up to `stop_timeout_s`:

    it succeeds                              it is complete
    it waits for `systemctl restart`         it has ended its own agent, and could wait for ever
    nothing is left of it but a last sleep   likewise
    anything else                            it is cut short, and `core/rollout/interruptions.py`
                                             decides whether it runs again

The result of the command is then left to the next agent. Otherwise this one would begin the restart
step, only to interrupt it.
"""

from __future__ import annotations

import asyncio
import logging
import os
import shlex
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from math import inf
from pathlib import Path

from peerupgrade.adapters.restart_requests import (
    LINGER_S,
    LOOK_S,
    children,
    family,
    is_restart_requested,
    words_of,
)
from peerupgrade.agent.commands.shell_text import calls
from peerupgrade.agent.config.command_line import with_version
from peerupgrade.agent.upgrading.reboots import Reboots, is_going_down, reboots
from peerupgrade.core.rollout.interruptions import Ending
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import RunStep, TurnContext

log = logging.getLogger("peerupgrade")

_OF_PROGRAM = "PEERUPGRADE_ACTING_FILE="
_KILLERS = ("kill", "pkill", "killall", "reboot")
_SAME_STOP_S = 0.2  # a signal for the whole group may reach the command before the agent


class InstallStop:
    """Watches the `install_command` of an agent, and notes how a stop of the agent ends it."""

    def __init__(self, command: str) -> None:
        self._command = command
        self._is_replacing = False
        self._stop_s = inf
        self._is_cut_short = False  # whether the stop has ended the command, too
        self._asked_s = -inf  # when the command was last seen to wait for a restart
        self._stopping, self._idle = asyncio.Event(), asyncio.Event()
        self._idle.set()
        self._last_sleep: Sequence[str] = ()
        self._note: Callable[[Ending], None]

    def watching(self, install: RunStep, note: Callable[[Ending], None]) -> RunStep:
        """Wrap the install step. `note` keeps its ending for the next agent."""
        self._note = note

        async def run(context: TurnContext) -> str | None:
            if self._stopping.is_set():
                await asyncio.Future()  # the next agent begins it
            command = with_version("install_command", self._command, context.version)
            self._last_sleep = last_sleep(command)
            if ends_by_killing(command):  # SIGKILL would leave no time for a note
                note(Ending.STOP)
            self._asked_s = -inf
            self._idle.clear()
            watch = asyncio.create_task(self._watch())
            try:
                output = await call_step(install, context)
            except Exception:
                failed_s = time.monotonic()
                if not await _is_set_soon(self._stopping) or failed_s > self._stop_s + LINGER_S:
                    raise
                self._is_cut_short = True
            else:
                if not (self._stopping.is_set() or self._is_replacing):
                    return output
                note(Ending.FINISHED)
            finally:
                watch.cancel()
                self._idle.set()
            return await asyncio.Future[str]()  # until the node stops

        return run

    async def _watch(self) -> None:
        while not self._stopping.is_set():
            if is_restart_requested(_commands()) or self._only_sleeps():
                self._asked_s = time.monotonic()
            await asyncio.sleep(LOOK_S)

    def _only_sleeps(self) -> bool:
        """True if the command does nothing but the sleep with which its script ends."""
        for pid in _commands() if self._last_sleep else ():
            if "PEERUPGRADE_STEP=install" in words_of(pid, "environ"):
                leaves = [words_of(one) for one in family([pid]) if not children(one)]
                return leaves == [self._last_sleep]
        return False

    async def leave_to_next_agent(self) -> None:
        """Wait for a running command, because this agent is about to be replaced."""
        self._is_replacing = True
        await self._idle.wait()

    def signalled(self) -> None:
        """Note that the agent has been told to stop."""
        self._stop_s = time.monotonic()
        self._stopping.set()

    async def finish(self, name: str, timeout_s: float) -> None:
        """After `signalled`, give a running command time to end. `name` is that of the node."""
        if self._idle.is_set() and not self._is_cut_short:
            return
        log.info("%s: The agent waits up to %g s for its install step.", name, timeout_s)
        has_asked = self._asked_s > self._stop_s - LINGER_S or is_restart_requested(_commands())
        is_reboot = await is_going_down() and reboots(self._command) is Reboots.NO
        cut_short = Ending.CRASH if is_reboot else Ending.STOP
        while not await _is_set_soon(self._idle):
            if self._only_sleeps() or (has_asked and is_restart_requested(_commands())):
                self._note(Ending.OWN)
                return
            if time.monotonic() > self._stop_s + timeout_s:
                self._note(cut_short)
                return
        if self._is_cut_short:
            self._note(Ending.OWN if has_asked else cut_short)


async def _is_set_soon(event: asyncio.Event) -> bool:
    with suppress(TimeoutError):
        await asyncio.wait_for(event.wait(), _SAME_STOP_S)
    return event.is_set()


def _commands() -> list[int]:
    """Return the agent's child processes, apart from its program, which may have many threads."""
    return [
        pid
        for pid in children(os.getpid())
        if not any(word.startswith(_OF_PROGRAM) for word in words_of(pid, "environ"))
    ]


def last_sleep(command: str) -> Sequence[str]:
    """Return the `sleep` with which a command ends, unless it sleeps that long earlier, too."""
    sleeps = [call for call in calls(shlex.split(command)) if call.argv[0] == "sleep"]
    last = next((call.argv for call in sleeps if call.is_last), ())
    return last if [call.argv for call in sleeps].count(last) == 1 else ()


def ends_by_killing(command: str) -> bool:
    """True if the last work of a command is to kill a process or to reboot the machine."""
    # `cat` follows in the order of the text, as in `kill -9 $(cat pid)`.
    idle = ("sleep", "wait", "exit", "cat")
    names = [Path(call.argv[0]).name for call in calls(shlex.split(command))]
    return next((name for name in reversed(names) if name not in idle), "") in _KILLERS
