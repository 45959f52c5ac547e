"""Versions that every part of the system can compare, including scripts in the store.

Theory of operation: a version is parsed once, where it enters the system, by the cluster's scheme
(see `schemes`). Afterwards it is a value with two parts: the original text, which is used in
commands, paths and messages, and a ``key``, a string of digits. Keys sort like the versions
themselves:

    a is older than b  <=>  a.key < b.key

So a script in the store can compare versions without knowing the scheme. Keys consist of digits
only, because the store sorts strings by its locale, and digits sort alike in every locale.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

VERSION_CHARACTERS = r"[0-9A-Za-z.+~:_!-]+"  # allowed in all schemes
_BUILD = re.compile(r"(?:\+|-g(?=[0-9a-f]{4}))(.*)")  # 2.0+g1a2b, 2.0-4-g1a2b


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """One version; equal to other spellings and other builds of the same version."""

    key: str
    text: str

    # Written by hand, because the generated methods build two tuples for each comparison.
    def __eq__(self, other: object) -> bool:
        return self.key == other.key if isinstance(other, Version) else NotImplemented

    def __hash__(self) -> int:
        return hash(self.key)

    def __lt__(self, other: Version) -> bool:
        return self.key < other.key

    def __le__(self, other: Version) -> bool:
        return self.key <= other.key

    def __gt__(self, other: Version) -> bool:
        return self.key > other.key

    def __ge__(self, other: Version) -> bool:
        return self.key >= other.key

    def __str__(self) -> str:
        return self.text

    @property
    def build(self) -> str:
        """The build that the text names; "" if it names none."""
        found = _BUILD.search(self.text)
        return found[1].lower() if found else ""

    def is_same_build(self, other: Version) -> bool:
        """True if both are the same version and the same build."""
        return self.key == other.key and (self.text == other.text or self.build == other.build)

    def satisfies(self, wanted: Version) -> bool:
        """True if a node with this version needs no upgrade: it is newer, or the wanted build."""
        return self.key > wanted.key or (
            self.key == wanted.key
            and (self.text == wanted.text or wanted.build in ("", self.build))
        )


class Behaviour(NamedTuple):
    """What a node may write and send.

    Attributes:
        version: that it operates at.
        provisional: the next version, during its probation. What leaves nothing behind may follow
            this one.
    """

    version: Version
    provisional: Version | None = None


def same_text(version: Version, other: Version) -> bool:
    """True if two versions are also spelled alike."""
    return version.text == other.text
