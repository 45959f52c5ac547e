"""Release 2.0 of the demo's service, which stores a note with the number of its words.

The code only uses the new format. Until 2.0 is active, peerupgrade converts each note that is
written to the old format, because release 1.0 may still have to read it. NOTES_UNGATED=1 disables
that, to show what happens.
"""

from __future__ import annotations

import os
from typing import Any

from peerupgrade.runtime.collections.collection import Collection

_UNGATED = os.environ.get("NOTES_UNGATED") == "1"


def register(notes: Collection) -> None:
    """Register the data formats of 1.0 and 2.0, and the conversions between them."""
    notes.format("1.0")
    notes.format("2.0", upgrade=_upgrade, downgrade=_downgrade)


def write(text: str) -> Any:
    """Return the value that release 2.0 stores for a note: its text and word count."""
    return {"text": text, "words": len(text.split())}


def read(note: Any) -> dict[str, Any]:
    """Convert a stored note to the body of an HTTP response."""
    return dict(note)


def _upgrade(note: Any) -> Any:
    # With NOTES_UNGATED, the old format may already hold a new value.
    return write(note) if isinstance(note, str) else note


def _downgrade(note: Any) -> Any:
    return note if _UNGATED else note["text"]
