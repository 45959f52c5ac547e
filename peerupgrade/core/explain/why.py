"""All reasons why an upgrade has not finished, as `peerupgrade why` shows them.

Theory of operation: the reasons why the acting version cannot rise are combined with those of a
rollout. If a member is down or has an old version because of the rollout, the rollout's own reason
is shown, because it has the right remedy. Other modules of this package add what is known about
liveness and leases.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from peerupgrade.core.explain.caution import failing_members, with_caution
from peerupgrade.core.explain.late_hosts import with_late_hosts
from peerupgrade.core.explain.lease_evidence import with_lease_evidence
from peerupgrade.core.explain.missing_members import with_missing_members, with_signs_of_life
from peerupgrade.core.explain.older_everywhere import (
    with_rollback_before_start,
    with_rollback_remedy,
)
from peerupgrade.core.explain.rollout_blockers import drained_blockers, rollout_blockers
from peerupgrade.core.explain.unwanted_raise import without_unwanted_raise
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.service import fails_requests, is_unhealthy
from peerupgrade.core.model.snapshot import Snapshot, has_rollout, is_formed
from peerupgrade.core.model.ways import (
    ASK_WHY,
    NO_ACTION,
    SEE_OTHERS,
    Act,
    If,
    Ways,
    wait,
)
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.reasons.cluster_reasons import (
    bake_time,
    commit_refused,
    forming,
    frozen,
    no_serving_member,
    requests_fail,
    requests_fail_on,
)
from peerupgrade.core.reasons.codes import Blocker, Trait
from peerupgrade.core.reasons.member_reasons import (
    contracted_early,
    contraction_due,
    contraction_stuck,
    expected_back,
    program_unhealthy,
    suspended,
    too_new,
)
from peerupgrade.core.reasons.node_reasons import store_refuses, store_unreachable
from peerupgrade.core.reasons.rollout_reasons import baking, catching_up, under_way
from peerupgrade.core.rollout.members import names_in_turn, unfinished_names
from peerupgrade.core.rollout.offers import Offers

_PASSES_WITHIN_MS = 10_000
_LASTS_MS = 300_000
_REPEATED_MS = 15_000  # a master that still wants a refused commit has repeated it by then


def explain(
    snapshot: Snapshot | None,
    now_ms: int,
    liveness: Liveness = ALL_ALIVE,
    gossip: GossipView | None = None,
    own: Collection[Blocker] = (),
) -> list[Blocker]:
    """Return what `peerupgrade why` shows. `own` has what only the asked node knows."""
    blockers = []
    if snapshot is not None:
        blockers = _reasons(snapshot, now_ms, liveness)
        blockers += _failing_requests(snapshot, liveness, blockers)
        blockers = with_missing_members(blockers, snapshot, liveness, gossip, now_ms)
        blockers = offered(with_lease_evidence(blockers, snapshot, now_ms), snapshot, liveness)
        if is_formed(snapshot):
            own = with_rollback_before_start(own, snapshot, liveness)
        # The rollout or the new cluster explains better why the node does not operate.
        is_forming = any(one.code is forming.code for one in blockers)
        late = (one.subject for one in blockers if one.code is catching_up.code)
        in_turn = names_in_turn(snapshot).union(late)
        own = [
            one
            for one in own
            if one.code is not suspended.code or not (is_forming or one.subject in in_turn)
        ]
    if any(one.code is store_refuses.code for one in own):  # it may refuse further nodes, too
        blockers = [one for one in blockers if one.code is not forming.code]
    if outage := [one for one in own if one.code is store_unreachable.code]:
        # All else is known from before the outage, or follows from it. No command works meanwhile.
        ways = (wait("wait until the store answers again"),)
        outage += [one for one in own if one.code is suspended.code]
        others = (one for one in (*blockers, *own) if one not in outage)
        return [*outage, *(replace(one, ways=ways, is_passing=True) for one in others)]
    named = {(one.code, one.subject) for one in blockers} if own else ()
    blockers += [one for one in own if (one.code, one.subject) not in named]
    blockers = with_signs_of_life(blockers, snapshot, liveness, gossip)
    is_degraded = snapshot is not None and bool(failing_members(snapshot, liveness))
    return with_consistent_advice(without_false_alarms(blockers, now_ms), is_degraded=is_degraded)


def find_blockers(snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE) -> list[Blocker]:
    """Return every reason in the store's state why an upgrade or rollout has not finished."""
    return offered(_reasons(snapshot, now_ms, liveness), snapshot, liveness)


