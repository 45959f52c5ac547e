"""Connects the collections of a node with whichever lifetime is the current one."""

from __future__ import annotations

from collections.abc import Awaitable
from functools import partial

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.core.membership.serving import (
    needs_only_store,
)
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import DataRequest, Origin
from peerupgrade.core.model.versions import Version
from peerupgrade.runtime.collections.authors import current_author
from peerupgrade.runtime.collections.collection import Access
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.process import Process
from peerupgrade.runtime.life.states import State


def data_access(declared: Declaration, process: Process) -> Access:
    """Return the functions through which a collection uses its node."""

    def call(request: DataRequest) -> Awaitable[Reply]:
        return declared.mode.call(process, request)

    def current_writer() -> tuple[Origin, Version] | None:
        return declared.mode.writer(process)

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

    def asks_version() -> None:
        declared.startup.has_asked = True

    latency = declared.application.latency
    return Access(
        call,
        current_writer,
        latency,
        declared.parse,
        catch_up,
        obstacle,
        registered,
        partial(_is_outage, process),
        asks_version,
        partial(current_author, declared.application),
    )


def _is_outage(process: Process) -> bool:
    membership = process.connected().core.membership
    return process.lifetime.state is State.RUNNING and needs_only_store(membership)
