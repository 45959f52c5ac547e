"""Connects the collections of a node with whichever lifetime is the current one."""

from __future__ import annotations

import asyncio
from functools import partial

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.membership.serving import (
    needs_only_store,
    serving_behaviour,
)
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.collections.collection import Access
from peerupgrade.runtime.collections.types import TYPES_LEVEL
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.life.states import State
from peerupgrade.runtime.program.switches import switching_to


def data_access(declared: Declaration, process: Process) -> Access:
    """Return the functions through which a collection uses its node."""

    async def call(request: DataRequest) -> Reply:
        if declared.standalone is not None:
            await asyncio.sleep(0)  # as with a server, a loop that polls lets other tasks run
            return declared.standalone.execute(request)
        connected = process.connected()
        return await connected.inside(connected.ports.store.call(request))

    def current_writer() -> tuple[Origin, Version] | None:
        if declared.standalone is not None:
            return declared.standalone.writer()
        connected = process.connected()
        # The origin is read first. If the node switches in between, the store refuses the write.
        membership = connected.core.membership
        origin = membership.origin
        behaviour = serving_behaviour(membership, connected.ports.clock.now_s())
        is_alive = connected.driver.failure is None
        if is_alive and (writer := _writer_in_switch(membership)):
            return writer
        return (origin, behaviour.version) if is_alive and behaviour and origin else None

    def keeps_types() -> bool:
        if declared.standalone is not None:
            return True
        connected = process.lifetime.connected
        record = connected.core.membership.record if connected is not None else None
        return record is not None and record.level >= TYPES_LEVEL

    async def catch_up(refused: Origin | None, reason: str) -> bool:
        connected = process.connected()
        if process.lifetime.state in (State.FAILED, State.STOPPED):
            return False
        return await connected.inside(connected.conditions.wait_writable(refused, reason))

    def obstacle() -> str:
        membership = process.connected().core.membership
        return masked(membership.store_failure) or process.lifetime.gate_state.reason

    def registered(collection: str, version: Version) -> None:
        process.lifetime.format_registered(collection, version)

    latency = declared.application.latency
    return Access(
        call,
        current_writer,
        latency,
        declared.parse,
        keeps_types,
        catch_up,
        obstacle,
        registered,
        partial(_is_outage, process),
    )


def _is_outage(process: Process) -> bool:
    membership = process.connected().core.membership
    return process.lifetime.state is State.RUNNING and needs_only_store(membership)


def _writer_in_switch(membership: Membership) -> tuple[Origin, Version] | None:
    """Return how an `on_acting` callback writes; None for any other caller.

    Other writes wait for the end of the switch, which waits for the callback. Every member can read
    the acting version's format, and the store refuses the write if that version has changed (R8).
    """
    version, record = switching_to.get(), membership.persisted_state.record
    if version is None or record is None or record.acting != version:
        return None
    if not (membership.registered and membership.switch.switching):
        return None
    name, incarnation = membership.config.id, membership.incarnation
    return Origin(name, incarnation, record.generation, record.raised_revision), version
