"""Converting shared data back after a downgrade, so that an older release can return (R89).

Theory of operation: nodes write the formats of the acting version, and a conversion brings all
documents to those formats. Neither has a direction. So a rollback of the data is an ordinary
downgrade, followed by an ordinary conversion:

    downgraded      acting := target; gates close, and writes in newer formats are outdated (R8)
    settled         every member has switched, and the nodes begin to convert
    audited         a scan has found no newer document, and the replicas have all others (R18)
    converted back  the older release may serve

After any downgrade, `downgraded_from` keeps the older release on standby until all members have
switched, and no rollback installs that release meanwhile. When documents are converted back, the
field stays set until the last commit.

An operator aborts the conversion by letting the acting version rise again. The same documents are
then converted forward. The version must rise at least to where it was before the downgrade, or the
cluster would admit a release in between, which cannot read the remaining documents.

The record keeps the finished conversion. If a restored backup or a crash of a server brings newer
documents back, the operator's consent still holds, and the conversion continues.

The feature is not tied to a protocol level. The release that is to return may contain an older
peerupgrade, and a higher level would refuse it. Instead, all members must announce that they can
take part.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.data.readers import declared_formats, serving_readers, stored_documents
from peerupgrade.core.model import advised
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.record import BackConversion, ClusterRecord
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.stored import Stored
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import install, start
from peerupgrade.core.raising.obstacles import Obstacle, fix_instead
from peerupgrade.core.raising.outdated_peers import outdated_peers
from peerupgrade.core.reasons.member_reasons import upgrade_peerupgrade


def newer_documents(snapshot: Snapshot, target: Version) -> list[Stored]:
    """Return the documents that the release `target` cannot read."""
    return [one for one in stored_documents(snapshot) if not one.version or one.version > target]


def kept_collections(snapshot: FormedSnapshot, target: Version) -> tuple[str, ...]:
    """Name the collections that stay unconverted, because the release `target` does not know them.

    A collection counts as unknown to `target` if there is no trace of a format that is old enough.
    """
    record, members, views = snapshot.record, snapshot.members.values(), snapshot.whole_collections
    kept = []
    for name in sorted({*views, *(name for member in members for name in member.collections)}):
        seen = (*views[name].counts, *views[name].former) if name in views else ()
        declared = declared_formats(members, name)
        # The declared formats are not enough, because a cleanup of the code may have removed an old
        # one. The store still remembers the formats from which it has converted documents.
        # mutant: R89 former
        formats = [*declared, *(format_version(record.scheme, text) for text in seen)]
        # If no member declares the collection, its program may only be stopped. It is then kept
        # only if all its formats are above the acting version, which shows that an earlier
        # downgrade has kept it.
        newest_known = target if declared else record.acting
        if all(format_ is not None and format_ > newest_known for format_ in formats):
            kept.append(name)
    return tuple(kept)


def is_left_over(record: ClusterRecord, stored: Stored) -> bool:
    """True if an earlier downgrade left these documents alone, as no older release uses them."""
    back, acting = record.back_conversion, record.acting
    return bool(back and acting and stored.collection in back.kept and stored.is_newer_than(acting))


def documents_to_convert(snapshot: FormedSnapshot, target: Version) -> list[Stored]:
    """Return the documents that must be converted back before the release `target` may serve."""
    kept = kept_collections(snapshot, target)
    return [one for one in newer_documents(snapshot, target) if one.collection not in kept]


def conversion_obstacles(snapshot: FormedSnapshot, target: Version) -> Iterator[Obstacle]:
    """Yield everything that keeps the members from converting the documents back to `target`."""
    # Such a member may be unable to convert, or to end the conversion as master (R89).
    if names := [member.id for member in outdated_peers(snapshot)]:  # mutant: R89 outdated
        evidence = f"peerupgrade on {names_in_prose(names)} is too old to convert records back"
        yield Obstacle(Rule.OLDER_RELEASE, evidence, (upgrade_peerupgrade(*names),))
        return
    for stored in documents_to_convert(snapshot, target):
        if obstacle := _obstacle_for(snapshot, stored, target):
            yield obstacle


def _obstacle_for(snapshot: FormedSnapshot, stored: Stored, target: Version) -> Obstacle | None:
    name, acting = stored.collection, snapshot.record.acting
    readers = serving_readers(snapshot, stored)
    if not readers:
        words = f"start a program that registers {name!r}, in version {acting} or newer"
        evidence = f"no serving member can convert {stored} back"
        return Obstacle(Rule.NO_CODECS, evidence, (start(words=words),))
    converters = [member for member in readers if min(member.collections[name]) <= target]
    # Any of these members may end up converting a document, and all of them must write the older
    # format. So each needs a downgrade function for every format above `target`.
    irreversible = [
        format_
        for member in converters
        for format_ in member.collections[name]
        if target < format_ <= acting and format_ not in (member.reversible or {}).get(name, ())
    ]
    # A conversion that cannot finish would keep the older release from ever serving (R89).
    if converters and not irreversible:  # mutant: R89 downgrade
        return None
    lacking = f"the format of {target}"
    if irreversible:
        lacking = f"a downgrade for format {max(irreversible)}"
    add = install(
        advised.A_WORKING_RELEASE, words=f"deploy one that has {lacking}, and go back from there"
    )
    evidence = f"{stored} cannot be converted back, because the program lacks {lacking}"
    return Obstacle(Rule.NEWER_DOCUMENTS, evidence, (fix_instead(acting), add))


def begin_back_conversion(snapshot: FormedSnapshot, target: Version) -> BackConversion:
    """Return the conversion that begins when the acting version is lowered to `target`."""
    return BackConversion(snapshot.record.acting, kept_collections(snapshot, target))


def end_back_conversion(record: ClusterRecord) -> ClusterRecord:
    """Return the record that admits the older release, because it can read all its documents."""
    assert record.back_conversion is not None
    over = replace(record.back_conversion, is_over=True)
    return replace(record, back_conversion=over, downgraded_from=None)


def resumed_back_conversion(snapshot: Snapshot) -> ClusterRecord | None:
    """Return the record with its conversion resumed, if newer documents have returned; or None.

    The older release is not put on standby again. It may be the only one that is left, and most of
    its data may be intact.
    """
    back = snapshot.record.back_conversion if snapshot.record is not None else None
    if back is None or not back.is_over or not is_formed(snapshot):
        return None
    record = snapshot.record
    newer = (one for one in stored_documents(snapshot) if one.is_newer_than(record.acting))
    if all(stored.collection in back.kept for stored in newer):
        return None
    return replace(record, back_conversion=replace(back, is_over=False))


def back_conversion_after_raise(record: ClusterRecord, acting: Version) -> BackConversion | None:
    """Return the back conversion that remains after a raise to `acting`; None if that ends it."""
    back = record.back_conversion
    return back if back is not None and acting < back.origin else None
