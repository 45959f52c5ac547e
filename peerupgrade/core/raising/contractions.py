"""Decides when a contraction may run if no migration hook is going to run it.

Theory of operation: a contraction removes something from a database that only older releases need.
Normally a migration hook runs the contraction, and the raise before that hook proves that the older
releases are gone. But a database can have a pending contraction for which no hook will ever be due.
That happens if the cluster has formed at the contraction's version, as on a new store or in the
deploy that adds peerupgrade. It also happens if a backup of the database was restored, or if the
contraction was added to a version that is already active.

In these cases no raise proves anything. In the deploy that adds peerupgrade, the old processes are
not even members. So the contraction waits for a bake time in which all members have it; see
`schema_bake`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec import Struct

from peerupgrade.core.data.workers import unattended_queues, unattended_text
from peerupgrade.core.model import groups
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.service import is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.schema_bake import announcement, rivals, valid_bakes
from peerupgrade.core.raising.startups import waiting_startups
from peerupgrade.core.raising.undisturbed import bake_ms, undisturbed, unready_members
from peerupgrade.core.raising.work import awaited_work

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


class ContractionLimits(Struct, frozen=True):
    """What the cluster allows a member to remove from a database at one moment.

    Attributes:
        now_ms: The time on the store's clock.
        data: The data version. The contractions of later versions are left to their hooks.
        epoch: The present master's epoch.
        members: The names of all members.
        bake_wait: Takes the time since which all members have had a release, and returns why its
            bake time is not over; or None.
        skipped: The version and name of each migration hook that ended before it reported all its
            work as done, because an operator skipped it.
        is_divided: Whether another member, whose release is not newer than this member's, has a
            different set of contractions. A raise then proves nothing, because a contraction may
            have been added to a version after its deploy.
        halt: Why no contraction may run now.
        doubt: Why an older release may still be running, which does not matter if a raise has
            proved that it is gone.
    """

    now_ms: int
    data: Version
    epoch: int = 0
    members: frozenset[str] = frozenset()
    bake_wait: Callable[[int], Wait | None] = lambda _since_ms: None
    skipped: frozenset[tuple[Version, str]] = frozenset()
    is_divided: bool = False
    halt: Wait | None = None
    doubt: Wait | None = None


def contraction_limits(
    snapshot: FormedSnapshot, database: str, fingerprint: str
) -> ContractionLimits:
    """Return what the cluster allows a member whose contractions have this fingerprint.

    The snapshot must have all hooks, because a skipped contraction stays skipped for good.
    """
    schema = announcement(database, fingerprint)
    # A hook that has finished without doing all its work was skipped by an operator. Its
    # contractions must not run later as a catch-up.
    skipped = (  # mutant: skipped drop
        (hook.version, hook.name)
        for hook in snapshot.steps.values()
        if hook.phase == HookPhase.MIGRATION and hook.finished
        if not 0 < hook.total <= hook.done
    )
    return ContractionLimits(
        now_ms=snapshot.now_ms,
        data=snapshot.record.data,
        epoch=snapshot.record.epoch,
        members=frozenset(snapshot.members),
        bake_wait=partial(_bake_wait, snapshot, schema),
        skipped=frozenset(skipped),
        is_divided=_is_divided(snapshot, schema),
        halt=_cluster_halt(snapshot),
        doubt=_old_release_doubt(snapshot, schema),
    )


def _old_release_doubt(snapshot: FormedSnapshot, schema: str) -> Wait | None:
    """Return why an older release may still be running; None if it can be assumed to be gone."""
    if wait := _bake_wait(snapshot, schema, 0):
        return wait
    # Nodes that are not ephemeral have no bake time by default, so their 0 is no permission to drop
    # columns. If the version has never risen, processes without a node may still be using them.
    # mutant: adoption
    is_bake_time_chosen = bake_ms(snapshot) or all(
        member.ephemeral for member in snapshot.members.values()
    )
    if (
        is_bake_time_chosen
        or snapshot.record.raised_at_ms
        or schema in valid_bakes(snapshot, snapshot.now_ms)
    ):
        return None
    return Wait(
        "the cluster has formed with it, so old processes without a node may still run. Set bake_s"
        " to the time after which they are gone, or run `peerupgrade bake end` once they are"
    )


def _bake_wait(snapshot: FormedSnapshot, schema: str, since_ms: int) -> Wait | None:
    """Return why a release has not passed its bake time, which began no sooner than `since_ms`."""
    named = partial(groups.join_members, snapshot)
    # A release with other contractions may still use what this one removes.
    if others := rivals(snapshot, schema):  # mutant: rival schema
        return Wait(f"a release with other migrations runs on {named(others)}")
    # An unhealthy release may have to be rolled back, and the old one needs its columns then.
    if unhealthy := groups.names_where(snapshot, is_unhealthy):  # mutant: unhealthy drop
        return Wait(f"the program is unhealthy on {named(unhealthy)}")
    if wait := _remaining_bake_time(snapshot, schema, since_ms):
        return wait
    # The same holds for a release that is still starting, because its startup may fail (R68).
    starting = unready_members(snapshot) | waiting_startups(snapshot)  # mutant: R68 contraction
    return Wait(f"the program has not started on {named(starting)}") if starting else None


def _remaining_bake_time(snapshot: FormedSnapshot, schema: str, since_ms: int) -> Wait | None:
    """Return why the bake time of the contractions has not elapsed; None if it has."""
    bake = valid_bakes(snapshot, snapshot.now_ms).get(schema)
    if not bake_ms(snapshot) or (bake is not None and bake.ended_at_ms > since_ms):
        return None
    # The master may not have seen the latest disturbance yet, so the rule is applied here, too.
    began_ms = max(since_ms, bake.began_at_ms) if bake else snapshot.now_ms
    found = undisturbed(snapshot, snapshot.record.acting, began_ms)
    if found.since_ms is None:
        return Wait(found.setback, needs_operator=True)
    if queues := unattended_queues(snapshot):
        return Wait(unattended_text(queues), needs_operator=True)
    if bake is None:
        return Wait(
            "its bake time begins when all members serve, under a master with this release of"
            " peerupgrade"
        )
    until_ms = found.since_ms + bake_ms(snapshot)
    # Only a whole bake time without a disturbance shows that the release is here to stay (R67).
    if snapshot.now_ms >= until_ms:  # mutant: R67
        work = awaited_work(snapshot, snapshot.record.acting)
        return Wait(work) if work else None
    if setback := found.setback or bake.setback:
        return Wait(f"its bake time has started over: the release {setback}", until_ms)
    return Wait("no raise has shown that the old release is gone, so a bake time runs", until_ms)


def _is_divided(snapshot: FormedSnapshot, schema: str) -> bool:
    """True if members disagree about the contractions; see `ContractionLimits.is_divided`."""
    releases = (member.installed for member in snapshot.members.values() if schema in member.steps)
    newest = max(releases, default=snapshot.record.acting)
    # A newer release is expected to have other contractions, so only the other members count.
    # mutant: divided
    return any(snapshot.members[name].installed <= newest for name in rivals(snapshot, schema))


def _cluster_halt(snapshot: FormedSnapshot) -> Wait | None:
    """Return why no contraction at all may run now; None if nothing forbids them."""
    record = snapshot.record
    # The store may have lost a hold, or a member with an older release.
    if not snapshot.verified:  # mutant: halt unverified
        return Wait("the store is not verified")
    # The older release is about to return, both while a downgrade is requested and until it
    # settles.
    # mutant: halt downgrade, halt downgraded
    if record.downgrade is not None or record.downgraded_from is not None:
        return Wait("a downgrade is in progress")
    # A hold keeps a rollback possible, and a contraction would end that.
    if holds_of(record):  # mutant: halt hold
        return Wait("the acting version is held")
    # A pause stops conversions and migrations, and a contraction changes data just as they do.
    if record.pause is not None:  # mutant: halt pause
        return Wait("the conversion of data is paused")
    # A migration that may have to run again could need what the contraction removes (R85).
    if record.open_notes:  # mutant: R85 contraction
        return Wait(f"the {record.open_notes[0].migration} may have yet to run")
    # A freeze promises that nothing is upgraded, which includes the schema.
    if freeze := record.freeze_at(snapshot.now_ms):  # mutant: halt freeze
        return Wait("a freeze is in force", freeze.ends_at_ms)
    return None
