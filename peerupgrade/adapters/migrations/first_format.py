"""Converts what peerupgrade 0.1.0 has stored to today's format.

A store in that first format is recognised by the lack of a version scheme in the cluster's state.
Nodes that still run that release would damage converted data, so the cluster gets a new generation
(the id that distinguishes clusters of the same name). The scripts of all releases refuse nodes of
another generation.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeAlias

from msgspec.structs import replace

from peerupgrade.adapters.wire import (
    member_from_fields,
    member_to_fields,
    record_from_fields,
    record_to_fields,
)
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version

Fields: TypeAlias = Mapping[str, Any]

STATE_FILE = "memory"  # of a node
_OWN_STORE, _KEPT_STORE = "store", "own-store"

_OWN = {"_doubted_at_ms": "_unverified_since_ms", "_suspect": "_unverified_identity"}
_RECORD = {"before": "prepared", "doubt": "verification"}
_MEMBER = {
    "attached": "verification",
    "seen": "acknowledged_revision",
    "standing": "membership",
    "work": "turn_progress",
}
_STATE = {"earlier": "earlier_tokens", "work": "turn_progress"}
_SLOT = {"away": "was_away"}
_STEP = {"began_at_ms": "started_at_ms"}
# In values that are JSON.
_IN_JSON = {
    "barred": "formats_enforced",
    "given_up": "abandoned",
    "returning": "rolling_back",
    "turns_took_ms": "turns_duration_ms",
}
_TURN_STATES = {"runs": "running", "waits": "waiting"}


def convert_store(record: Fields, members: Fields, steps: Fields) -> Sequence[dict[str, str]]:
    """Convert the record, members and hooks that 0.1.0 has stored, or raise `DataError`."""
    own = {_OWN.get(name, name): text for name, text in record.items() if name.startswith("_")}
    slots = {name: text for name, text in own.items() if name.startswith("_slot:")}
    own |= {name: json.dumps(_renamed(json.loads(text), _SLOT)) for name, text in slots.items()}
    known = {
        node_id: member_from_fields(_member(json.loads(text))) for node_id, text in members.items()
    }
    new = _with_announced_hooks(record_from_fields(_record(record)), known.values())
    return (
        record_to_fields(new) | own,
        {node_id: json.dumps(member_to_fields(member)) for node_id, member in known.items()},
        dict(_step(json.loads(text)) for text in steps.values()),
    )


def _with_announced_hooks(record: ClusterRecord, members: Iterable[Member]) -> ClusterRecord:
    """Add the due hooks, which 0.1.0 did not store, from what the members have registered."""
    if record.data is None or record.floor is None:
        return record
    announced = {
        (phase, version)
        for member in members
        for phase, versions in member.steps.items()
        for version in versions
        if record.data < version <= record.floor
    }
    return replace(record, announced_steps=tuple(sorted(announced)))


def convert_state(fields: Fields) -> dict[str, Any]:
    """Convert the state that a node of 0.1.0 has saved on its disk to today's fields."""
    converted = _with_progress(_renamed(fields, _STATE))
    return converted | ({"record": _record(converted["record"])} if converted.get("record") else {})


def own_store(directory: Path) -> Path | None:
    """Return the data directory of the private server that a node of 0.1.0 had, or None.

    In peerupgrade 0.1.0, every node without a configured store ran a Redis server of its own. Such
    a node keeps using that server. The server's directory is renamed at the first start, to mark it
    as still in use. `directory` is the node's state directory.
    """
    old, kept = directory / _OWN_STORE, directory / _KEPT_STORE
    is_first_start = (directory / STATE_FILE).exists() and not (directory / "state").exists()
    if is_first_start and old.exists() and not kept.exists():
        old.rename(kept)
    return kept if kept.exists() else None


def _record(fields: Fields) -> dict[str, str]:
    converted = _without_keys(_renamed(fields, _RECORD))
    converted["generation"] += "-2"
    for name in ("rollout", "rollout_end", "downgrade"):
        converted[name] = _in_json(converted.get(name), _rollout)
    return converted


def _member(fields: Fields) -> dict[str, str]:
    converted = _with_progress(_without_keys(_renamed(fields, _MEMBER)))
    converted["collections"] = _in_json(converted.get("collections"), _collections)
    converted["steps"] = _in_json(converted.get("steps"), _phases)
    return converted


def _step(fields: Fields) -> tuple[str, str]:
    version_key = parse_version(fields["version"]).key
    converted = _renamed(fields, _STEP) | {"version_key": version_key}
    return f"{converted['phase']} {version_key} {converted['name']}", json.dumps(converted)


def _renamed(fields: Fields, names: Mapping[str, str]) -> dict[str, Any]:
    return {names.get(name, name): value for name, value in fields.items()}


def _without_keys(fields: Fields) -> dict[str, Any]:
    """Return the stored fields without the versions' sort keys, which are computed again."""
    return {name: value for name, value in fields.items() if not name.endswith("_key")}


def _with_progress(fields: dict[str, Any]) -> dict[str, Any]:
    return fields | {"turn_progress": _in_json(fields.get("turn_progress"), _progress)}


# --- values that are JSON -------------------------------------------------------------------------


def _in_json(text: str | None, convert: Callable[[Any], Any]) -> str:
    return json.dumps(convert(json.loads(text))) if text else ""


def _version(text: Any) -> dict[str, str]:
    return {"key": parse_version(text).key, "text": text}


def _rollout(fields: Fields) -> dict[str, Any]:
    """Convert the JSON that 0.1.0 has stored for a rollout, a downgrade or a turn."""
    converted = _renamed(fields, _IN_JSON)
    converted["version"] = _version(fields["version"])
    if "turns" in converted:
        # A turn with another version than that of its rollout takes a node back.
        converted["turns"] = [
            _rollout(turn) | {"restores": turn["version"] != fields["version"]}
            for turn in converted["turns"]
        ]
    return converted


def _progress(fields: Fields) -> dict[str, Any]:
    versions = {name: _version(fields[name]) for name in ("version", "before")}
    return {**fields, **versions, "state": _TURN_STATES.get(fields["state"], fields["state"])}


def _collections(formats: Mapping[str, list[str]]) -> dict[str, Any]:
    return {name: list(map(_version, known)) for name, known in formats.items()}


def _phases(steps: list[str]) -> dict[str, Any]:
    """Group hooks such as "before 2.0" into a list of versions for each phase."""
    by_phase = dict[str, Any]()
    for hook in steps:
        phase, version = hook.split()
        by_phase.setdefault(phase, []).append(_version(version))
    return by_phase
