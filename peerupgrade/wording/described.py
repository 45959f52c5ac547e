"""Enums whose members have a meaning in words, for messages and for the reference in the guide."""

from __future__ import annotations

from enum import StrEnum
from typing import Self


class Described(StrEnum):
    """Texts, each with its meaning as one sentence: `NAME = "value", "Meaning."`."""

    meaning: str

    def __new__(cls, value: str, meaning: str) -> Self:
        """Create a member. It compares equal to its value."""
        member = str.__new__(cls, value)
        member._value_ = value
        member.meaning = meaning
        return member
