"""What a person should see first: whether anything needs them, and equal blockers told once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from peerupgrade.api.structs.board import Concern, Headline
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import Rollout
from peerupgrade.core.explain.notifications import VARIANTS_MAX, others_text, without_name
from peerupgrade.core.model.names import join_names
from peerupgrade.core.reasons import rollout_reasons

_RESTART_MS = 30_000  # a node that is restarted is usually back within this time

# Commands that the live page can run, by the words of a remedy that names them.
_ACTIONS = {
    "retry": "upgrade retry ",
    "skip": "upgrade skip ",
    "rollback": "--rollback",
    "resume": "upgrade resume",
    "release": "peerupgrade release",
    "exclude": "exclude ",
}


def find_concerns(blockers: Iterable[Blocker]) -> tuple[Concern, ...]:
    """Combine blockers that differ only in their node; the most urgent ones come first.

    After a few variants of one kind, the rest of that kind is one concern.
    """
    groups: dict[tuple[object, str], list[Blocker]] = {}
    variants = Counter[object]()
    for one in blockers:
        kind = (one.code, one.in_progress, one.urgent)
        text = without_name(one.subject, one.evidence, one.remedy)
        if (kind, text) not in groups:
            variants[kind] += 1
            text = text if variants[kind] <= VARIANTS_MAX else ""
        groups.setdefault((kind, text), []).append(one)
    found = (_concern(group, are_equal=bool(text)) for (_, text), group in groups.items())
    return tuple(sorted(found, key=_rank))


def shown_concerns(blockers: Iterable[Blocker]) -> tuple[Concern, ...]:
    """Return the concerns without a rollout itself, which the headline already tells."""
    return find_concerns(one for one in blockers if one.code != rollout_reasons.under_way.code)


def _rank(one: Concern) -> tuple[bool, bool]:
    return not one.urgent, one.in_progress


def _concern(group: Sequence[Blocker], *, are_equal: bool) -> Concern:
    first, others = group[0], [one.subject for one in group[1:]]
    evidence, remedy = first.evidence + others_text(others, are_equal=are_equal), first.remedy
    if others and not first.in_progress:
        remedy = f"for each of them: {remedy}"
    return Concern(
        code=first.code,
        subjects=tuple(one.subject for one in group if one.subject),
        since_ms=min((one.since_ms for one in group if one.since_ms), default=None),
        evidence=evidence,
        remedy=remedy,
        in_progress=first.in_progress,
        # Older nodes do not say what is urgent.
        urgent=not first.in_progress if first.urgent is None else first.urgent,
        actions=()
        if first.in_progress
        else tuple(name for name, words in _ACTIONS.items() if words in first.remedy),
    )


def make_headline(
    blockers: Iterable[Blocker] | None,
    rollout: Rollout | None,
    members: Iterable[Member] = (),
    now_ms: int | None = None,
) -> Headline:
    """Say whether an operator must act. `blockers` is None if they are not known."""
    if blockers is None:
        return Headline(state="unknown", text="The state of the cluster is not known")
    concerns = shown_concerns(blockers)
    if concerns and concerns[0].urgent:
        more = sum(len(one.subjects) or 1 for one in concerns[1:] if one.urgent)
        also = f"; and {more} more" if more else ""
        return Headline(state="urgent", text=f"Action needed: {_short(concerns[0])}{also}")
    parts = [_short(one) for one in concerns[:1]]
    if rollout is not None and rollout.done is not None:
        parts.insert(0, f"{rollout.done} of {rollout.total} nodes are done")
    if parts:
        return Headline(state="busy", text=f"In progress: {'; '.join(parts)}")
    return _headline_of_members(members, now_ms)


def _headline_of_members(members: Iterable[Member], now_ms: int | None) -> Headline:
    """Name the members that do not serve. Outside of an upgrade they block nothing."""
    # Gossip suspects a healthy node now and then, and decides within seconds.
    down = [
        member
        for member in members
        if member.registered is not False and member.state not in ("serving", "suspected")
    ]
    if not down:
        return Headline(state="well", text="All is well")
    lasting = [one for one in down if not _may_pass(one, now_ms)]
    by_state: dict[str, list[str]] = {}
    for member in lasting or down:
        by_state.setdefault(member.state, []).append(member.name)
    text = "; ".join(_state_text(state, names) for state, names in by_state.items())
    if lasting:
        return Headline(state="urgent", text=f"Action needed: {text}")
    return Headline(state="busy", text=f"In progress: {text}")


def _state_text(state: str, names: Sequence[str]) -> str:
    words = {"failed": "unreachable", "standby": "on standby"}.get(state, state)
    return f"{join_names(names)} {'is' if len(names) == 1 else 'are'} {words}"


def _may_pass(member: Member, now_ms: int | None) -> bool:
    """True if the member may only be restarting, or a script has a slot for taking it down."""
    if member.has_slot:
        return True
    is_recent = now_ms is not None and now_ms < (member.state_since_ms or 0) + _RESTART_MS
    return is_recent and member.state != "unhealthy"


def _short(one: Concern) -> str:
    several = f"{one.code.replace('_', ' ')}: {join_names(one.subjects)}"
    return several if len(one.subjects) > 1 else one.evidence
