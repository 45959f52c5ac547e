"""When a contraction may run that no migration hook has run.

Theory of operation: a contraction removes something from a database that only older releases need.
Normally a migration hook runs it, and the raise before that hook proves that those releases are
gone. But a database can owe a contraction for which no hook will ever be due: the cluster has
formed at its version, as at the adoption of peerupgrade or on a new store; a backup of the database
was restored; or the contraction was added to a version that is already active.

No raise proves anything then, and at the adoption the old processes are not even members. So one
member must itself see a whole bake time pass in which all members have the same contractions, and
are healthy. That time is deliberately kept in the member's memory. A rollback to a release without
peerupgrade leaves no trace in the store, except that it ends this member.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import Struct

from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.service import is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version

HAS_DELAY = "it has a delay"  # `test-upgrade` looks for this reason, and does not wait for its end


class Wait(Struct, frozen=True):
    """Why a contraction does not run yet.

    Attributes:
        reason: A clause for operators. It must not contain a countdown, because it is stored.
        until_ms: When the wait ends by the store's clock; 0 if that is unknown.
        needs_operator: Whether something must be fixed.
    """

    reason: str
    until_ms: int = 0
    needs_operator: bool = False


class Clearance(Struct, frozen=True):
    """What the cluster allows a member to remove from a database at one moment.

    Attributes:
        now_ms: The time on the store's clock.
        data: The data version. The contractions of later versions are left to their hooks.
        epoch: The present master's epoch.
        members: The names of all members.
        bake_ms: The cluster's bake time.
        skipped: The version and name of each migration hook that ended before it reported all its
            work as done, because an operator skipped it.
        is_divided: Whether a member that is not newer than this one has other contractions. A raise
            then proves nothing, because one may have been added to a version after its deploy.
        halt: Why no contraction may run now.
        doubt: Why an older release may still run, unless a hook has proved that it is gone.
    """

    now_ms: int
    data: Version
    epoch: int = 0
    members: frozenset[str] = frozenset()
    bake_ms: int = 0
    skipped: frozenset[tuple[Version, str]] = frozenset()
    is_divided: bool = False
    halt: Wait | None = None
    doubt: Wait | None = None


def announcement(database: str, fingerprint: str) -> str:
    """Return the key of `Member.steps` by which a member says which contractions it has.

    All releases store the keys of that field as they are, and ignore those that they do not know.
    """
    return f"database {database} {fingerprint}"


@dataclass(slots=True)
class Lookout:
    """Judges successive snapshots for one member and one of its databases."""

    database: str
    fingerprint: str
    _era: int = 0
    _calm_since_ms: int | None = None

    def look(self, snapshot: FormedSnapshot) -> Clearance:
        """Return what the cluster allows now."""
        record = snapshot.record
        bake_ms = max((member.bake_ms for member in snapshot.members.values()), default=0)
        skipped = (
            (hook.version, hook.name)
            for hook in snapshot.steps.values()
            if hook.phase == HookPhase.MIGRATION and hook.finished
            if not 0 < hook.total <= hook.done
        )
        return Clearance(
            now_ms=snapshot.now_ms,
            data=record.data,
            epoch=record.epoch,
            members=frozenset(snapshot.members),
            bake_ms=bake_ms,
            skipped=frozenset(skipped),
            is_divided=self._is_divided(snapshot),
            halt=_halt(snapshot),
            doubt=self._doubt(snapshot, bake_ms),
        )

    def _doubt(self, snapshot: FormedSnapshot, bake_ms: int) -> Wait | None:
        record = snapshot.record
        if disturbance := self._disturbance(snapshot):
            self._calm_since_ms = None
            return Wait(disturbance)
        if self._calm_since_ms is None or self._era != record.era:
            self._calm_since_ms, self._era = snapshot.now_ms, record.era
        # Only for ephemeral nodes is a bake time of 0 a choice, and not the default.
        is_chosen = bake_ms or all(member.ephemeral for member in snapshot.members.values())
        if not is_chosen and not record.raised_at_ms:
            return Wait(
                "the cluster has formed with it, so old processes without a node may still run."
                " Set bake_s to the time after which they are gone"
            )
        if snapshot.now_ms < (until_ms := self._calm_since_ms + bake_ms):
            return Wait("no raise has shown that the old release is gone", until_ms)
        return None

    def _differs(self, member: Member) -> bool:
        own, prefix = announcement(self.database, self.fingerprint), announcement(self.database, "")
        return any(key.startswith(prefix) and key != own for key in member.steps)

    def _is_divided(self, snapshot: FormedSnapshot) -> bool:
        own, members = announcement(self.database, self.fingerprint), snapshot.members.values()
        alike = (member.installed for member in members if own in member.steps)
        newest = max(alike, default=snapshot.record.acting)
        return any(self._differs(member) and member.installed <= newest for member in members)

    def _disturbance(self, snapshot: FormedSnapshot) -> str:
        members = snapshot.members.values()
        others = [member.id for member in members if self._differs(member)]
        if others:
            return f"a release with other migrations runs on {join_names(others)}"
        unhealthy = [member.id for member in members if is_unhealthy(member)]
        return f"the program is unhealthy on {join_names(unhealthy)}" if unhealthy else ""


def _halt(snapshot: FormedSnapshot) -> Wait | None:
    record = snapshot.record
    if not snapshot.verified:
        return Wait("the store is not verified")
    if record.downgrade is not None or record.downgraded_from is not None:
        return Wait("a downgrade is in progress")
    if record.hold is not None:
        return Wait("the acting version is held")
    if record.pause is not None:
        return Wait("the conversion of data is paused")
    if freeze := record.freeze_at(snapshot.now_ms):
        return Wait("a freeze is in force", freeze.ends_at_ms)
    return None
