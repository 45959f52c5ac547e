"""Connects the collections of a node with whichever run is the current one."""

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
        started = process.started()
        return await started.inside(started.ports.store.call(request))

    def current_writer() -> tuple[Origin, Version] | None:
        if declared.standalone is not None:
            return declared.standalone.writer()
        started = process.started()
        # The origin is read first. If the node switches in between, the store refuses the write.
        membership = started.core.membership
        origin = membership.origin
        behaviour = serving_behaviour(membership, started.ports.clock.now_s())
        is_alive = started.driver.failure is None
        if is_alive and (writer := _writer_in_switch(membership)):
            return writer
        return (origin, behaviour.version) if is_alive and behaviour and origin else None

    def keeps_types() -> bool:
        if declared.standalone is not None:
            return True
        started = process.run.started
        record = started.core.membership.record if started is not None else None
        return record is not None and record.level >= TYPES_LEVEL

    async def catch_up(refused: Origin | None, reason: str) -> bool:
        started = process.started()
        if process.run.state in (State.FAILED, State.STOPPED):
            return False
        return await started.inside(started.conditions.wait_writable(refused, reason))

    def obstacle() -> str:
        membership = process.started().core.membership
        return masked(membership.store_failure) or process.run.standing.reason

    def registered(collection: str, version: Version) -> None:
        process.run.format_registered(collection, version)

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
    membership = process.started().core.membership
    return process.run.state is State.RUNNING and needs_only_store(membership)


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
