"""The blockers for documents that the members cannot read or convert (R88)."""

from __future__ import annotations

from collections import Counter

from peerupgrade.core.data.progress import CollectionProgress, format_version
from peerupgrade.core.data.readers import (
    declared_formats,
    may_lack_format,
    serving_readers,
    stored_documents,
    unconvertible_at,
    unreadable_by_release,
)
from peerupgrade.core.model import groups
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, once_for_each
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons import data_reasons as data
from peerupgrade.core.reasons.codes import Blocker


def raise_depends_on_counters(snapshot: Snapshot) -> bool:
    """True if the master must read the counters of documents again before it raises the version.

    Writes are not broadcast, so the last old node may have filled a collection unnoticed.
    """
    record, members = snapshot.record, snapshot.members.values()
    declared = (member.collections for member in members if member.collections)
    return record is not None and any(may_lack_format(record, formats) for formats in declared)


def needs_all_counters(snapshot: FormedSnapshot) -> bool:
    """True if members declare a collection whose formats are all above the acting version.

    Such a collection is either new, or the release has dropped its old formats and cannot read its
    documents. Only the counters of all partitions can tell which.
    """
    members = snapshot.members.values()
    names = {name for member in members for name, formats in member.collections.items() if formats}
    return any(min(declared_formats(members, name)) > snapshot.record.acting for name in names)


@once_for_each
def lockout_blockers(snapshot: FormedSnapshot, target: Version) -> list[Blocker]:
    """Return a blocker for the documents that no member could convert after a raise to `target`."""
    since_ms = _upgrade_began_ms(snapshot)
    return [
        data.format_missing(target, one, since_ms) for one in unconvertible_at(snapshot, target)
    ]


def later_release_blockers(snapshot: FormedSnapshot, target: Version | None) -> list[Blocker]:
    """Return the blockers of the releases above `target`, the next version, that lack a format.

    A release that says so with its `lowest_supported` has a blocker for that already.
    """
    record = snapshot.record
    newest_in_use = max(filter(None, (target, record.acting)))
    return [
        data.format_missing(release, stored, _upgrade_began_ms(snapshot))
        for release, names in groups.by_installed(snapshot)
        if snapshot.collections and release > newest_in_use
        if any(snapshot.members[name].lowest <= record.data for name in names)
        for stored in unreadable_by_release(snapshot, release)
    ]


def _upgrade_began_ms(snapshot: FormedSnapshot) -> int:
    upgrade = snapshot.record.upgrade
    return upgrade.started_at_ms if upgrade is not None else 0


def converter_blockers(snapshot: FormedSnapshot, collection: CollectionProgress) -> list[Blocker]:
    """Return a blocker for the documents of a collection that no serving member can convert."""
    name, record = collection.collection, snapshot.record
    target = format_version(record.scheme, collection.target)
    parked = Counter(failure.format for failure in collection.view.parked.values())
    return [
        data.no_converter(stored, collection.target, record)
        for stored in stored_documents(snapshot)
        if stored.collection == name
        and stored.format != collection.target
        and stored.count > parked[stored.format]
        and target not in declared_formats(serving_readers(snapshot, stored), name)
    ]


def codec_blockers(snapshot: FormedSnapshot, collection: CollectionProgress) -> list[Blocker]:
    """Return the blockers of a collection for which no member has a format of the acting version.

    After a downgrade there may be none, because a collection that the older release does not know
    is not converted (R89).
    """
    name, record, back = collection.collection, snapshot.record, snapshot.record.back_conversion
    own = [stored for stored in stored_documents(snapshot) if stored.collection == name]
    newer = [stored for stored in own if stored.is_newer_than(record.acting)]
    if back is not None and not back.is_over:
        # The older release never reads a kept collection, so it need not wait for its documents.
        owed = [] if name in back.kept else newer  # mutant: R89 kept
        return [data.no_converter(stored, "", record) for stored in owed]
    # A downgrade has left all these documents alone. They must not block the upgrade to a fix.
    if record.downgrades and newer == own:  # mutant: R89 hotfix
        return []
    is_in_use = bool(declared_formats(snapshot.members.values(), name))
    return [data.no_codec(collection, record, is_in_use=is_in_use)]
