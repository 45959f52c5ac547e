"""Describes changes to the cluster's state as differences, so nodes need not receive all of it.

Theory of operation: during a rollout, the master writes the cluster's state (its record) several
times for each node, and that record describes every node that is down. So such a write broadcasts
only the changed fields, with hashes that identify the record before and after. The progress of the
rollout is one large field, so the master describes the changes within that field. A node whose own
copy is not the record before the change cannot apply it, and reads the store instead.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import cache
from hashlib import sha1
from typing import Any, get_type_hints

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import replace

from peerupgrade.adapters.wire.fields import RecordChange, broadcast_from_text, read_values
from peerupgrade.base.wording.foreign_text import to_json
from peerupgrade.core.messages.broadcasts import Broadcast, RecordChanged, StoreUnverified
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, Turn
from peerupgrade.errors import DataError

_TURNS = ("turns", "preparing")


class _Turns(Struct, frozen=True):
    """The turns that were given or changed between two records, and the nodes whose turn ended."""

    given: tuple[Turn, ...] = ()
    ended: tuple[str, ...] = ()


class _RolloutChange(Struct, frozen=True, omit_defaults=True):
    turns: _Turns = _Turns()
    preparing: _Turns = _Turns()
    others: Mapping[str, Raw] = {}  # new values of the other fields


def mark_of(record: ClusterRecord) -> str:
    """Identify this exact record as the Lua scripts do, so that both can compare their copies."""
    numbers = f"{record.revision} {record.epoch}"
    return f"{record.generation} {numbers} {record.identity} {record.scheme}"


_decode_change = msgspec.json.Decoder(_RolloutChange).decode


# --- sending --------------------------------------------------------------------------------------


def rollout_change(before: Rollout | None, after: Rollout | None) -> str:
    """Encode as JSON how the progress of a rollout has changed.

    Return "" if nothing has changed. Also return "" if the change cannot be given as a difference,
    as when an upgrade begins or ends. The new progress must then be sent in full.
    """
    if before is None or after is None or before.id != after.id or before == after:
        return ""
    others = {
        name: Raw(to_json(getattr(after, name)))
        for name in Rollout.__struct_fields__
        if name not in _TURNS and getattr(before, name) != getattr(after, name)
    }
    change = _RolloutChange(
        _turns_change(before.turns, after.turns),
        _turns_change(before.preparing, after.preparing),
        others,
    )
    text = msgspec.json.encode(change).decode()
    return text if _with_change(before, text) == after else ""  # the order of turns may differ


def _turns_change(before: tuple[Turn, ...], after: tuple[Turn, ...]) -> _Turns:
    known, kept = {turn.node: turn for turn in before}, {(turn.node, turn.id) for turn in after}
    return _Turns(
        given=tuple(turn for turn in after if turn != known.get(turn.node)),
        ended=tuple(turn.node for turn in before if (turn.node, turn.id) not in kept),
    )


# --- receiving ------------------------------------------------------------------------------------


def read_broadcast(text: str, known: ClusterRecord | None) -> Broadcast | None:
    """Parse a pub/sub message, applying mere changes to `known`; None if it is not understood."""
    message = broadcast_from_text(text)
    return with_known(message, known) if isinstance(message, RecordChange) else message


def with_known(change: RecordChange, known: ClusterRecord | None) -> Broadcast:
    """Apply the changes in a broadcast to `known`, the node's copy of the cluster's state.

    Return a message with the new state. If the changes do not apply to `known`, as after a missed
    broadcast, return the message `StoreUnverified`, which makes the node read the whole state from
    the store.
    """
    if known is None:
        return StoreUnverified()
    mark = sha1(mark_of(known).encode(), usedforsecurity=False).hexdigest()
    if mark == change.after:  # the node already has the new record from a reply
        return RecordChanged(known)
    if mark != change.before:
        return StoreUnverified()
    try:
        return RecordChanged(_applied(change, known))
    except (DataError, msgspec.MsgspecError):
        return StoreUnverified()


def _applied(change: RecordChange, known: ClusterRecord) -> ClusterRecord:
    values = read_values(ClusterRecord, change.fields)
    if change.rollout and known.rollout is not None:
        values["rollout"] = _with_change(known.rollout, change.rollout)
    return replace(known, **values)


def _with_change(rollout: Rollout, text: str) -> Rollout:
    change = _decode_change(text)
    values = {name: _reader(name)(raw) for name, raw in change.others.items() if name in _hints()}
    return replace(
        rollout,
        turns=_with_turns(rollout.turns, change.turns),
        preparing=_with_turns(rollout.preparing, change.preparing),
        **values,
    )


def _with_turns(turns: tuple[Turn, ...], change: _Turns) -> tuple[Turn, ...]:
    if change == _Turns():
        return turns
    by_node = {turn.node: turn for turn in turns}
    for name in change.ended:
        by_node.pop(name, None)
    by_node |= {turn.node: turn for turn in change.given}
    return tuple(by_node.values())


@cache
def _hints() -> Mapping[str, Any]:
    return get_type_hints(Rollout)


@cache
def _reader(field: str) -> Callable[[Raw], Any]:
    return msgspec.json.Decoder(_hints()[field]).decode
