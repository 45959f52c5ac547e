"""No decoder returns an invalid version, from any place that the stored types have for one."""

import dataclasses
import json
from collections.abc import Mapping
from enum import Enum
from types import NoneType, UnionType
from typing import Literal, Union, get_args, get_origin, get_type_hints

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from peerupgrade.adapters import wire
from peerupgrade.adapters.redis.store import _noted
from peerupgrade.adapters.wire import fields, packets, record_changes
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.model.hooks import HookState
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.schemes import LIST, SCHEMES, Scheme
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, DataError

BAD_TEXTS = ["2;x", "2 x", "$(x)", "`x`", "2'", "-rf", "..", "2/..", "~", "2\n", "2\0", "9" * 129]
BAD_KEYS = ["1x", "1 1", "1\n", "-1", "\N{ARABIC-INDIC DIGIT ONE}"]


def has_version(hint):
    parts = get_args(hint)
    if hint is not Version and (
        hasattr(hint, "__struct_fields__") or dataclasses.is_dataclass(hint)
    ):
        parts = get_type_hints(hint).values()
    return hint is Version or any(map(has_version, parts))


def example(hint, versions):
    """Build a value with another version in each place for one, and add those to `versions`."""
    origin, args = get_origin(hint), get_args(hint)
    if hint is Version:
        versions.append(Version(f"8888{len(versions):03}", f"7.7.{len(versions):03}"))
        value = versions[-1]
    elif origin in (Union, UnionType):
        (kind,) = set(args) - {NoneType}
        value = example(kind, versions)
    elif origin in (Mapping, dict):
        value = {example(args[0], versions): example(args[1], versions)}
    elif origin in (tuple, frozenset):
        value = origin(example(kind, versions) for kind in args if kind is not ...)
    elif origin is Literal or issubclass(hint, Enum):
        value = next(iter(args or hint))
    elif hint in (str, int, float, bool):
        value = hint(1)
    else:
        hints = get_type_hints(hint)
        needed = {one.name for one in msgspec.inspect.type_info(hint).fields if one.required}
        chosen = [name for name in hints if name in needed or has_version(hints[name])]
        value = hint(**{name: example(hints[name], versions) for name in chosen})
    return value


def damaged(stored, versions):
    """Yield copies of a stored form, in each of which one text or key of a version is invalid."""
    assert versions
    for version in versions:
        for good, bad_ones in ((version.text, BAD_TEXTS), (version.key, BAD_KEYS)):
            for bad in bad_ones:
                copy = replaced(stored, good, bad)
                assert copy != stored
                yield copy


def replaced(stored, good, bad):
    if isinstance(stored, dict):
        return {name: replaced(value, good, bad) for name, value in stored.items()}
    return bad if stored == good else stored.replace(f'"{good}"', json.dumps(bad))


def from_disk(stored):
    return wire.persisted_from_bytes(wire.persisted_to_bytes(PersistedState(), lambda _: stored))


def from_gossip(stored):
    return packets._record_from_bytes(msgspec.msgpack.encode(stored))


@pytest.mark.parametrize(
    ("kind", "read"),
    [
        (ClusterRecord, wire.record_from_fields),
        (ClusterRecord, from_gossip),
        (Member, wire.member_from_fields),
        (HookState, fields.hook_from_fields),
        (PersistedState, from_disk),
    ],
)
def test_every_stored_version_is_checked(kind, read):
    value = example(kind, versions := [])
    stored = fields._to_fields(value)
    assert read(stored) == value
    for copy in damaged(stored, versions):
        with pytest.raises(DataError, match=r"is not (the key of )?a version"):
            read(copy)


@pytest.mark.parametrize("name", [n for n, kind in fields._BROADCASTS.items() if has_version(kind)])
def test_every_version_in_a_broadcast_is_checked(name):
    value = example(fields._BROADCASTS[name], versions := [])
    stored = fields._to_fields(value) | {"kind": name}
    assert wire.broadcast_from_text(json.dumps(stored)) == value
    for copy in damaged(stored, versions):
        assert wire.broadcast_from_text(json.dumps(copy)) is None


@pytest.mark.parametrize("name", [n for n, k in get_type_hints(Snapshot).items() if has_version(k)])
def test_every_version_in_a_note_of_the_scripts_is_checked(name):
    kind = get_type_hints(Snapshot)[name]
    stored = {name: msgspec.json.encode(example(kind, versions := [])).decode()}
    assert _noted(stored, name, kind)
    for copy in damaged(stored, versions):
        with pytest.raises(DataError):
            _noted(copy, name, kind)


def test_every_version_in_the_change_of_a_rollout_is_checked():
    rollout = example(Rollout, versions := [])
    change = json.dumps({"others": msgspec.to_builtins(rollout)})
    others = json.loads(change)["others"]
    turns = {name: {"given": others.pop(name)} for name in ("turns", "preparing")}
    change = json.dumps({"others": others, **turns})
    assert record_changes._with_change(rollout, change) == rollout
    for copy in damaged(change, versions):
        with pytest.raises(msgspec.ValidationError):
            record_changes._with_change(rollout, copy)


@pytest.mark.parametrize("bad", [text for text in BAD_TEXTS if "\n" not in text])
def test_a_stored_list_of_versions_is_checked(bad):
    with pytest.raises(DataError, match="is not a version"):
        wire.record_from_fields({"generation": "g", "scheme": f"list\n1\n{bad}\n"})


@given(st.from_regex(r"[vV0-9][0-9]?[.+~:_!-]?[0-9a-z\u212a\u017f.+~:_!-]{0,6}", fullmatch=True))
def test_all_that_a_scheme_accepts_can_be_read_again(text):
    for name in SCHEMES:
        try:
            scheme = Scheme(name, (text,) if name == LIST else ())
            record = ClusterRecord("g", scheme=scheme.text, acting=scheme.parse(text))
        except ConfigError:
            continue
        assert wire.record_from_fields(wire.record_to_fields(record)).acting.text == text
