"""Versions that every part of the system can compare, including scripts in the store.

Theory of operation: a version is parsed once, where it enters the system, by the cluster's scheme
(see `schemes`). Afterwards it is a value with two parts: the original text, which is used in
commands, paths and messages, and a ``key``, a string of digits. Keys sort like the versions
themselves:

    a is older than b  <=>  a.key < b.key

So a script in the store can compare versions without knowing the scheme. Keys consist of digits
only, because the store sorts strings by its locale, and digits sort alike in every locale.

Versions come back from the store, the disk and gossip, and end up in commands and paths. So the
class itself checks both parts, which also covers every decoder. A text is one word that means
nothing to a shell, and is neither an option nor a path.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

VERSION_CHARACTERS = r"[0-9A-Za-z.+~:_!-]+"  # allowed in all schemes
VERSION_CHARS_MAX = 128
# Some schemes ignore case, and thereby accept a few more letters, such as the Kelvin sign.
_TEXT = re.compile(rf"(?=[0-9a-z]){VERSION_CHARACTERS}", re.IGNORECASE)
_BUILD = re.compile(r"(?:\+|-g(?=[0-9a-f]{4}))(.*)")  # 2.0+g1a2b, 2.0-4-g1a2b


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """A parsed version, which is equal to other spellings and builds of the same version."""

    key: str
    text: str

    def __post_init__(self) -> None:
        """Raise `ValueError` if no scheme could have produced the text or the key."""
        if not is_version_text(self.text):
            raise ValueError(f"{self.text!r:.200} is not a version")
        if not (self.key.isascii() and self.key.isdigit()):
            raise ValueError(f"{self.key!r:.200} is not the key of a version")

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
        """The name of the build, such as "g1a2b" in 2.0+g1a2b; "" if the version has none."""
        return build_of(self.text)

    def is_same_build(self, other: Version) -> bool:
        """True if both are the same version and the same build."""
        return self.key == other.key and (self.text == other.text or self.build == other.build)

    def satisfies(self, wanted: Version) -> bool:
        """True if a node with this version needs no upgrade to reach `wanted`.

        This version must be newer or equal. If it is equal and `wanted` names a build, it must be
        that build.
        """
        return self.key > wanted.key or (
            self.key == wanted.key
            and (self.text == wanted.text or wanted.build in ("", self.build))
        )


class Behaviour(NamedTuple):
    """The version that a node's program behaves as, and the one on probation, if any.

    The program may use those features of the `provisional` version that store nothing, so that they
    can still be taken back.
    """

    version: Version
    provisional: Version | None = None


def is_version_text(text: str) -> bool:
    """True if a text has the form that versions have in every scheme."""
    return len(text) <= VERSION_CHARS_MAX and _TEXT.fullmatch(text) is not None


def build_of(text: str) -> str:
    """Return the build that the text of a version names, which no scheme affects; or ""."""
    matched = _BUILD.search(text)
    return matched[1].lower() if matched else ""


def same_text(version: Version, other: Version) -> bool:
    """True if two versions are spelled exactly alike, unlike 1.0 and 1.0.0."""
    return version.text == other.text
