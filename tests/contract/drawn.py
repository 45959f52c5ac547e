"""Draws stored values from their types, so that a new field is tested without being named.

Numbers and texts come from a few values, because rules compare them with each other and with zero.
"""

import dataclasses
import enum
import functools
import types
from collections.abc import Mapping
from typing import Union, get_args, get_origin, get_type_hints

from hypothesis import strategies as st

from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.versions import Version
from tests.contract.stage import V1, V1_0, V2, V3, V11
from tests.support.values import field_names

_PLAIN = {
    Version: st.sampled_from([V1, V1_0, V11, V2, V3]),
    bool: st.sampled_from([False, False, True]),
    int: st.sampled_from([0, 0, 1, 2]),
    float: st.sampled_from([0.0, 1.5]),
    str: st.sampled_from(["", "", "a", 'ü "b"']),
    types.NoneType: st.none(),
}
# A strategy checks its options, so each is drawn from what it accepts.
_OPTIONS = ({}, {"canary": 1}, {"bake_ms": 5}, {"probation_ms": 5}, {"soak_ms": 5, "budget": 2})
_PLAIN[Strategy] = st.builds(
    lambda first, second: Strategy(**first | second),
    st.sampled_from(_OPTIONS),
    st.sampled_from(_OPTIONS),
)


@functools.cache
def values_of(kind):
    """Return a strategy for the values of a type."""
    origin, parts = get_origin(kind), get_args(kind)
    if kind in _PLAIN:
        return _PLAIN[kind]
    if origin in (Union, types.UnionType):
        return st.one_of([values_of(part) for part in reversed(parts)])
    if origin is tuple and parts[-1] is ...:
        return st.just(()) | st.lists(values_of(parts[0]), max_size=2).map(tuple)
    if origin is tuple:
        return st.tuples(*map(values_of, parts))
    if origin is Mapping:
        return st.dictionaries(*map(values_of, parts), max_size=1)
    if issubclass(kind, enum.Enum):
        return st.sampled_from(kind)
    assert hasattr(kind, "__struct_fields__") or dataclasses.is_dataclass(kind), kind
    return st.builds(kind, **fields_of(kind))


def fields_of(kind):
    """Return a strategy for each field of a type."""
    hints = get_type_hints(kind)
    return {name: values_of(hints[name]) for name in field_names(kind)}
