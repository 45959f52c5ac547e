"""Counts and names the fields that a conversion back has lost.

Theory of operation: a preview cannot know what is written after it. So the node that converts a
document back also upgrades the result, and compares that with the original. The store counts the
differing fields in the very step that replaces the document. A conversion that was repeated, or
that a write has overtaken, is therefore never counted. Values are not kept.

A node with an older peerupgrade converts without comparing. Its documents are reported as
uncounted, so that an empty list of fields is never mistaken for a conversion without loss.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.model.snapshot import Snapshot

# The keys of a dictionary may be data, such as the names of users, so the number of names needs a
# limit. `convert.lua` has the same limits.
_NAMES_MAX, _GROUPS_MAX = 50, 200
_OTHERS = "(other fields)"


class LostFields(Struct, frozen=True):
    """What the latest downgrade has lost of one collection.

    Attributes:
        fields: For each field that was lost or changed, the number of documents.
        uncounted: The number of documents that were converted without a comparison.
    """

    fields: Mapping[str, int]
    uncounted: int


def listed_name(name: str, listed: Collection[str]) -> str:
    """Return the name under which a field joins a list of limited length.

    Once the list is long, nested fields are grouped by their outermost one, as in `votes.*`. So the
    many keys of one dictionary cannot crowd out a rare field beside it.
    """
    if name in listed or len(listed) < _NAMES_MAX:
        return name
    group = re.sub(r"[.\[].*", ".*", name, count=1, flags=re.DOTALL)
    return group if group in listed or len(listed) < _GROUPS_MAX else _OTHERS


def add_names(listed: set[str], names: Iterable[str]) -> None:
    """Add the names of fields to a list of limited length."""
    for name in names:
        listed.add(listed_name(name, listed))


def lost_fields(snapshot: Snapshot, collection: str) -> LostFields:
    """Add up what the latest downgrade has lost in all partitions of a collection."""
    record, fields, uncounted = snapshot.record, Counter[str](), 0
    if record is None:
        return LostFields(fields, uncounted)
    for part in snapshot.parts[collection].values():
        is_current = part.losses.downgrade == record.downgrades
        if is_current:
            fields.update(part.losses.fields)
        # A raise ends the conversion back, and starts the count of converted documents over.
        if record.back_conversion is not None and part.raised_revision == record.raised_revision:
            uncounted += max(0, part.converted - (part.losses.compared if is_current else 0))
    return LostFields(dict(sorted(fields.items())), uncounted)


def loss_text(fields: Mapping[str, int], uncounted: int) -> str:
    """Describe the losses of one collection; "" if it has none."""
    phrases = []
    if fields:
        named = (f"{name} in {counted(count, 'record')}" for name, count in fields.items())
        phrases.append(f"lost or changed {', '.join(named)}")
    if uncounted:
        records = counted(uncounted, "record")
        phrases.append(f"an older peerupgrade converted {records} without counting what was lost")
    return ", and ".join(phrases)


def losses_for_history(snapshot: Snapshot) -> list[str]:
    """Describe the losses of each collection that has any."""
    found = {name: lost_fields(snapshot, name) for name in sorted(snapshot.parts)}
    texts = {name: loss_text(lost.fields, lost.uncounted) for name, lost in found.items()}
    return [f"{name}: {text}" for name, text in texts.items() if text]
