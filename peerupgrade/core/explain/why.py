"""All reasons why an upgrade has not finished, as `peerupgrade why` shows them.

Theory of operation: the reasons why the acting version cannot rise are combined with those of a
rollout. If a member is down or has an old version because of the rollout, the rollout's own reason
is shown, because it has the right remedy. Other modules of this package add what is known about
liveness and leases.
"""

from __future__ import annotations

from collections.abc import Collection
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from peerupgrade.core.explain.rollout_blockers import drained_blockers, rollout_blockers
from peerupgrade.core.liveness.verdicts import ALL_ALIVE, Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.raising.blockers import all_blockers
from peerupgrade.core.reasons.cluster_reasons import (
    bake_time,
    commit_refused,
    frozen,
    no_serving_member,
)
from peerupgrade.core.reasons.codes import Blocker, Trait
from peerupgrade.core.reasons.member_reasons import (
    contracted_early,
    contraction_due,
    contraction_stuck,
    program_unhealthy,
    suspended,
)
from peerupgrade.core.reasons.rollout_reasons import baking, may_need_action, under_way
from peerupgrade.core.rollout.members import unfinished_names

_PASSES_WITHIN_MS = 10_000
_REPEATED_MS = 15_000  # a master that still wants a refused commit has repeated it by then


def find_blockers(snapshot: Snapshot, now_ms: int, liveness: Liveness = ALL_ALIVE) -> list[Blocker]:
    """Return every reason in the store's state why an upgrade or rollout has not finished."""
    if not has_rollout(snapshot) or not snapshot.verified:
        return _with_standing_blockers(snapshot, all_blockers(snapshot, now_ms))
    record, rollout = snapshot.record, snapshot.record.rollout
    handled = unfinished_names(snapshot)
    expected = _expected_older(snapshot, rollout)
    shown = list(rollout_blockers(snapshot, record, rollout, now_ms, liveness))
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
    shown = []
    for blocker in blockers:
        is_new = now_ms < blocker.since_ms + _PASSES_WITHIN_MS
        if is_new and blocker.code.has(Trait.PASSING) and not blocker.is_passing:
            action = (
                blocker.action
                if blocker.advises_waiting
                else f"wait a moment; if it lasts: {blocker.action}"
            )
            blocker = replace(blocker, action=action, is_passing=True)  # noqa: PLW2901
        is_there = blocker.may_be_gone and is_new and blocker.in_progress
        shown.append(replace(blocker, may_be_gone=False) if is_there else blocker)
    return shown


def with_consistent_advice(blockers: Collection[Blocker]) -> list[Blocker]:
    """Return the blockers without the advice "no action needed" if any needs an operator.

    That advice is part of the general blocker that says that a rollout is in progress.
    """
    if all(blocker.in_progress and not blocker.is_overdue for blocker in blockers):
        return list(blockers)
    return [
        may_need_action(blocker) if blocker.code is under_way.code else blocker
        for blocker in blockers
    ]


def merge_blockers(
    known: Collection[Blocker], own: Collection[Blocker], *, is_in_turn: bool = False
) -> list[Blocker]:
    """Combine the blockers `known` from the store with those that a node has found on its `own`.

    Duplicates are dropped. `is_in_turn` says that a rollout is upgrading the node. The blocker that
    says that the node is suspended is then dropped, because the rollout's blockers explain that.
    """
    named = {(blocker.code, blocker.subject) for blocker in known} if own else ()
    if is_in_turn:
        own = [blocker for blocker in own if blocker.code is not suspended.code]
    return [*known, *(blocker for blocker in own if (blocker.code, blocker.subject) not in named)]
