"""Recovery of a store that may have lost writes, from the persisted state of members."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.adapters.memory_store.set_back import pull_back_member, pull_back_notes
from peerupgrade.adapters.memory_store.state import Transaction
from peerupgrade.core.admission import violated_level_rule
from peerupgrade.core.messages.replies import Attached, Conflict, Refused, Reply, Unverified
from peerupgrade.core.messages.requests import Attach
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.member import Member, MembershipState, Tombstone
from peerupgrade.core.model.record import ClusterRecord, is_ahead
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import are_compatible, disputed_version, latest_scheme
from peerupgrade.core.reverts import inactive_dispute


def attach(tx: Transaction, request: Attach) -> Reply:
    """Use the cluster state that a node has saved to repair a store that may have lost writes.

    If there is no sign of a loss, nothing changes. Otherwise the node is registered again, and the
    store's contents are not trusted until the other members have had time to send their saved
    states, too.
    """
    pull_back_notes(tx)
    pull_back_member(tx, request.member.id)
    state, record, persisted = tx.state, tx.state.record, request.persisted_record
    known = state.members.get(request.member.id)
    restores = persisted is not None and (record is None or _is_unformed(record, persisted))
    cluster = persisted if restores else record
    # It orders versions differently (R35).
    if cluster is not None and not _scheme_may_fit(request, cluster):
        return Refused(Rule.OTHER_SCHEME, tx.view)
    if cluster is not None:
        joining = request.member
        rule = violated_level_rule(cluster.level, joining.lowest_level, joining.highest_level)
        if rule:
            return Refused(rule, tx.view)
    if persisted is not None and restores:
        _restore_record(tx, persisted, request)
        known = None
    elif record is None:
        return Unverified(tx.view)
    elif persisted is not None and record.generation != persisted.generation:
        return Refused(Rule.OTHER_GENERATION, tx.view)
    else:
        if record.identity == tx.identity:
            if persisted is None or not is_ahead(persisted, record):
                return Attached(request.member.incarnation, tx.view, tx.now_ms)  # nothing was lost
            if _would_leave_members_behind(tx, record, persisted):
                return Refused(Rule.LEFT_BEHIND, tx.view)
        _mark_unverified(tx, record, request)
        refusal = _attach_refusal(tx, request.member, known)
        if refusal is not None:
            return refusal
        if persisted is not None:
            _merge_record(tx, persisted, request.member.id)
            # Otherwise the migrations that the store has forgotten would run a second time (R85).
            _note_migrated(tx, record, persisted)  # mutant: R85 merge
    attached = _attached_member(tx, _with_agreed_versions(tx, request), known)
    tx.replace_member(known, attached)
    return Attached(attached.incarnation, tx.view, tx.now_ms)


def _scheme_may_fit(request: Attach, cluster: ClusterRecord) -> bool:
    """True if the node's versions agree with the cluster's, or may once a revert is known (R60).

    A node that has just started must be able to verify the store, so that it can ask for admission.
    Any other node must bring the record that the store has lost.
    """
    if are_compatible(request.scheme, cluster.scheme):
        return True
    persisted = request.persisted_record
    brings_it = persisted is not None and persisted.revision > cluster.revision
    is_new_start = request.member.membership is MembershipState.STANDBY
    return (brings_it or is_new_start) and inactive_dispute(cluster, request.scheme) is not None


def _with_agreed_versions(tx: Transaction, request: Attach) -> Member:
    """Take over the node's list of versions, or else let the node count with the acting version."""
    record = tx.state.record
    assert record is not None
    if record.acting is None or are_compatible(request.scheme, record.scheme):
        tx.keep_scheme(request.scheme)
        return request.member
    installed = min(request.member.installed, record.acting)
    return replace(request.member, installed=installed, listed=installed)


def _would_leave_members_behind(
    tx: Transaction, record: ClusterRecord, persisted: ClusterRecord
) -> bool:
    """True if restoring the cluster state that a node has saved would lock out a current member.

    Such a member fits the store's present state, but not the saved one. Either its release is older
    than the saved acting version, or its peerupgrade is too old for the protocol that the saved
    state requires.
    """
    acting, members = persisted.acting, tx.state.members.values()
    # Restoring the higher level would lock out a member whose peerupgrade cannot speak it (R36).
    # mutant: R36f
    if any(record.level <= member.highest_level < persisted.level for member in members):
        return True
    return acting is not None and any(
        member.installed < acting and (record.acting is None or member.installed >= record.acting)
        for member in members
    )


def _is_unformed(record: ClusterRecord, persisted: ClusterRecord) -> bool:
    """True if the store was wiped, and has an unformed cluster instead of the `persisted` one."""
    return record.generation != persisted.generation and record.acting is None


def _attach_refusal(tx: Transaction, member: Member, known: Member | None) -> Reply | None:
    tombstone = tx.state.excluded.get(member.id)
    if known is not None and known.token == member.token:
        if member.number <= known.number:
            return Conflict(tx.view)
    elif known is not None and known.incarnation > member.incarnation:
        is_new_start = member.membership is MembershipState.STANDBY
        if not (is_new_start and tx.has_freed_name(known)):
            return Refused(Rule.NAME_TAKEN, tx.view, other=known)
    # The version may have risen without an excluded member, so it must not register itself again.
    if tombstone is not None and _is_excluded(member, tombstone):  # mutant: S8
        return Refused(Rule.EXCLUDED, tx.view, tombstone=tombstone)
    return None


