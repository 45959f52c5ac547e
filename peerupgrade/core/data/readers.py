"""Compares the formats that releases announce with those of the stored documents (R88).

Theory of operation: programs delete old formats from their code once their own data is converted.
An installation that has skipped a release may still have documents in such a format. If the acting
version rose then, no release that can read them would be admitted again.

So the master never raises the version in that case, which is the guarantee. A node with such a
release is also refused while it would replace one that can read the documents. That only stops the
deploy early, so it need not be atomic, and the node checks it before it asks for admission. The
store could not, because it does not have the counters of partitions.

Only documents that exist count, and only collections that a release declares. A program need not
know the collections of other programs.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from peerupgrade.core.data.progress import format_version, target_format
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import (
    REFUSAL_MS,
    FormedSnapshot,
    Snapshot,
    is_formed,
    once_for_each,
)
from peerupgrade.core.model.stored import FormatsByCollection, Stored
from peerupgrade.core.model.versions import Version


def stored_documents(snapshot: Snapshot) -> Iterator[Stored]:
    """Yield the documents of each collection and format, summed over all partitions."""
    scheme = snapshot.record.scheme if snapshot.record is not None else ""
    for name, view in sorted(snapshot.whole_collections.items()):
        for format_, count in sorted(view.counts.items()):
            yield Stored(name, format_, format_version(scheme, format_), count)


def declared_formats(members: Iterable[Member], collection: str) -> set[Version]:
    """Return every format of a collection that one of the members has."""
    return {one for member in members for one in member.collections.get(collection, ())}


def serving_readers(snapshot: Snapshot, stored: Stored) -> list[Member]:
    """Return the serving members that can read these documents."""
    return [
        member
        for member in snapshot.members.values()
        if member.membership is MembershipState.SERVING and stored.is_read_with(member.collections)
    ]


def may_lack_format(record: ClusterRecord, formats: FormatsByCollection) -> bool:
    """True unless a program has the formats of both the data version and the acting version.

    The counters need not be read for such a program, because those are the formats in use.
    """
    return any(known and not {record.data, record.acting} <= {*known} for known in formats.values())


def unreadable_with(
    snapshot: Snapshot, release: Version, formats: FormatsByCollection
) -> list[Stored]:
    """Return the documents that an upgrade to `release`, which has `formats`, would lock away."""
    if not is_formed(snapshot) or release <= snapshot.record.acting:
        return []
    # Another program of the same release may do the conversion, while this one waits for it.
    upgraded = [member for member in snapshot.members.values() if member.installed >= release]
    # A program that begins to use a collection with this release has deleted nothing. The program
    # that converts may only be later in the deploy, so the raise decides.
    is_deploying = len(upgraded) < len(snapshot.members)
    judged = {  # mutant: R88 newcomer
        name
        for name, known in formats.items()
        if known and not (is_deploying and min(known) == release)
    }
    return [
        stored
        for stored in stored_documents(snapshot)
        if stored.collection in judged
        and not stored.is_read_with(formats)
        and stored.version not in declared_formats(upgraded, stored.collection)
    ]


def reason_to_refuse(
    snapshot: Snapshot, name: str, release: Version, formats: FormatsByCollection
) -> Stored | None:
    """Return documents that another serving member reads, and the joining node `name` cannot.

    Without such a member, a refusal would only keep the rest of the program from serving.
    """
    for stored in unreadable_with(snapshot, release, formats):
        # mutant: R88 alone
        if any(reader.id != name for reader in serving_readers(snapshot, stored)):
            return stored
    return None


@once_for_each
def unreadable_by_release(snapshot: Snapshot, release: Version) -> list[Stored]:
    """Predict `unreadable_with` from the nodes that have the release, or were just refused."""
    announced = [one.collections for one in snapshot.members.values() if one.installed == release]
    refused, record = snapshot.refused_release, snapshot.record
    # The note expires, because a corrected build may have the same version.
    is_recent = refused is not None and snapshot.now_ms < refused.at_ms + REFUSAL_MS
    if (
        refused
        and record
        and is_recent
        and format_version(record.scheme, refused.installed) == release
    ):
        announced.append(refused.collections)
    distinct = {tuple(formats.items()): formats for formats in announced}.values()
    found = (one for formats in distinct for one in unreadable_with(snapshot, release, formats))
    return list(dict.fromkeys(found))


def unconvertible_at(snapshot: Snapshot, version: Version) -> Iterator[Stored]:
    """Yield the documents that no member could convert if the cluster acted at `version`."""
    members = snapshot.members.values()
    for stored in stored_documents(snapshot):
        declared = declared_formats(members, stored.collection)
        target = max((format_ for format_ in declared if format_ <= version), default=None)
        if not declared or (target is None and stored.is_newer_than(version)):
            continue  # no member uses the collection at that version
        readers = (member for member in members if stored.is_read_with(member.collections))
        if target not in declared_formats(readers, stored.collection):
            yield stored


def orphaned_documents(snapshot: Snapshot, collection: str) -> list[Stored]:
    """Return the documents of a collection that no member can read, whether it serves or not."""
    declared = declared_formats(snapshot.members.values(), collection)
    own = (stored for stored in stored_documents(snapshot) if stored.collection == collection)
    return [stored for stored in own if stored.version not in declared]


def best_readers(snapshot: Snapshot, collection: str, version: Version) -> list[Member]:
    """Return the members that write a collection for `version`, and lack the fewest of its formats.

    These are the ones to try its conversion to that version.
    """
    stored = [one for one in stored_documents(snapshot) if one.collection == collection]
    lacking = {
        member.id: sum(not one.is_read_with(member.collections) for one in stored)
        for member in snapshot.members.values()
        if member.installed >= version
        and target_format(member.collections.get(collection, ()), version)
    }
    fewest = min(lacking.values(), default=0)
    return [snapshot.members[name] for name in sorted(lacking) if lacking[name] == fewest]


def restorable_formats(snapshot: FormedSnapshot, collection: str) -> tuple[str, ...]:
    """Return the formats in which skipped documents may come back: those that a member reads.

    A format above the acting version also needs a conversion back, which takes care of such a
    document. Without one, the older release would be admitted to data that it cannot read.
    """
    record = snapshot.record
    readable = {
        format_
        for format_ in declared_formats(snapshot.members.values(), collection)
        if format_ <= record.acting or record.back_conversion is not None
    }
    # The store compares texts, and an earlier release may have spelled a version differently.
    former = snapshot.whole_collections.get(collection, CollectionView()).former
    spellings = {text for text in former if format_version(record.scheme, text) in readable}
    return tuple(sorted(spellings | {format_.text for format_ in readable}))
