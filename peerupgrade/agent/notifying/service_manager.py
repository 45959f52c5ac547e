"""Reports to systemd that the agent is ready and alive, as described in sd_notify(3)."""

from __future__ import annotations

import asyncio
import os
import socket

_VARIABLES = ("NOTIFY_SOCKET", "WATCHDOG_PID", "WATCHDOG_USEC")
_PINGS_PER_TIMEOUT = 3
_RESTART_US = 60_000_000
_RETRY_S = 0.25


class ServiceManager:
    """Reports the agent's state to systemd, if systemd has started this process.

    The variables that systemd sets for this purpose are removed from the environment, because
    programs that the agent starts must not report for the agent.

    Attributes:
        variables: The removed variables, for an agent that replaces this one in the same process.
    """

    def __init__(self) -> None:
        self.variables = {name: os.environ.pop(name) for name in _VARIABLES if name in os.environ}
        self._address = self.variables.get("NOTIFY_SOCKET", "")
        self._timeout_us = int(self.variables.get("WATCHDOG_USEC", "0"))
        self._unsent: dict[str, str] = {}
        self._retry: asyncio.TimerHandle | None = None

    def notify(self, **state: str) -> None:
        """Send state such as `READY="1"` to systemd; without a service manager, do nothing.

        The queue of a busy manager can be full. sd_notify(3) waits then, but that would stop the
        event loop. So the values are sent again until the manager has them.
        """
        if not self._address:
            return
        if self._retry is not None:
            self._retry.cancel()
        self._unsent |= state
        text = "\n".join(f"{name}={value}" for name, value in self._unsent.items())
        address = self._address.replace("@", "\0", 1) if self._address[0] == "@" else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.setblocking(False)
                sender.sendto(text.encode(), address)
        except OSError:
            self._retry = asyncio.get_running_loop().call_later(_RETRY_S, self.notify)
        else:
            self._unsent.clear()

    async def keep_alive(self) -> None:
        """Ping systemd's watchdog regularly, without which systemd would restart the agent."""
        if not self._timeout_us:
            return
        self.notify(WATCHDOG_USEC=str(self._timeout_us))  # `expect_restart` may have changed it
        while True:
            self.notify(WATCHDOG="1")
            await asyncio.sleep(self._timeout_us / 1_000_000 / _PINGS_PER_TIMEOUT)

    def expect_restart(self) -> None:
        """Extend systemd's watchdog time-out, so that the agent replacing this one can start."""
        self.notify(STATUS="the installed release of the agent takes over")
        if self._timeout_us:
            self.notify(WATCHDOG_USEC=str(max(self._timeout_us, _RESTART_US)), WATCHDOG="1")
