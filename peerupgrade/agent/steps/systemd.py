"""Restarts and verifies a systemd unit."""

from __future__ import annotations

import asyncio
import logging
import shlex
from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from peerupgrade.agent.commands.command_runs import STEP_PROGRAMS
from peerupgrade.agent.steps import check_options
from peerupgrade.errors import ConfigError, ProgramError
from peerupgrade.runtime.program.turn_callbacks import TurnContext

log = logging.getLogger("peerupgrade")

_SETTLE_S = 2.0  # a program that fails at its start is active for a moment
_SIGNALS = ("drain_signal", "undrain_signal")
_YES, _NO = "yes", "no"


class Systemd:
    """Upgrade steps that restart a systemd unit and check that it stays active.

    Args:
        options: `unit` is the name of the unit. `user` is `yes` for a unit of the user's own
            service manager. `drain_signal` and `undrain_signal`, such as `SIGUSR1`, are sent to the
            main process; give both or neither.

    Raises:
        ConfigError: An option is unknown or missing, or has an invalid value.
    """

    def __init__(self, options: Mapping[str, str]) -> None:
        check_options("systemd", options, ("unit",), ("user", *_SIGNALS))
        self._unit = options["unit"]
        user = options.get("user", _NO)
        if user not in (_YES, _NO):
            raise ConfigError(f"systemd.user is {user!r}", hint=f"give {_YES} or {_NO}")
        self._systemctl = ["systemctl", *(("--user",) if user == _YES else ())]
        given = [name for name in _SIGNALS if options.get(name)]
        if len(given) == 1:
            raise ConfigError(
                f"systemd.{given[0]} is given alone",
                hint=f"give {' and '.join(_SIGNALS)}: an aborted node upgrade is undrained, too",
            )
        # None: there is no such step.
        self.drain = partial(self._send, options["drain_signal"]) if given else None
        self.undrain = partial(self._send, options["undrain_signal"]) if given else None

    async def prepare(self, _context: TurnContext) -> str:
        """Raise `ProgramError` unless systemd can load the unit."""
        state = (await self._run("show", "--property=LoadState", "--value", self._unit)).strip()
        if state != "loaded":
            raise ProgramError(
                f"{self._unit} is {state}", hint=f"see: systemctl status {self._unit}"
            )
        return f"{self._unit} is {state}"

    async def restart(self, _context: TurnContext) -> str:
        """Reload the unit's files, then stop the unit and start it again.

        Return a status message for operators.

        Raises:
            ProgramError: systemctl failed.
            ConfigError: The unit's files have changed, and cannot be reloaded.
        """
        await self._reload()
        await self._run("stop", self._unit)
        # A release that crashes in a loop uses up the unit's start limit, which would refuse the
        # rollback. Newer versions of systemd keep that count across a reload (their PR 30024).
        with suppress(ConfigError):  # the unit may be unloaded, or this user may lack the right
            await self._run("reset-failed", self._unit)
        await self._run("start", self._unit)
        return f"{self._unit} was started"

    async def verify(self, _context: TurnContext) -> str:
        """Raise `ProgramError` unless the unit is active and stays so for two seconds."""
        await self._run("is-active", self._unit)
        await asyncio.sleep(_SETTLE_S)
        return f"{self._unit} is {await self._run('is-active', self._unit)}"

    def is_done(self, context: TurnContext) -> bool | None:
        """Tell whether an interrupted upgrade step was completed; None means that it is unknown.

        The result is False for the restart and verify steps, so that they run again. For other
        steps it is None, because the effect of the signal that they send to the unit cannot be
        seen.
        """
        return False if context.step in ("restart", "verify") else None

    async def _reload(self) -> None:
        """Run `systemctl daemon-reload`, as systemd may not notice a drop-in in a new directory."""
        try:
            await self._run("daemon-reload")
        except ConfigError as error:  # this user may be allowed only to start and stop the unit
            changed = await self._run("show", "--property=NeedDaemonReload", "--value", self._unit)
            if changed.strip() == "yes":
                raise ConfigError(
                    f"the files of {self._unit} have changed, and cannot be reloaded: {error}",
                    hint="run systemctl daemon-reload in the install step, or allow this user to",
                ) from error
            log.warning("systemd may not know the newest files of %s: %s", self._unit, error)

    async def _send(self, signal: str, _context: TurnContext) -> str:
        # Before systemd 252 the option had only this name, and later releases still accept it.
        await self._run("kill", "--kill-who=main", f"--signal={signal}", self._unit)
        return f"sent {signal} to {self._unit}"

    async def _run(self, *words: str) -> str:
        command = shlex.join([*self._systemctl, *words])
        ran = await STEP_PROGRAMS.run("systemd", command, timeout_s=None, variables={})
        if ran.status != 0:
            raise ProgramError(
                f"{command} failed with status {ran.status}",
                hint=" ".join(ran.output.split()) or f"see: systemctl status {self._unit}",
            )
        return ran.output
