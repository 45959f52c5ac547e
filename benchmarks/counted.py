"""The worker process whose instructions the benchmark `instructions` counts."""

from __future__ import annotations

import asyncio
import gc
import logging
import os
from dataclasses import replace
from importlib import import_module
from pathlib import Path

from benchmarks.peers.same_work import Member
from peerupgrade import Node, Settings
from peerupgrade.loadtest.processes import run_worker
from peerupgrade.runtime.node import internals_of

MOMENTS = ("switched", "confirmed")
# Callgrind watches for two functions of the C library that nothing else here calls. One resets its
# count, and the other saves and resets it.
ZERO, SAVE = os.getpgrp, os.getppid
_LEASE_S = 30.0
_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s %(message)s"


class Counted:
    """Runs one member of one program, and saves the count at each of the `MOMENTS` of a raise."""

    def __init__(self) -> None:
        self._node: Node
        self._member: Member
        self._awaited: list[str] = []

    def _reach(self, moment: str) -> None:
        if self._awaited[:1] == [moment]:
            SAVE()
            del self._awaited[0]

    async def count(self) -> None:
        """Begin to count, right after this reply."""
        self._awaited = list(MOMENTS)
        asyncio.get_running_loop().call_soon(ZERO)

    async def until_counted(self) -> None:
        """Wait for the last moment of the raise."""
        while self._awaited:
            await asyncio.sleep(0.1)

    async def start_node(self, store: str, cluster: str, home: str, is_realistic: bool) -> None:
        """Join a cluster of peerupgrade, as a plain node or with what a real program adds."""
        settings = Settings(name="a", installed="1.0", store=store, cluster=cluster, state_dir=home)

        async def switch(_version: str, _previous: str | None) -> None:
            self._reach("switched")

        async def is_healthy() -> bool:
            return True

        if is_realistic:
            logging.basicConfig(filename=f"{home}.log", level=logging.INFO, format=_LOG_FORMAT)
            self._node = node = Node(replace(settings, lease_s=_LEASE_S))
            node.on_health(is_healthy)
            node.on_acting(switch)
        else:
            logging.getLogger("peerupgrade").setLevel(logging.ERROR)
            self._node = node = Node(settings)
            node.on_acting(lambda _version, _previous: self._reach("switched"))
        await node.__aenter__()
        own = internals_of(node).membership

        def look() -> None:
            if len(self._awaited) == 1 and not (own.switch.finishing or own.calls.is_busy):
                self._reach("confirmed")

        internals_of(node).after_input.append(look)
        gc.freeze()

    async def install(self, version: str) -> None:
        """Upgrade the node."""
        self._node.installed_changed(version)

    async def start_peer(self, name: str, where: str, home: str) -> None:
        """Join the members of another program."""
        module = import_module(f"benchmarks.peers.{name}_members")
        messenger = await getattr(module, f"{name.title()}Members").connect(where)
        send = messenger.send

        async def counted_send(topic: str, sender: str, text: str) -> None:
            if text.startswith("switch"):
                self._reach("switched")
            await send(topic, sender, text)
            self._reach("confirmed")

        messenger.send = counted_send
        self._member = Member("counted", messenger, Path(home, "counted"))
        await self._member.start()
        gc.freeze()


if __name__ == "__main__":
    run_worker(Counted)
