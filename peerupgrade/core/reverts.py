"""Forgets changes that were reverted before they became active (R60).

Theory of operation: in a list of versions, a name is known by its place, so two names in one place
cannot both be in the cluster (R35). But the cluster does not depend on a name that is not active
and that no member has. So when a node brings another name for such a place, the store forgets its
own names from there on, together with everything that refers to their places: a raise that has
begun, the bake time, and the progress of hooks. `_reverts.lua` has the same rules.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, has_formed
from peerupgrade.core.model.schemes import are_compatible, disputed_version, latest_scheme
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version


def inactive_dispute(record: ClusterRecord, scheme: str) -> Version | None:
    """Return the cluster's first version that `scheme` names differently, unless it is active."""
    disputed = disputed_version(record.scheme, scheme)
    if disputed is None or record.acting is None:
        return None
    # A version that is or was active may have left data behind, so its name must stay (R60).
    # mutant: R60 active
    return (
        disputed if disputed > max(record.acting, record.downgraded_from or record.acting) else None
    )


def members_listing(members: Iterable[Member], version: Version) -> list[Member]:
    """Return the members whose list of versions may reach up to `version`."""
    # A stored member may not say where its list ends. In a container, it ends with the release.
    return [
        member
        for member in members
        if member.installed >= version
        or (member.listed >= version if member.listed is not None else not member.ephemeral)
    ]


def reverted_version(
    snapshot: Snapshot, scheme: str, *, node_id: str = "", observes: bool = False
) -> Version | None:
    """Return the version from which on the cluster's list gives way to `scheme`; or None.

    The joining node's earlier registration, `node_id`, does not keep a name. Nor does a member
    whose lease has ended, because no master may be left to exclude it. An observer keeps a name
    only against another observer, or the two would replace each other endlessly.
    """
    record = snapshot.record
    if record is None or record.rollout is not None:
        return None
    if record.probation is not None or record.withdrawn_revision > record.floor_revision:
        return None  # provisional behaviour may still be on (R37)
    disputed = inactive_dispute(record, scheme)
    if disputed is None:
        return None
    for member in members_listing(snapshot.members.values(), disputed):
        is_gone = member.has_lease_ended(snapshot.now_ms) and member.id not in snapshot.slots
        gives_way = member.id == node_id or (member.observes and not observes)
        # That member would take the new version in this place for its own, and open its gates.
        if not (is_gone or gives_way):  # mutant: R60 member
            return None
    return disputed


def without_reverted(record: FormedRecord, scheme: str) -> ClusterRecord:
    """Return the record with another list of versions, and without any progress towards a raise."""
    steps = () if record.is_raising else record.announced_steps
    undone = replace(record, floor=record.acting, prepared=record.acting, announced_steps=steps)
    return replace(undone, scheme=scheme, bake=None)


def record_for(snapshot: Snapshot, scheme: str) -> ClusterRecord | None:
    """Return the record as it would be if a node with `scheme` joined; None if that is refused."""
    record = snapshot.record
    if record is not None and are_compatible(scheme, record.scheme):
        return replace(record, scheme=latest_scheme(record.scheme, scheme))
    if has_formed(record) and reverted_version(snapshot, scheme) is not None:
        return without_reverted(record, scheme)
    return None
