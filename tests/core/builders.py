"""Builders of core values for tests."""

from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.membership.config import OwnProfile
from peerupgrade.core.messages.requests import Report
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.rollout.order import next_members
from tests.support.values import replace

V = parse_version
NOW_MS = 1_000_000


def are_down(names, verdict=Verdict.DOWN):
    return Liveness(dict.fromkeys(names, verdict))


def with_dead(view, names):
    """The snapshot after these members have not checked in for long, as befits `are_down`."""
    dead = {
        name: replace(view.members[name], checked_in_at_ms=0)
        for name in names
        if name in view.members
    }
    return replace(view, members={**view.members, **dead})


def member(name, installed="1.0", *, lowest="0", membership=MembershipState.SERVING, **changes):
    made = Member(
        id=name,
        incarnation=1,
        token=f"token of {name}",
        installed=V(installed),
        lowest=V(lowest),
        membership=membership,
        acknowledged_revision=100,
        operating_revision=100,
        **OwnProfile().profile_fields() | {"has_own_program": False},
        check_in_ms=5000,
        checked_in_at_ms=NOW_MS,
    )
    return replace(made, **changes)


def report_of(known):
    """The report that leaves a member as it is."""
    return Report(
        id=known.id,
        incarnation=known.incarnation,
        generation="g",
        number=known.number,
        installed=known.installed,
        lowest=known.lowest,
        membership=known.membership,
        acknowledged_revision=known.acknowledged_revision,
        operating=known.operating,
        operating_revision=known.operating_revision,
        failure=known.failure,
        turn_progress=known.turn_progress,
        health=known.health,
    )


def record(acting="1.0", **changes):
    version = V(acting) if acting else None
    made = ClusterRecord(
        generation="g",
        revision=10,
        epoch=3,
        acting=version,
        floor=version,
        prepared=version,
        data=version,
        raised_revision=5,
        settled_revision=5,
        floor_revision=5,
        identity="server",
        level=HIGHEST_LEVEL,
    )
    return replace(made, **changes)


def snapshot(the_record, *members, now_ms=NOW_MS, **changes):
    made = Snapshot(
        record=the_record,
        members={one.id: one for one in members},
        members_revision=7,
        now_ms=now_ms,
        identity="server",
    )
    return replace(made, **changes)


def next_member(view, now_ms, unreachable=()):
    """The first member that a rollout may take down now, if there is one."""
    return next(iter(next_members(view, now_ms, are_down(unreachable))), None)
