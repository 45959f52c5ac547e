"""Tells a renamed function from that of another program, if both have the same version.

A job or a hook is known by the name of its function. A deploy without a new version can change that
name, and the work must not be done under both. So a member announces the module that defines the
function, with a digest of its file. Two roles of one build have the same digest, and two programs
have different modules. The same module with another digest is another build of that code.

A function that was registered with `name=` keeps its name anyway, so it has no source.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct


class Source(Struct, frozen=True, order=True):
    """Where the job or hook with this name is defined."""

    name: str
    module: str
    digest: str


def renamed_pairs(one: Iterable[Source], other: Iterable[Source]) -> list[tuple[Source, Source]]:
    """Pair the functions that only `one` has with those that may have replaced them in `other`."""
    own, others = ({source.name: source for source in side} for side in (one, other))
    return [
        (own[name], others[other_name])
        for name in sorted(own.keys() - others.keys())
        for other_name in sorted(others.keys() - own.keys())
        if own[name].module == others[other_name].module
        and own[name].digest != others[other_name].digest
    ]
