"""Groups the blockers that differ only in their node, so that a screen tells each one once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar

from msgspec import Struct

from peerupgrade.core.explain.several_nodes import VARIANTS_MAX, Worded, grouping_key, shared_words
from peerupgrade.core.model.ways import Act, Ways
from peerupgrade.core.reasons import member_reasons, rollout_reasons

# These begin as waits, because a restart causes them, too. But a host may have died.
_SILENCES = (member_reasons.unresponsive.code, rollout_reasons.member_down.code)


class Groupable(Worded, Protocol):
    """A blocker of the core, or of a response that has no assessment, such as a plan."""

    @property
    def code(self) -> str: ...  # noqa: D102
    @property
    def since_ms(self) -> int | None: ...  # noqa: D102
    @property
    def in_progress(self) -> bool: ...  # noqa: D102
    @property
    def is_urgent(self) -> bool: ...  # noqa: D102
    @property
    def actions(self) -> tuple[str, ...]: ...  # noqa: D102


class _Coded(Protocol):
    @property
    def code(self) -> str: ...


_C = TypeVar("_C", bound=_Coded)


class Concern(Struct, frozen=True):
    """A blocker, merged for all the nodes that have it."""

    code: str
    subjects: tuple[str, ...]
    since_ms: int | None
    evidence: str
    remedy: str
    in_progress: bool
    urgent: bool
    actions: tuple[str, ...]
    ways: Ways

    @property
    def ends_by_itself(self) -> bool:
        """True if the best remedy is to wait."""
        return self.ways[0].act == Act.WAIT if self.ways else self.in_progress

    @property
    def is_fault(self) -> bool:
        """True if something is wrong, rather than being a part of what operators have ordered."""
        return self.urgent or self.is_silence

    @property
    def is_silence(self) -> bool:
        """True if it says that its nodes do not answer."""
        return self.code in _SILENCES


def find_concerns(blockers: Iterable[Groupable]) -> tuple[Concern, ...]:
    """Group the blockers, the most urgent group first.

    The number of groups for each kind of blocker is limited: any further blockers of that kind are
    merged into one last concern.
    """
    groups: dict[tuple[object, str], list[Groupable]] = {}
    variants = Counter[object]()
    for blocker in blockers:
        kind = (blocker.code, blocker.in_progress, blocker.is_urgent)
        text = grouping_key(blocker)
        if (kind, text) not in groups:
            variants[kind] += 1
            text = text if variants[kind] <= VARIANTS_MAX else ""
        groups.setdefault((kind, text), []).append(blocker)
    concerns = (_concern(group, are_equal=bool(text)) for (_, text), group in groups.items())
    return tuple(sorted(concerns, key=lambda concern: (not concern.urgent, concern.in_progress)))


def shown_concerns(concerns: Iterable[_C]) -> tuple[_C, ...]:
    """Leave out the mere fact that a rollout is in progress, which the verdict says already."""
    return tuple(one for one in concerns if one.code != rollout_reasons.under_way.code)


def _concern(group: Sequence[Groupable], *, are_equal: bool) -> Concern:
    first, names = group[0], tuple(blocker.subject for blocker in group if blocker.subject)
    evidence, remedy = shared_words(group, are_equal=are_equal)
    return Concern(
        code=first.code,
        subjects=names,
        since_ms=min((blocker.since_ms for blocker in group if blocker.since_ms), default=None),
        evidence=evidence,
        remedy=remedy,
        ways=tuple(way.on(names, first.subject) for way in first.ways) if are_equal else first.ways,
        in_progress=first.in_progress,
        urgent=first.is_urgent,
        # A button acts on every node of the group.
        actions=tuple(name for name in first.actions if all(name in one.actions for one in group)),
    )
