"""Makes a migration wait for members that have vanished while its gate was closed (R98).

Theory of operation: an ephemeral member that no longer renews its lease may be dead, or may serve
on without its store. `membership/closed_gates.py` explains for how long it then keeps a gate
closed. Before the master excludes such a member, it puts a note into the cluster record. So the
wait survives a change of master, and members restore it if the store loses its state.

The note ends when its time is over, when the member is back and operates, or when an operator
confirms that the member has stopped. Only migrations wait for it. The raise does not, because the
member understands the new form, and neither does the conversion of collections, because the store
refuses that member's writes (R8).
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.mastership.lease_exclusion import overdue_members
from peerupgrade.core.membership.closed_gates import grace_ms, versions_with_migration
from peerupgrade.core.messages.requests import SetVanished
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.member import Member, VanishedMember
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed, once_for_each
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Refusal, fix
from peerupgrade.core.raising.acting import Decision, DecisionKind


class ConfirmStopped(Struct, frozen=True):
    """An operator's word that a member no longer runs, so that no migration need wait for it."""

    id: str
    by: str
    reason: str


def track_vanished(snapshot: Snapshot, now_ms: int, since_ms: int) -> Decision | None:
    """Return the decision that begins or ends such waits, if one is due.

    It must come before any exclusion. The times are those of `next_exclusion`.
    """
    if not is_formed(snapshot) or not snapshot.verified:
        return None
    known = {note.id: note for note in snapshot.record.vanished}
    notes = {name: note for name, note in known.items() if _lasts(snapshot, note, now_ms)}
    for member in overdue_members(snapshot, now_ms, since_ms):
        note = known.get(member.id)
        if note is not None and member.lease_until_ms <= note.at_ms:
            notes[member.id] = note  # even if its time is over, or it would be noted again
        elif closed := {*_closed_gates(snapshot, member), *(note.closed if note else ())}:
            notes[member.id] = VanishedMember(
                member.id, tuple(sorted(closed)), now_ms, grace_ms(member)
            )
    if notes == known:
        return None
    record = replace(snapshot.record, vanished=tuple(notes.values()))
    begun = [name for name, note in notes.items() if note != known.get(name)]
    kind = DecisionKind.VANISHED if begun else DecisionKind.ACCOUNTED_FOR
    names = join_names(begun or [name for name in known if name not in notes])
    return Decision(kind, record, names, is_routine=True)


def _lasts(snapshot: Snapshot, note: VanishedMember, now_ms: int) -> bool:
    member = snapshot.members.get(note.id)
    # Once it has confirmed the acting version again, the usual rules make the cluster wait for it.
    is_back = member and member.operating is not None and member.lease_until_ms > note.at_ms
    return now_ms < note.awaited_until_ms and not is_back  # mutant: R98 back


def _closed_gates(snapshot: FormedSnapshot, member: Member) -> list[Version]:
    """Return the versions with a migration whose gates a member may keep closed."""
    if not member.ephemeral:
        return []
    record = snapshot.record
    has_switched = record.is_settled or member.operating_revision >= record.raised_revision
    surely_open = record.acting if has_switched else record.data
    if member.installed <= surely_open:
        return []
    return [one for one in _with_migration(snapshot) if surely_open < one <= member.installed]


@once_for_each
def _with_migration(snapshot: Snapshot) -> frozenset[Version]:
    own = (versions_with_migration(member.steps, None) for member in snapshot.members.values())
    return versions_with_migration({}, snapshot.record).union(*own)


def require_confirmation(snapshot: Snapshot, name: str) -> None:
    """Raise `RefusedError` if a node must not be excluded on the strength of its lease alone."""
    if not is_formed(snapshot):
        return
    member = snapshot.members.get(name)
    if is_awaited(snapshot, name) or (member is not None and _closed_gates(snapshot, member)):
        raise Refusal(
            f"node {name!r} may still be serving without its store, and writing what a migration"
            " has to convert",
            Rule.MAY_BE_ALIVE,
            fix("make sure that its process is stopped, then add --confirm-stopped"),
        )


def is_awaited(snapshot: Snapshot, name: str) -> bool:
    """True if the cluster record has a note about this member."""
    return snapshot.record is not None and any(note.id == name for note in snapshot.record.vanished)


def end_wait(snapshot: Snapshot, command: ConfirmStopped) -> SetVanished | None:
    """Return the request that removes the note about a member; None if there is no such note."""
    record = snapshot.record
    if record is None or not is_awaited(snapshot, command.id):
        return None
    others = tuple(note for note in record.vanished if note.id != command.id)
    why = f"{command.id}: {command.reason}"
    return SetVanished(record.revision, others, HistoryKind.EXCLUDED, command.by, why)
