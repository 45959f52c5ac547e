"""Finds out whether a rollout would get through, by asking its own rules who is next.

Theory of operation: the release is assumed to be good, so a member that gets a turn comes back
healthy. Each turn then leaves fewer members down than before. So if one member may go, all that are
like it may follow, and a few rounds suffice for a cluster of any size.
"""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from peerupgrade.core.liveness.conditions import condition_of
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model.member import NOTHING_SEEN, Member, MembershipState, ProcessReport
from peerupgrade.core.model.record import RolloutRecord
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.service import is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot
from peerupgrade.core.rollout.changes import with_rollout
from peerupgrade.core.rollout.members import target_version
from peerupgrade.core.rollout.order import interchangeable_members
from peerupgrade.core.rollout.waits import may_begin_at_ms

_PATIENCE_MS = 86_400_000  # longer than a rollout waits for a program to recover


def dry_run(snapshot: FormedSnapshot, rollout: Rollout, liveness: Liveness) -> RolloutSnapshot:
    """Return the state in which a rollout that has not begun would give no further turn."""
    members = {  # downloads and doubts about health end by themselves, and so do dead containers
        name: replace(one, prepares=False, health=one.health if is_unhealthy(one) else None)
        for name, one in snapshot.members.items()
        if not (one.ephemeral and condition_of(None, one, liveness, snapshot.now_ms).is_missing)
    }
    liveness = Liveness({name: one for name, one in liveness.verdicts.items() if name in members})
    view = with_rollout(replace(snapshot, members=members), rollout)
    now_ms = may_begin_at_ms(view.record, rollout, snapshot.now_ms + _PATIENCE_MS)
    # Meanwhile, reviews that were asked for take place, and scripts return their slots.
    later = replace(rollout, strategy=dataclasses.replace(rollout.strategy, canary=0, stages=""))
    while changed := {
        member.id: back
        for member in interchangeable_members(view, now_ms, liveness)
        if (back := _after_turn(view.record, member)) != member
    }:
        view = with_rollout(replace(view, members={**view.members, **changed}, slots={}), later)
    return view


def _after_turn(record: RolloutRecord, member: Member) -> Member:
    start = member.process.last_start
    sees_start = start is None or start.has_port or member.starts_program
    return replace(
        member,
        installed=target_version(record, record.rollout, member),
        membership=MembershipState.SERVING,
        acknowledged_revision=record.revision,
        operating_revision=record.revision,
        failure="",
        turn_progress=None,
        health=None,
        process=NOTHING_SEEN if sees_start else ProcessReport(last_start=start),
    )
