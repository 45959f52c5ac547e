"""How long a rollout gives programs to recover, and how long it waits after its last turn."""

from __future__ import annotations

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import Bake, ClusterRecord, RolloutRecord
from peerupgrade.core.model.rollout import Rollout, Turn
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.service import is_in_doubt
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.raising.bake import is_baked
from peerupgrade.core.raising.bake_clock import expected_bake
from peerupgrade.core.raising.undisturbed import Undisturbed, undisturbed
from peerupgrade.core.raising.work import awaited_work
from peerupgrade.core.rollout.members import (
    last_joined_ms,
    names_in_doubt,
    pending_names,
    upgraded_names,
)

_RECOVERY_MS = 10_000
OUTAGE_MS = 20_000  # programs may need a moment to replace a node, as by electing a new leader
_RESTART_PAUSES = Backoff(15.0, 120.0)


def recovers_until_ms(member: Member, from_ms: int = 0) -> int:
    """Return the time until which a rollout waits for a member's unhealthy program to recover.

    A program can be unhealthy for a moment because another node was drained, for example while a
    database chooses its next leader. The wait begins no earlier than `from_ms`. Times are on the
    store's clock.
    """
    return max(member.health_since_ms, from_ms) + _RECOVERY_MS


def judged_at_ms(rollout: Rollout, member: Member) -> int:
    """Return from when the failure of an upgraded member pauses or rolls back the rollout.

    The member may have been unable to recover until the last turn had ended.
    """
    return recovers_until_ms(member, rollout.turn_ended_at_ms)


def stall_ends_at_ms(installer: Member) -> int:
    """Return when the other programs have had time to recover from a member's install step.

    The store does not note the end of that step, so the time counts from the member's last report.
    """
    return installer.changed_at_ms + _RECOVERY_MS


def starts_again_at_ms(member: Member, turn: Turn) -> int:
    """Return when a member tries again to start the good release, which has failed to come up."""
    return member.changed_at_ms + round(1000 * _RESTART_PAUSES.pause_s(turn.attempt))


def returns_until_ms(record: ClusterRecord, member: Member) -> int:
    """Return until when a rollback waits for a restored member's program to become healthy.

    A program that starts slowly is unhealthy meanwhile, so it gets as long as a whole turn has
    usually taken.
    """
    # With the fixed time alone, a rollback could restart the next node while this one is still
    # starting.
    usual_ms = _usual_turn_ms(record)
    return member.health_since_ms + max(_RECOVERY_MS, usual_ms)  # mutant: R64 slow


def start_fails_at_ms(record: RolloutRecord, member: Member) -> int:
    """Return from when a slow start no longer explains the failing probes of a member in a turn."""
    began_ms = max(member.health_since_ms, record.rollout.turn_ended_at_ms)
    # A node forgets its earlier probes only when it returns. Until then, they may have begun to
    # fail in a long restart step, so the time counts from its latest report.
    if member.membership is MembershipState.AWAY:
        began_ms = max(began_ms, member.changed_at_ms)
    return began_ms + max(_RECOVERY_MS, _usual_turn_ms(record)) + OUTAGE_MS


def _usual_turn_ms(record: ClusterRecord) -> int:
    timed = (each for each in (record.rollout, record.rollout_end) if each and each.turns_done)
    return next((each.turns_duration_ms // each.turns_done for each in timed), 0)


def settles_at_ms(rollout: Rollout) -> int:
    """Return when the programs have had enough time to recover from the latest turn or pause."""
    return max(rollout.turn_ended_at_ms, rollout.pause.at_ms if rollout.pause else 0) + OUTAGE_MS


def _undisturbed(snapshot: Snapshot) -> Undisturbed | None:
    """Return since when the rollout's release has run undisturbed; None without a bake time.

    The time begins no earlier than the end of the last turn, the last restart of a node with the
    release, or the last `resume`.
    """
    record = snapshot.record
    rollout = record.rollout if record is not None else None
    if rollout is None or not rollout.strategy.bake_ms or not rollout.phase.goes_forward:
        return None
    installed = groups.by_installed(snapshot)
    have = frozenset[str]().union(
        *(n for version, n in installed if version.satisfies(rollout.version))
    )
    joined_ms = last_joined_ms(snapshot, have - rollout.skipped_set)
    began_ms = max(rollout.started_at_ms, rollout.turn_ended_at_ms, joined_ms)
    return undisturbed(snapshot, rollout.version, began_ms, ignored=rollout.skipped_set)


def bakes_until_ms(snapshot: Snapshot) -> int:
    """Return the earliest end of a rollout's bake time, by the store's clock; 0 if it has none.

    The result assumes that all nodes have the release.
    """
    found = _undisturbed(snapshot)
    if found is None or not has_rollout(snapshot):
        return 0
    since_ms = snapshot.now_ms if found.since_ms is None else found.since_ms
    return since_ms + snapshot.record.rollout.strategy.bake_ms


def rollout_bake(snapshot: Snapshot) -> Bake | None:
    """Return the bake time that a rollout asks for, once it has upgraded all nodes; or None."""
    if not has_rollout(snapshot):
        return None
    rollout, until_ms = snapshot.record.rollout, bakes_until_ms(snapshot)
    if not until_ms or rollout.turns or pending_names(snapshot):
        return None
    began_ms = until_ms - rollout.strategy.bake_ms
    is_over = snapshot.now_ms >= until_ms and not work_awaited_by_rollout(snapshot)
    return Bake(rollout.version, began_ms, until_ms, is_over=is_over)


def work_awaited_by_rollout(snapshot: Snapshot) -> str:
    """Say why the bake time of a rollout may not end, even if its time is up; or return ""."""
    return awaited_work(snapshot, snapshot.record.rollout.version) if has_rollout(snapshot) else ""


def running_bake(snapshot: Snapshot) -> Bake | None:
    """Return the bake time that the next raise waits for; or None.

    Both the members' settings and a rollout can ask for a bake time. The one that ends last counts.
    """
    asked = (expected_bake(snapshot), rollout_bake(snapshot))
    return max(
        filter(None, asked), key=lambda bake: (not bake.is_over, bake.ends_at_ms), default=None
    )


def is_baking(snapshot: Snapshot, now_ms: int) -> bool:
    """True while a rollout must not end, because its release has not proved itself yet.

    The result is true during the bake time. If the rollout itself has asked for a bake time, the
    result stays true while any program is not known to be healthy. Otherwise only the health of
    upgraded members counts.
    """
    is_upgrade = has_rollout(snapshot) and snapshot.record.rollout.kind is RolloutKind.UPGRADE
    # The members' own bake time keeps the rollout open, too. Once it has ended, nothing would pause
    # or roll back a release that fails during that time.
    if is_upgrade and not is_baked(snapshot):  # mutant: R50 rollout
        return True
    if (found := _undisturbed(snapshot)) is not None:
        is_running = found.since_ms is None or now_ms < bakes_until_ms(snapshot)
        is_running = is_running or bool(work_awaited_by_rollout(snapshot))
        # The end of the rollout lets the acting version rise, which a rollback cannot undo.
        return is_running or bool(names_in_doubt(snapshot))  # mutant: bake end
    unjudged = groups.names_where(snapshot, is_in_doubt)
    # The checks of the last member may not have enough samples yet, and they end with the rollout.
    return not unjudged.isdisjoint(upgraded_names(snapshot))  # mutant: CHECK end
