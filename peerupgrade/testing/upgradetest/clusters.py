"""Acts as the operator of whichever clusters the application forms in the test's store."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from redis.asyncio import Redis

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.snapshot import FormedSnapshot, is_formed
from peerupgrade.core.raising.blockers import lowest_installed
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.errors import RefusedError, UnknownMemberError
from peerupgrade.runtime.visitor import Visitor

_BY, _REASON = "test-upgrade", "the test decides when the version rises"


class Clusters:
    """The clusters in one store. There are none if the application has no node."""

    def __init__(self, store: str) -> None:
        self._store = store
        self._visitors: dict[str, Visitor] = {}

    async def _read(self) -> list[tuple[Visitor, FormedSnapshot]]:
        async with Redis.from_url(self._store, decode_responses=True) as redis:
            keys = await redis.keys(Keys("*").record)
        if (task := asyncio.current_task()) and task.cancelling():  # redis-py can swallow that
            raise asyncio.CancelledError
        for name in {str(key).partition("{")[2].partition("}")[0] for key in keys} - {
            *self._visitors
        }:
            self._visitors[name] = Visitor(self._store, name)
            await self._visitors[name].start()
        found = [(one, (await one.operations.report()).snapshot) for one in self._visitors.values()]
        return [
            (visitor, snapshot) for visitor, snapshot in found if snapshot and is_formed(snapshot)
        ]

    async def members(self) -> list[Member]:
        """Return the members of all clusters."""
        return [one for _, snapshot in await self._read() for one in snapshot.members.values()]

    async def blockers(self) -> list[Blocker]:
        """Return what `peerupgrade why` would show."""
        return [one for _, read in await self._read() for one in find_blockers(read, read.now_ms)]

    async def hold(self, kind: str = "hold") -> None:
        """Keep the acting version from rising; or, with "pause", migrations from running."""
        for visitor, _ in await self._read():
            with suppress(RefusedError):  # it is held already
                await visitor.operations.submit(SetHold(_BY, _REASON, kind=kind))

    async def release(self, kind: str = "hold") -> None:
        """Take back what `hold` has ordered."""
        for visitor, _ in await self._read():
            with suppress(RefusedError):
                await visitor.operations.submit(ReleaseHold(_BY, kind=kind))

    async def forget(self, stopped: list[Member]) -> None:
        """Exclude the nodes that stopped processes have left behind, unless they run again."""
        tokens = {member.token for member in stopped}
        for visitor, snapshot in await self._read():
            names = [member.id for member in snapshot.members.values() if member.token in tokens]
            names += [node.id for node in snapshot.stopped if node.id not in snapshot.members]
            # A migration would otherwise wait for those whose lease has ended meanwhile.
            names += [one.id for one in snapshot.record.vanished if one.id not in snapshot.members]
            for name in names:
                with suppress(RefusedError, UnknownMemberError):
                    await visitor.operations.exclude(name, _BY, "stopped", True)

    async def end_bake(self) -> None:
        """End every bake time that has begun."""
        for visitor, snapshot in await self._read():
            if snapshot.record.bake is not None and not snapshot.record.bake.is_over:
                with suppress(RefusedError):
                    await visitor.operations.run_command(EndBake(_BY))

    async def have_risen(self) -> bool:
        """Return True if all members operate at the version that they have installed."""
        return all(
            snapshot.record.is_settled and snapshot.record.acting == lowest_installed(snapshot)
            for _, snapshot in await self._read()
            if snapshot.members
        )

    async def have_migrated(self) -> bool:
        """Return True if the migrations of the acting version have run."""
        return all(one.record.data == one.record.acting for _, one in await self._read())

    async def close(self) -> None:
        """Stop watching the clusters."""
        while self._visitors:
            await self._visitors.popitem()[1].kill()

    async def wipe(self) -> None:
        """Empty the store."""
        await self.close()
        async with Redis.from_url(self._store) as redis:
            await redis.flushall()