def offered(found: Iterable[Blocker], snapshot: Snapshot, liveness: Liveness) -> list[Blocker]:
    """Return the blockers with only the remedies that do no harm, and would be accepted."""
    offers = Offers(snapshot)
    if is_formed(snapshot):
        found = with_caution(_with_fitting_release(list(found)), snapshot, liveness)
        found = with_rollback_remedy(list(found), snapshot, liveness)
    return [replace(one, ways=offers.of(one.ways, one.code) or (wait(),)) for one in found]


def _with_fitting_release(blockers: list[Blocker]) -> Iterator[Blocker]:
    """Advise no repair or start for a member that is too new, because it would still stand by."""
    remedies = {one.subject: one.ways for one in blockers if one.code is too_new.code}
    for blocker in blockers:
        remedy = remedies.get(blocker.subject) if blocker.code.has(Trait.MEMBER) else None
        if remedy and blocker.ways[0].act in (Act.FIX, Act.START):
            yield replace(blocker, ways=(*remedy, *blocker.ways[1:]))
        else:
            yield blocker


def _failing_requests(
    snapshot: Snapshot, liveness: Liveness, known: Collection[Blocker]
) -> list[Blocker]:
    """Return a blocker for each member that fails most requests, unless something answers that."""
    named = {one.subject for one in known if not one.code.has(Trait.EXPECTED)}
    if has_rollout(snapshot) or any(one.code is requests_fail.code for one in known):
        return []
    failing = filter(fails_requests, failing_members(snapshot, liveness))
    return [requests_fail_on(member) for member in failing if member.id not in named]


def other_failures(
    snapshot: Snapshot, liveness: Liveness, blockers: Iterable[Blocker]
) -> list[Blocker]:
    """Return the advice for unhealthy programs that block nothing. `why` shows it as warnings."""
    named = {one.subject for one in blockers if not one.code.has(Trait.EXPECTED)}
    if has_rollout(snapshot) and snapshot.verified:
        return []
    failing = filter(is_unhealthy, failing_members(snapshot, liveness))
    found = [program_unhealthy(member) for member in failing if member.id not in named]
    return found and offered(found, snapshot, liveness)


