"""Release 1.0 of the demo's service, which stores a note as plain text."""

from __future__ import annotations

from typing import Any

from peerupgrade.runtime.collections.collection import Collection


def register(notes: Collection) -> None:
    """Register the data format of release 1.0 with the collection of notes."""
    notes.format("1.0")


def write(text: str) -> Any:
    """Return the value that release 1.0 stores for a note: the text itself."""
    return text


def read(note: Any) -> dict[str, Any]:
    """Convert a stored note to the body of an HTTP response; fail for a newer format."""
    if not isinstance(note, str):
        raise ValueError(f"release 1.0 cannot read {note!r}")  # noqa: TRY004 - wrong data
    return {"text": note}
