"""Decides whether an operator must act, and says so in one line."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.assessment.concerns import Concern, shown_concerns
from peerupgrade.core.assessment.facts import Facts, Standing
from peerupgrade.core.assessment.member_states import MemberState
from peerupgrade.core.assessment.troubles import state_texts
from peerupgrade.core.assessment.values import MEMBERS, Note, State, Verdict
from peerupgrade.core.explain.several_nodes import VARIANTS_MAX
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.core.model.ways import Act
from peerupgrade.core.reasons import cluster_reasons, member_reasons, rollout_reasons
from peerupgrade.core.rollout.progress import outcome

_WORDS = {
    State.WELL: "All is well",
    State.IN_PROGRESS: "In progress",
    State.WAITING: "Waiting",
    State.STOPPED: "Stopped",
    State.DEGRADED: "Degraded",
    State.ACTION_NEEDED: "Action needed",
}
_RESTART_MS = 30_000  # a node that is restarted is usually back within this time
# A healthy node is suspected now and then, and that is decided within seconds.
_UP = (MemberState.SERVING, MemberState.SUSPECTED)
# An abort leaves mixed releases behind or, if every node had the new release, a hold.
_LEFT_BEHIND = (member_reasons.older_version.code, cluster_reasons.hold.code)


def verdict_of(
    facts: Facts, blockers: Sequence[Concern], warnings: Sequence[Note], *, has_unchecked: bool
) -> Verdict:
    """Return the verdict. "All is well" admits the `warnings`, and that something is unchecked."""
    ended = _stopped_by(facts)
    verdict = (
        _of_fault(facts, blockers)
        or _of_upgrade(facts, blockers, ended)
        or _of_members(facts)
        or _well(warnings, has_unchecked=has_unchecked)
    )
    return replace(verdict, stopped=ended is not None)


def _verdict(state: State, evidence: str, brief: str | None = None) -> Verdict:
    """Word a verdict. `brief` follows its first words where the evidence is left out."""
    text = f"{_WORDS[state]}: {evidence}"
    return Verdict(state, text, text if brief is None else _WORDS[state] + brief, evidence)


def _of_fault(facts: Facts, blockers: Sequence[Concern]) -> Verdict | None:
    """Return the verdict if something has gone wrong that nothing repairs."""
    if urgent := [one for one in shown_concerns(blockers) if one.urgent]:
        more = sum(len(one.subjects) or 1 for one in urgent[1:])
        also, names = f"; and {more} more" if more else "", _awaited(urgent)
        return _verdict(State.ACTION_NEEDED, urgent[0].evidence + also, names and f" for {names}")
    if facts.failed_jobs:  # a routine wait, such as a bake time, must not hide them
        return _verdict(State.ACTION_NEEDED, _first_few(facts.failed_jobs))
    return None


def _of_upgrade(
    facts: Facts, blockers: Sequence[Concern], ended: EndedRollout | None
) -> Verdict | None:
    """Return the verdict while an upgrade or a rollout is unfinished."""
    concerns = shown_concerns(blockers)
    stuck = [one for one in concerns if not one.ends_by_itself]
    progress = _progress(facts)
    phrases = [*progress, *(one.evidence for one in (stuck or concerns)[:1])]
    if not phrases:
        return None
    evidence = "; ".join(phrases)
    if failing := _first_few(facts.failing.values()):
        return _verdict(State.DEGRADED, f"{failing}; {evidence}", f": {failing}")
    if facts.rollout is not None and facts.rollout.phase is RolloutPhase.ABORTED:
        text = "Stopping: the rollout was aborted"
        return Verdict(State.STOPPED, text, text, evidence)
    if ended is not None:
        return _verdict(State.STOPPED, f"the rollout to {ended.version} was {outcome(ended)}")
    names = _awaited(stuck or concerns)
    if stuck or (concerns and _is_held_up(blockers)):
        return _verdict(State.WAITING, evidence, f" for {names or 'an operator'}")
    brief = f": {progress[0]}" if progress else names and f": waiting for {names}"
    return _verdict(State.IN_PROGRESS, evidence, brief)


def _of_members(facts: Facts) -> Verdict | None:
    """Judge a cluster without blockers by its failed starts and the members that do not serve."""
    if facts.members is None:
        text = "The state of the cluster is not known"
        return Verdict(State.UNKNOWN, text, text)
    down = [one for one in facts.members if one.state not in _UP]
    lasting = [one for one in down if not _may_pass(one, facts.now_ms)]
    if clauses := (*facts.failed_starts[:VARIANTS_MAX], *state_texts(lasting or down)):
        state = State.ACTION_NEEDED if lasting or facts.failed_starts else State.IN_PROGRESS
        return _verdict(state, "; ".join(clauses))
    if not facts.members:  # a service may be scaled to zero
        text = "The cluster has no members"
        return Verdict(State.UNKNOWN, text, text, "no member is left")
    return None


def _well(warnings: Sequence[Note], *, has_unchecked: bool) -> Verdict:
    text = _WORDS[State.WELL]
    if doubts := _first_few(one.text for one in warnings if one.subject == MEMBERS):
        text += f", but {doubts}"
    elif warnings:
        text += f", apart from {counted(len(warnings), 'warning')}"
    elif has_unchecked:
        text += ", as far as checked"
    return Verdict(State.WELL, text, text)


def _first_few(clauses: Iterable[str]) -> str:
    return "; ".join(islice(clauses, VARIANTS_MAX))


def _progress(facts: Facts) -> list[str]:
    if (rollout := facts.rollout) is None:
        return []
    return [f"{rollout.done} of {rollout.total} nodes {'is' if rollout.done == 1 else 'are'} done"]


def _is_held_up(blockers: Sequence[Concern]) -> bool:
    """True if a rollout needs an operator, as in a pause, even if its cause may still pass."""
    own = (one for one in blockers if one.code == rollout_reasons.under_way.code)
    return any(way.act != Act.WAIT for one in own for way in one.ways[:1])


def _stopped_by(facts: Facts) -> EndedRollout | None:
    """Return the aborted or rolled back rollout that has left the upgrade unfinished, if any."""
    last = facts.last_rollout
    if facts.rollout is not None or last is None or last.phase.goes_forward:
        return None
    for code in _LEFT_BEHIND:
        if began_ms := [one.since_ms or 0 for one in facts.blockers if one.code == code]:
            # What began after the end of that rollout belongs to another upgrade.
            return last if min(began_ms) <= last.ended_at_ms else None
    return None


def _awaited(concerns: Iterable[Concern]) -> str:
    """Name the nodes that these blockers wait for; "" if they concern none."""
    awaited = (one for one in concerns if not _has_right_release(one))
    return names_in_prose(list(dict.fromkeys(name for one in awaited for name in one.subjects)))


def _has_right_release(concern: Concern) -> bool:
    """True for members with an older release, if the advice is to roll back the others."""
    is_older = concern.code == member_reasons.older_version.code
    return is_older and any(
        way.act == Act.ROLLBACK or set(way.nodes).difference(concern.subjects)
        for way in concern.ways[:1]
    )


def _may_pass(one: Standing, now_ms: int) -> bool:
    """True if a member's outage is probably planned or brief, so that nobody needs to act.

    That is so if it has a slot, may just be restarting, or is a dead ephemeral node, which the
    cluster forgets by itself.
    """
    if one.has_slot or (one.member.ephemeral and one.state == MemberState.FAILED):
        return True
    return now_ms < one.since_ms + _RESTART_MS and one.state != MemberState.UNHEALTHY