def _reasons(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> list[Blocker]:
    found = without_unwanted_raise(_of_upgrade_and_rollout(snapshot, now_ms, liveness), snapshot)
    return with_late_hosts(found, snapshot, liveness)


def _of_upgrade_and_rollout(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> list[Blocker]:
    if not has_rollout(snapshot) or not snapshot.verified:
        return _with_standing_blockers(snapshot, all_blockers(snapshot, now_ms))
    rollout = snapshot.record.rollout
    handled = unfinished_names(snapshot)
    expected = _expected_older(snapshot, rollout)
    shown = list(rollout_blockers(snapshot, now_ms, liveness))
    general = _with_standing_blockers(snapshot, all_blockers(snapshot, now_ms, expected, handled))
    if not general:
        return shown
    unhealthy = {blocker.subject for blocker in shown if blocker.code.has(Trait.UNHEALTHY)}
    known = set(shown)

    def is_handled(blocker: Blocker) -> bool:
        if blocker.code is no_serving_member.code:  # the only member has its turn
            return bool(rollout.turns)
        if rollout.kind.keeps_versions:
            return False
        return blocker.code.has(Trait.IN_ROLLOUT) and blocker.subject in handled

    def is_covered(blocker: Blocker) -> bool:
        if blocker.code is program_unhealthy.code:
            return blocker.subject in unhealthy or blocker.subject in handled
        if blocker.code is bake_time.code:
            return any(other.code is baking.code for other in shown)
        if blocker.code is frozen.code and not rollout.kind.obeys_freezes:
            return True
        # A freeze, for example, is known to both.
        return is_handled(blocker) or blocker.code.has(Trait.OF_ROLLOUT) or blocker in known

    return [*shown, *(blocker for blocker in general if not is_covered(blocker))]


def _expected_older(snapshot: Snapshot, rollout: Rollout) -> AbstractSet[str]:
    """Return the members whose older version is no blocker, because the rollout handles them."""
    match rollout.kind:
        case RolloutKind.RESTART | RolloutKind.TASK:
            return frozenset()
        case RolloutKind.DOWNGRADE:
            return snapshot.members.keys()
        case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
            if rollout.phase is RolloutPhase.ROLLING_BACK:
                return snapshot.members.keys()
            handled = unfinished_names(snapshot)
            return handled | rollout.rolling_back_set if rollout.rolling_back else handled


def _with_standing_blockers(snapshot: Snapshot, blockers: list[Blocker]) -> list[Blocker]:
    """Return the blockers, together with those that can exist even without an upgrade."""
    extended, record = drained_blockers(snapshot) + blockers, snapshot.record
    if record is not None:
        early = groups.members_where(snapshot, _has_contracted_early)
        extended += [contracted_early(record, member) for member in early]
        extended += _waiting_contractions(snapshot)
        refused = snapshot.refused_commit
        is_current = refused is not None and refused.revision == record.revision
        if refused is not None and is_current and snapshot.now_ms < refused.at_ms + _REPEATED_MS:
            extended.append(commit_refused(refused))
    return extended


def _waiting_contractions(snapshot: Snapshot) -> list[Blocker]:
    """Return the reports of the longest-serving members, whose waits are the first to end."""
    reporting = groups.members_where(snapshot, _awaits_contraction)
    newest_first = sorted(reporting, key=lambda member: -member.joined_at_ms)
    return [
        contraction_due(member)
        if kind is SwitchObstacle.DUE_CONTRACTION
        else contraction_stuck(member)
        for kind, member in {member.obstacle: member for member in newest_first}.items()
    ]


def _awaits_contraction(member: Member) -> bool:
    return member.awaits_contraction


def _has_contracted_early(member: Member) -> bool:
    return member.obstacle is SwitchObstacle.EARLY_CONTRACTION


def without_false_alarms(blockers: Collection[Blocker], now_ms: int) -> list[Blocker]:
    """Return the blockers with calmer advice for those that normally pass within seconds.

    Every restart or change of the acting version causes such blockers. While one is new, its advice
    is to wait first, and does not suggest excluding the member.
    """
    return [
        _calmer(one) if now_ms < one.since_ms + _PASSES_WITHIN_MS else _firmer(one, now_ms)
        for one in blockers
    ]


def _firmer(blocker: Blocker, now_ms: int) -> Blocker:
    """Stop advising to wait for a fault that has lasted for minutes, and that nothing repairs."""
    if blocker.awaits_rollout:  # a hotfix is usually started long after the fault has begun
        return blocker
    first, *others = blocker.ways
    has_lasted = blocker.is_urgent and 0 < blocker.since_ms < now_ms - _LASTS_MS
    if not (has_lasted and first.act == Act.WAIT and others):
        return blocker
    ways = (way.only(If.ALWAYS) if way.condition == If.LASTS else way for way in others)
    return replace(blocker, ways=tuple(ways))


def _calmer(blocker: Blocker) -> Blocker:
    if blocker.code.has(Trait.PASSING) and not (blocker.is_passing or blocker.is_overdue):
        first, *others = ways = blocker.ways
        if first.act != Act.WAIT:
            ways = (
                wait("wait a moment"),
                first if first.condition else first.only(If.LASTS),
                *others,
            )
        blocker = replace(blocker, ways=ways, is_passing=True)
    is_kept = not blocker.in_progress or blocker.code is expected_back.code
    return blocker if is_kept else blocker.without(Act.EXCLUDE)


def with_consistent_advice(
    blockers: Collection[Blocker], *, is_degraded: bool = False
) -> list[Blocker]:
    """Return the blockers without "no action needed", if any needs an operator, or a node fails."""
    blockers = [
        replace(one, ways=_without_why(one.ways)) if ASK_WHY in one.ways else one
        for one in blockers
    ]
    can_wait = all(one.ways[0].act == Act.WAIT and not one.is_urgent for one in blockers)
    if can_wait and not is_degraded:
        return list(blockers)
    shown = []
    for blocker in blockers:
        first, *others = blocker.ways
        if blocker.code is under_way.code and not can_wait:
            first = SEE_OTHERS
        first = wait() if first == NO_ACTION else first
        shown.append(replace(blocker, ways=(first, *others)))
    return shown


def _without_why(ways: Ways) -> Ways:
    first, *others = ways
    return SEE_OTHERS if first == ASK_WHY else first, *(way for way in others if way != ASK_WHY)