def _is_excluded(member: Member, tombstone: Tombstone) -> bool:
    """True if a returning node is the same member that was excluded from the cluster.

    `tombstone` is the store's entry about the exclusion. The node is that member if it has the same
    identifying token, or if it still serves under a registration from before the exclusion.
    """
    operates = member.operating is not None and member.incarnation <= tombstone.incarnation
    return operates or member.token == tombstone.token


def _attached_member(tx: Transaction, member: Member, known: Member | None) -> Member:
    state = tx.state
    state.incarnations = max(state.incarnations, member.incarnation)
    incarnation, joined_at_ms = member.incarnation, tx.now_ms
    health_since_ms, was_upgraded = tx.now_ms, known is not None and known.is_upgraded_in_place
    if known is not None and known.token == member.token:
        incarnation, joined_at_ms = known.incarnation, known.joined_at_ms
        health_since_ms = tx.health_since_ms(known, member.health)
    elif member.membership is MembershipState.STANDBY:
        state.incarnations += 1
        incarnation = state.incarnations
    return replace(
        member,
        incarnation=incarnation,
        verification=state.quarantine_until_ms,
        lease_until_ms=tx.now_ms + member.lease_ms if member.lease_ms else 0,
        joined_at_ms=joined_at_ms,
        changed_at_ms=tx.now_ms,
        health_since_ms=health_since_ms,
        is_upgraded_in_place=member.is_upgraded_in_place or was_upgraded,
    )


def _restore_record(tx: Transaction, persisted: ClusterRecord, request: Attach) -> None:
    """Restore the cluster's state from a node's saved copy, after the store has lost it (R17).

    The store is empty, or has only a new cluster without an acting version. The restored state is
    not trusted until the other members have had time to send their own saved copies, which may be
    newer.
    """
    state = tx.state
    tx.remove_all_members()
    # The progress of hooks was lost with the record, so a migration without any progress must not
    # be reported as missed (R87).
    state.record = replace(persisted, master="", first_migrated_from=None)  # mutant: R87 wipe
    state.master_token, state.stopped = "", persisted.awaited
    tx.begin_quarantine(request.quarantine_ms)
    tx.add_history(
        HistoryKind.RECORD_RESTORED,
        request.member.id,
        "the store had no record of this cluster",
        None,
    )


def _mark_unverified(tx: Transaction, record: ClusterRecord, request: Attach) -> None:
    """Mark the store as unverified, unless this server process is marked already."""
    if tx.state.unverified_identity != tx.identity or record.identity == tx.identity:
        tx.begin_quarantine(request.quarantine_ms)
        tx.add_history(
            HistoryKind.UNVERIFIED, request.member.id, "the store's identity changed", record
        )


def _merge_record(tx: Transaction, persisted: ClusterRecord, node_id: str) -> None:
    """Merge the cluster state that a node has saved into the store's, which may have lost writes.

    Versions and counters are never lowered, except by a downgrade that one of the two states has
    recorded (R17). `node_id` names that node in the cluster's history.
    """
    record = tx.state.record
    assert record is not None
    # Only a saved state that is ahead of the store's shows a loss, and has anything to restore.
    if not is_ahead(persisted, record):  # mutant: R17
        return
    newest, other = record, persisted
    if (persisted.downgrades, persisted.revision) > (record.downgrades, record.revision):
        newest, other = persisted, record
    acting, floor = newest.acting, newest.floor
    if newest.downgrades == other.downgrades:  # otherwise the other record is obsolete
        acting = max(filter(None, (persisted.acting, record.acting)), default=None)
        floor = max(filter(None, (persisted.floor, record.floor)), default=None)
    elif newest.revision < other.revision:  # members may follow the other record: confirm again
        revision = other.revision + 1
        versions = filter(None, (newest.downgraded_from, other.acting))
        newest = replace(
            newest,
            revision=revision,
            raised_revision=revision,
            downgraded_from=max(versions, default=None),
        )
    scheme = latest_scheme(record.scheme, persisted.scheme)
    reverted = disputed_version(record.scheme, persisted.scheme)
    if reverted is not None:  # the older record has a name that was forgotten since (R60)
        scheme, floor = newest.scheme, max(filter(None, (acting, newest.floor)), default=None)
        if scheme != record.scheme:
            tx.forget_versions(reverted)
    # The store has lost shared data to the same extent as the record.
    data = record.data if record.data is not None else persisted.data
    # Partitions may have been converted back in a downgrade that the store has lost (R89).
    if persisted.downgrades > record.downgrades:  # mutant: R89 lost
        data = min(filter(None, (data, persisted.data)), default=None)
    tx.state.record = replace(
        newest,
        acting=acting,
        floor=floor,
        data=min(filter(None, (data, acting)), default=None),
        epoch=max(persisted.epoch, record.epoch),
        master=record.master,
        first_migrated_from=record.first_migrated_from,  # it describes this store's hooks
        scheme=scheme,
        level=max(persisted.level, record.level),
        level_revision=max(persisted.level_revision, record.level_revision),
        identity="",
    )
    tx.add_history(
        HistoryKind.RECORD_MERGED, node_id, f"persisted revision {persisted.revision}", record
    )


def _note_migrated(tx: Transaction, before: ClusterRecord, persisted: ClusterRecord) -> None:
    """Note the data version that the store has lost, so that no migration is repeated (R85).

    The persisted record need not be ahead, because another node may have merged
    the same record without this note.
    """
    record = tx.state.record
    assert record is not None
    known = [record.migrated]
    if before.downgrades == record.downgrades:
        known.append(before.migrated)
    if persisted.downgrades == record.downgrades:
        known.append(persisted.migrated)
        if persisted.data and record.data and persisted.data > record.data:
            known.append(persisted.data)
    tx.state.record = replace(record, migrated=max(filter(None, known), default=None))
