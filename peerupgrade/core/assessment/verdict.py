"""Says in one line whether an operator must act.

Scripts read the first words of a verdict, so these never change. Whatever qualifies them follows.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.assessment.concerns import Concern, shown_concerns
from peerupgrade.core.assessment.member_states import MemberState
from peerupgrade.core.assessment.seen import Note, Seen, SeenEnd, SeenMember, SeenRollout
from peerupgrade.core.assessment.troubles import MEMBERS, state_texts
from peerupgrade.core.explain.notifications import VARIANTS_MAX
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rollout_kinds import RolloutOutcome, RolloutPhase
from peerupgrade.core.model.ways import Act
from peerupgrade.core.reasons import cluster_reasons, member_reasons, rollout_reasons

# "In progress" promises that waiting suffices, and that no program is known to fail (R81).
_IN_PROGRESS, _WAITING, _DEGRADED = "In progress", "Waiting", "Degraded"
_WELL, _ACTION_NEEDED = "All is well", "Action needed"
_RESTART_MS = 30_000  # a node that is restarted is usually back within this time
# A healthy node is suspected now and then, and that is decided within seconds.
_UP = (MemberState.SERVING, MemberState.SUSPECTED)
_GIVEN_UP = (RolloutOutcome.ABORTED, RolloutOutcome.ROLLED_BACK)
# An abort leaves mixed releases behind or, if every node had the new release, a hold.
_LEFT_BEHIND = (member_reasons.older_version.code, cluster_reasons.hold.code)


class ClusterVerdict(Struct, frozen=True):
    """Whether an operator must act, in the wording that each kind of screen needs.

    Attributes:
        state: `well`, `busy` (an upgrade is unfinished, and nothing is urgent), `urgent` or
            `unknown`.
        text: The verdict with its evidence, as released in the HTTP interface.
        shown_text: The same for screens, which also say that an abort has stopped the upgrade.
        brief: The verdict without its evidence, for screens that list the blockers below it.
        of_why: The brief verdict for `why`. That command succeeds if there are no blockers, so it
            calls any other problem a warning.
        stopped: Whether an aborted or rolled back rollout has left the upgrade unfinished.
    """

    state: str
    text: str
    shown_text: str
    brief: str
    of_why: str
    stopped: bool

    @property
    def is_well(self) -> bool:
        """True if no upgrade is unfinished, and no member is known to be down."""
        return self.state == "well"

    @property
    def is_in_progress(self) -> bool:
        """True if waiting suffices."""
        return self.shown_text.startswith(_IN_PROGRESS)


def verdict_of(
    seen: Seen, blockers: Sequence[Concern], warnings: Sequence[Note], *, has_unchecked: bool
) -> ClusterVerdict:
    """Return the verdict. "All is well" admits the `warnings`, and that something is unchecked."""
    well = _WELL + _reservation(warnings, has_unchecked=has_unchecked)
    state, text = _headline(seen, blockers, well)
    ended = _stopped_by(seen)
    shown = brief = text
    concerns = shown_concerns(blockers)
    if text.startswith(_DEGRADED):
        brief = f"{_DEGRADED}: {'; '.join(seen.failing[:VARIANTS_MAX])}"
    elif state == "busy" and seen.rollout and seen.rollout.phase is RolloutPhase.ABORTED:
        shown = brief = "Stopping: the rollout was aborted"
    elif state == "busy" and ended is not None:
        shown = brief = f"Stopped: the rollout to {ended.version} was {ended.outcome}"
    elif concerns and (concerns[0].urgent or not seen.failed_jobs):
        brief = _brief(concerns, seen.rollout, _is_held_up(blockers))
    of_why = brief
    if seen.blockers == ():  # a rollout can only have begun after the blockers were read
        _, of_why = _headline(replace(seen, rollout=None), (), well)
        if of_why.startswith((_ACTION_NEEDED, _IN_PROGRESS)):
            of_why = f"Warning: {of_why.partition(': ')[2]}"
    return ClusterVerdict(state, text, shown, brief, of_why, stopped=ended is not None)


def _reservation(warnings: Sequence[Note], *, has_unchecked: bool) -> str:
    if doubts := [one.text for one in warnings if one.subject == MEMBERS]:
        return f", but {'; '.join(doubts[:VARIANTS_MAX])}"
    if warnings:
        return f", apart from {counted(len(warnings), 'warning')}"
    return ", as far as checked" if has_unchecked else ""


def _headline(seen: Seen, blockers: Sequence[Concern], well: str) -> tuple[str, str]:
    """Return the state and the text of the verdict; the text is `well` if nothing is wrong."""
    if seen.blockers is None:
        return "unknown", "The state of the cluster is not known"
    concerns = shown_concerns(blockers)
    if concerns and concerns[0].urgent:
        more = sum(len(concern.subjects) or 1 for concern in concerns[1:] if concern.urgent)
        also = f"; and {more} more" if more else ""
        return "urgent", f"{_ACTION_NEEDED}: {concerns[0].evidence}{also}"
    if seen.failed_jobs:  # a routine wait, such as a bake time, must not hide them
        return "urgent", f"{_ACTION_NEEDED}: {'; '.join(seen.failed_jobs[:VARIANTS_MAX])}"
    stuck = [concern for concern in concerns if not concern.ends_by_itself]
    phrases = [*_progress(seen.rollout), *(one.evidence for one in (stuck or concerns)[:1])]
    # The blockers may tell of a rollout that had ended when `rollout` was read.
    phrases = phrases or [blocker.evidence for blocker in blockers[:1]]
    if phrases:
        is_stuck = stuck or (concerns and _is_held_up(blockers))
        word = _DEGRADED if seen.failing else _WAITING if is_stuck else _IN_PROGRESS
        return "busy", f"{word}: {'; '.join((*seen.failing[:VARIANTS_MAX], *phrases))}"
    return _headline_of_members(seen, well)


def _progress(rollout: SeenRollout | None) -> list[str]:
    if rollout is None or rollout.done is None:
        return []
    return [f"{rollout.done} of {rollout.total} nodes {'is' if rollout.done == 1 else 'are'} done"]


def _is_held_up(blockers: Sequence[Concern]) -> bool:
    """True if a rollout needs an operator, as in a pause, even if its cause may still pass."""
    own = (one for one in blockers if one.code == rollout_reasons.under_way.code)
    return any(way.act != Act.WAIT for one in own for way in one.ways[:1])


def _stopped_by(seen: Seen) -> SeenEnd | None:
    """Return the aborted or rolled back rollout that has left the upgrade unfinished, if any."""
    last = seen.last_rollout
    if seen.rollout is not None or last is None or last.outcome not in _GIVEN_UP:
        return None
    for code in _LEFT_BEHIND:
        if began_ms := [one.since_ms or 0 for one in seen.blockers or () if one.code == code]:
            # What began after the end of that rollout belongs to another upgrade.
            return last if min(began_ms) <= (last.ended_at_ms or 0) else None
    return None


def _brief(concerns: Sequence[Concern], rollout: SeenRollout | None, is_held_up: bool) -> str:
    urgent = [concern for concern in concerns if concern.urgent]
    stuck = [concern for concern in concerns if not concern.ends_by_itself]
    awaited = (one for one in urgent or stuck or concerns if not _has_right_release(one))
    names = list(dict.fromkeys(name for one in awaited for name in one.subjects))
    if urgent:
        return f"{_ACTION_NEEDED} for {names_in_prose(names)}" if names else _ACTION_NEEDED
    if stuck or is_held_up:
        return f"{_WAITING} for {names_in_prose(names) or 'an operator'}"
    if progress := _progress(rollout):
        return f"{_IN_PROGRESS}: {progress[0]}"
    return f"{_IN_PROGRESS}: waiting for {names_in_prose(names)}" if names else _IN_PROGRESS


def _has_right_release(concern: Concern) -> bool:
    """True for members with an older release, if the advice is to roll back the others."""
    is_older = concern.code == member_reasons.older_version.code
    return is_older and any(
        way.act == Act.ROLLBACK or set(way.nodes).difference(concern.subjects)
        for way in concern.ways[:1]
    )


def _headline_of_members(seen: Seen, well: str) -> tuple[str, str]:
    """Judge a cluster without blockers by its failed starts and the members that do not serve."""
    down = [member for member in seen.registered if member.state not in _UP]
    if not (down or seen.failed_starts):
        if seen.members is not None and not seen.registered:  # a service may be scaled to zero
            return "unknown", "The cluster has no members"
        return "well", well
    lasting = [member for member in down if not _may_pass(member, seen.now_ms)]
    text = "; ".join((*seen.failed_starts[:VARIANTS_MAX], *state_texts(lasting or down)))
    if lasting or seen.failed_starts:
        return "urgent", f"{_ACTION_NEEDED}: {text}"
    return "busy", f"{_IN_PROGRESS}: {text}"


def _may_pass(member: SeenMember, now_ms: int | None) -> bool:
    """True if a member's outage is probably planned or brief, so that nobody needs to act.

    That is so if it has a slot, may just be restarting, or is a dead ephemeral node, which the
    cluster forgets by itself.
    """
    is_ephemeral = member.policy == "serve"
    if member.has_slot or (is_ephemeral and member.state == MemberState.FAILED):
        return True
    is_recent = now_ms is not None and now_ms < (member.state_since_ms or 0) + _RESTART_MS
    return is_recent and member.state != MemberState.UNHEALTHY
