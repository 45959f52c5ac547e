"""Which values of classes that are not written in Python may be shared instead of copied."""

import itertools
import weakref

import pydantic_core
import pytest

from peerupgrade.runtime.collections.parts import Nature, layout_of


@pytest.mark.parametrize(
    ("kind", "nature"),
    [
        (pydantic_core.Url, Nature.SHARED),
        (bytearray, Nature.HIDDEN),
        (itertools.count, Nature.RESOURCE),  # it changes, and has no hash of its own
        (weakref.ref, Nature.RESOURCE),  # it has one, but leads to another object
    ],
)
def test_only_an_immutable_value_is_shared(kind, nature):
    assert layout_of(kind).nature is nature
