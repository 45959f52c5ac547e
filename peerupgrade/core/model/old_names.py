"""Base classes that keep the attributes that older releases offered on core types.

They belong to `compat` by their subject, but the core may not import that package.
"""

from __future__ import annotations

import dataclasses
from functools import cache
from operator import attrgetter
from typing import Any

import msgspec
from msgspec import NODEFAULT, Struct


class _DataclassFields:
    """A descriptor that presents the fields of a struct as dataclass fields, built on first use."""

    def __get__(self, instance: object, kind: type[Struct]) -> Any:
        return _dataclass_fields(kind)


@cache
def _dataclass_fields(kind: type[Struct]) -> dict[str, dataclasses.Field[Any]]:
    fields: list[Any] = [
        (field.name, field.type) + (() if field.default is NODEFAULT else (field.default,))
        for field in msgspec.structs.fields(kind)
    ]
    twin = dataclasses.make_dataclass(kind.__name__, fields)
    return {field.name: field for field in dataclasses.fields(twin)}


class FormerDataclass(Struct, frozen=True):
    """A struct that was released as a dataclass; `dataclasses.replace` and `asdict` still work."""

    __dataclass_fields__ = _DataclassFields()


class OldNodeStatus(FormerDataclass, frozen=True):
    """A base class that keeps the former names of some attributes of a node's status working."""

    master_silent_s = property(attrgetter("since_heartbeat_s"))
    store_silent_s = property(attrgetter("store_unreachable_s"))


class OldClusterRecord(Struct, frozen=True):
    """A base class that keeps the former names of some attributes of the cluster record working."""

    raising = property(attrgetter("is_raising"))
    settled = property(attrgetter("is_settled"))
    before = property(attrgetter("prepared"))
