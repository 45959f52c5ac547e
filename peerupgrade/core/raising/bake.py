"""The bake time: the acting version rises only after all members have had the release for a while.

Theory of operation: until the acting version rises, a platform can bring the previous release back
without asking anybody. Members ask for that time with `bake_s`, and the longest one applies (R50).
The master keeps its state in the record, so that it outlives masters and all other members:

    begins   when every member has the newer version, and all programs are healthy
    is void  when an older release joins, a program turns unhealthy, or the store may have lost the
             registration of a member. It then begins again
    is over  after its time, or by an operator's command

Members that join or leave with the same release do not affect it. Otherwise a service that is
scaled every few minutes would never finish an upgrade.

A silent node with an older release keeps the bake time from beginning until it is excluded. So the
acting version rises no sooner than one bake time after that exclusion.

Masters with an older release of peerupgrade (protocol level 3) know no bake time. Until the cluster
uses level 4, a member with a bake time therefore reports its program as not ready, which those
masters respect (R33).
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import attrgetter

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.messages.requests import SetBake
from peerupgrade.core.model import groups
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.member import (
    Member,
    MembershipState,
)
from peerupgrade.core.model.notes import HealthWait
from peerupgrade.core.model.record import Bake
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.service import holds_acting_version, is_unhealthy
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.cluster_reasons import bake_time
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.errors import RefusedError

# A release that was rolled back during an outage of the store needs a moment to join after it.
_GRACE_MS = 10_000
_bake_ms = attrgetter("bake_ms")


def due_bake(snapshot: FormedSnapshot, now_ms: int, since_ms: int) -> Bake | None:
    """Return the bake time that the cluster record should have now; None if there is none.

    A bake time is how long all members must run a release before the acting version rises.

    `now_ms` is the time on the store's clock, and `since_ms` is when this master first read the
    store.
    """
    record, target = snapshot.record, _baked_version(snapshot)
    if record.is_raising:
        return record.bake
    if target is None or groups.names_where(snapshot, _is_unhealthy):  # mutant: R50 unhealthy
        return None
    bake, duration_ms = record.bake, _duration_ms(snapshot)
    if bake is None or bake.version != target:
        if groups.names_where(snapshot, _is_not_ready):
            return None
        return Bake(target, now_ms, now_ms + duration_ms)
    if bake.is_over:
        return bake
    bake = replace(bake, ends_at_ms=bake.began_at_ms + duration_ms)
    return replace(bake, is_over=now_ms >= bake_passes_at_ms(bake, since_ms))


def bake_passes_at_ms(bake: Bake, since_ms: int) -> int:
    """Return the earliest time at which the master may declare a bake time over.

    A bake time is how long all members must run a release before the acting version rises.
    `since_ms` is when this master first read the store. A new master waits a few seconds even if
    the time is up, because a node with an older release may be about to join.
    """
    return max(bake.ends_at_ms, since_ms + min(_GRACE_MS, bake.ends_at_ms - bake.began_at_ms))


def bake_blockers(snapshot: Snapshot, now_ms: int) -> Iterator[Blocker]:
    """Yield a blocker if the next version's bake time has not passed yet.

    A bake time is how long all members must run a release before the acting version rises.
    """
    record, target = snapshot.record, _baked_version(snapshot)
    if record is None or target is None or record.is_raising:
        return
    bake = record.bake if record.bake is not None and record.bake.version == target else None
    if bake is None or not bake.is_over:
        yield bake_time(record, target, bake, now_ms)


def _baked_version(snapshot: Snapshot) -> Version | None:
    """Return the version that needs a bake time before it becomes the acting version; or None.

    A bake time is how long all members must run a release first. The result is None unless every
    member has a release above the acting version, and some member asks for a bake time.
    """
    record, installed = snapshot.record, groups.by_installed(snapshot)
    if record is None or record.acting is None or not installed:
        return None
    lowest = installed[0][0]
    return lowest if lowest > record.acting and _duration_ms(snapshot) else None


def _duration_ms(snapshot: Snapshot) -> int:
    return max(groups.grouped(snapshot, _bake_ms), default=0)


def _is_unhealthy(member: Member) -> bool:
    return holds_acting_version(member) and is_unhealthy(member)


def _is_not_ready(member: Member) -> bool:
    only_awaits_bake = member.health is not None and member.health.waits_for is HealthWait.BAKE
    is_away = member.membership is MembershipState.AWAY
    return is_away or (holds_acting_version(member) and not only_awaits_bake)


class EndBake(Struct, frozen=True):
    """The command to end the bake time early.

    The bake time is how long all members must run a release before the acting version rises.
    """

    by: str
    reason: str = ""


def end_bake(snapshot: Snapshot, command: EndBake) -> SetBake:
    """Return the request to the store that ends the bake time.

    The bake time is how long all members must run a release before the acting version rises.

    Raises:
        RefusedError: No bake time is running.
    """
    record = snapshot.record
    if record is None or record.bake is None:
        raise RefusedError(
            "no bake time is running",
            rule=Rule.NO_BAKE,
            hint="it begins once all members have a newer release and are healthy; peerupgrade why"
            " shows what is missing",
        )
    over = replace(record.bake, is_over=True)
    return SetBake(record.revision, over, HistoryKind.BAKE_ENDED, command.by, command.reason)
