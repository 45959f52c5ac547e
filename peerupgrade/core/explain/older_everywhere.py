"""Advises a rollback if operators have put an older release back by hand, and nothing serves.

Theory of operation: a node whose release is below the acting version is normally outdated, and
needs the newer release. But if no member works with that release, it has probably been removed on
purpose, and "install it" would bring a bad release back. The cluster never lowers the acting
version by itself, so the advice begins with the command that does.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from msgspec.structs import replace

from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import advised, groups
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.service import is_failing
from peerupgrade.core.model.snapshot import FormedSnapshot, is_below_acting
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Act, If, Way, run
from peerupgrade.core.reasons.cluster_reasons import no_serving_member
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import suspended
from peerupgrade.core.reasons.node_reasons import no_master
from peerupgrade.core.rollout.offers import Offers


def rollback_remedy(
    release: Version, snapshot: FormedSnapshot, is_alive: Callable[[str], bool]
) -> Way | None:
    """Return the rollback that lets an older release serve; None if it is refused, or needless."""
    acting, members = snapshot.record.acting, snapshot.members.values()
    newer = (member for member in members if member.installed >= acting and not member.observes)
    may_work = [member for member in newer if not is_failing(member)]
    serving = (member for member in may_work if member.membership is MembershipState.SERVING)
    if any(is_alive(member.id) for member in serving):
        return None
    way = run(advised.RollBack(release)).to(f"let {release} serve")
    # The outdated host may only be the first to return, as after a power cut.
    offered = Offers(snapshot).of([way.only(If.REMOVED) if may_work else way])
    # Offers may put an abort first, but a rollout that is open may be what repairs these nodes.
    return next((way for way in offered if way.act == Act.ROLLBACK), None)


def with_rollback_remedy(
    blockers: list[Blocker], snapshot: FormedSnapshot, liveness: Liveness
) -> list[Blocker]:
    """Return the blockers, with a rollback first for the members whose release is too old."""
    standby = groups.by_membership(snapshot).get(MembershipState.STANDBY, frozenset())
    members = map(snapshot.members.__getitem__, standby)
    older = {one.id: one.installed for one in members if is_below_acting(snapshot.record, one)}
    back = rollback_remedy(min(older.values()), snapshot, liveness.is_alive) if older else None
    if back is None:
        return blockers

    def is_solved(blocker: Blocker) -> bool:
        is_too_old = blocker.code is suspended.code and blocker.subject in older
        return is_too_old or blocker.code is no_serving_member.code

    return [replace(one, ways=(back, *one.ways)) if is_solved(one) else one for one in blockers]


def with_rollback_before_start(
    own: Collection[Blocker], snapshot: FormedSnapshot, liveness: Liveness
) -> Collection[Blocker]:
    """Return a command's own blockers, with a rollback before the advice to start a node.

    An embedded node exits if its release is too old, so no member is left on standby, and none is
    master. Another start would end in the same way.
    """
    acting = snapshot.record.acting
    oldest = min((version for version, _ in groups.by_installed(snapshot)), default=acting)

    def with_rollback(blocker: Blocker) -> Blocker:
        if blocker.code is not no_master.code or blocker.ways[0].act != Act.START:
            return blocker
        back = rollback_remedy(oldest, snapshot, liveness.is_alive)
        blocker = blocker.noting(f"{oldest} cannot serve, because the cluster acts at {acting}")
        return replace(blocker, ways=(back, *blocker.ways)) if back else blocker

    return [with_rollback(one) for one in own] if oldest < acting else own
