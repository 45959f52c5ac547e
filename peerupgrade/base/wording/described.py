"""Enums whose members have a meaning in words, for messages and for the reference in the guide."""

from __future__ import annotations

from enum import StrEnum
from typing import Self


class Described(StrEnum):
    """A string enum whose members each carry a description: `NAME = "value", "Meaning."`."""

    meaning: str

    def __new__(cls, value: str, meaning: str) -> Self:
        """Create an enum member that compares equal to its value and carries its meaning."""
        member = str.__new__(cls, value)
        member._value_ = value
        member.meaning = meaning
        return member
