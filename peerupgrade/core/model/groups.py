"""Groups of members, which are updated only for the members that have changed.

Theory of operation: a rollout changes a few of thousands of members at a time. After each change
the master decides again, and its metrics may be read. A loop over all members would be too slow for
that. So callers give `grouped` a function that classifies one member, and the resulting groups are
cached with the snapshot and its successors (see `Snapshot.updated`). The function sees nothing but
the member and some further arguments, the "terms". Its result therefore holds until the member or a
term changes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial
from itertools import compress, islice
from operator import attrgetter, is_not, ne
from typing import Any, TypeVar, TypeVarTuple, overload

from msgspec.structs import replace

from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import NAMES_MAX, join_first, natural_key, sort_naturally
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, RolloutRecord
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot, once_for_each
from peerupgrade.core.model.versions import Version

_Group = TypeVar("_Group", bound=Hashable)
_Terms = TypeVarTuple("_Terms")

_NOBODY = frozenset[str]()
_membership: Callable[[Member], MembershipState] = attrgetter("membership")
# Sorting up to a sixteenth of the members is faster than picking them from the sorted list.
_FEW = 16


@dataclass(slots=True)
class _Grouping:
    """The cached groups of one classifying function, valid only for its arguments `terms`."""

    terms: tuple[Any, ...]
    members: Mapping[str, Member] = field(default_factory=dict)
    group_of: dict[str, Any] = field(default_factory=dict)
    groups: Mapping[Any, frozenset[str]] = field(default_factory=dict)

    def move(self, group_of: Mapping[str, Any]) -> None:
        """Put each member named in `group_of` into its new group.

        Changed groups are replaced by new sets, so results that were returned earlier stay as they
        were.
        """
        moved = defaultdict[Any, list[str]](list)  # into each group, or out of it
        has_moved = map(ne, group_of.values(), map(self.group_of.get, group_of))
        for name in compress(group_of, has_moved):
            moved[self.group_of.get(name)].append(name)
            moved[group_of[name]].append(name)
        self.group_of |= group_of
        groups = dict(self.groups)
        for group in filter(None, moved):
            if now := frozenset(moved[group]).symmetric_difference(groups.pop(group, _NOBODY)):
                groups[group] = now
        self.groups = groups


def grouped(
    snapshot: Snapshot, classify: Callable[[*_Terms, Member], _Group | None], *terms: *_Terms
) -> Mapping[_Group, frozenset[str]]:
    """Classify the members with a function, and return the names in each group.

    The result is cached, so a later call classifies only the members that have changed.

    Args:
        snapshot: The state whose members are classified.
        classify: Returns the group of a member, or a false value if it is in none. It must be a
            module-level function and not a closure, because it is the key of the cache.
        terms: The first arguments of `classify`. When they change, all members are classified
            again.
    """
    known: _Grouping | None = snapshot.kept.get(classify)
    if known is None or known.terms != terms:
        known = snapshot.kept[classify] = _Grouping(terms)
    members = snapshot.members
    if known.members is not members:
        changed, gone = _differences(snapshot, known.members)
        group_of: Callable[..., _Group | None] = classify
        new_groups = map(partial(group_of, *terms), changed.values())
        known.move(dict(zip(changed, new_groups, strict=True)) | gone)
        known.members = members
    return known.groups


def _differences(
    snapshot: Snapshot, before: Mapping[str, Member]
) -> tuple[Mapping[str, Member], dict[str, None]]:
    """Return, by name, the members that are new or changed since `before`, and the removed ones.

    The result is cached, because several callers usually ask for the same comparison.
    """
    members, last = snapshot.members, snapshot.kept.get(_differences)
    if last is None or last[0] is not before or last[1] is not members:
        # The usual case, in which thousands of lookups can be saved.
        if list(members) == list(before):
            earlier: Iterable[Member | None] = before.values()
            gone = {}
        else:
            earlier, gone = map(before.get, members), dict.fromkeys(before.keys() - members.keys())
        names = compress(members, map(is_not, members.values(), earlier))
        differences = {name: members[name] for name in names}, gone
        last = snapshot.kept[_differences] = (before, members, differences)
    return last[2]


def names_where(
    snapshot: Snapshot, test: Callable[[*_Terms, Member], bool], *terms: *_Terms
) -> frozenset[str]:
    """Return the names for which `test(*terms, member)` is true; see `grouped` for its limits."""
    return grouped(snapshot, test, *terms).get(True, _NOBODY)


def members_where(
    snapshot: Snapshot, test: Callable[[*_Terms, Member], bool], *terms: *_Terms
) -> list[Member]:
    """List the members that `names_where` finds, sorted by name."""
    return by_name(snapshot, names_where(snapshot, test, *terms))


def by_name(snapshot: Snapshot, names: AbstractSet[str]) -> list[Member]:
    """List the members with these names in natural order, in which n2 precedes n10."""
    return list(map(snapshot.members.__getitem__, in_order(snapshot, names)))


def in_order(snapshot: Snapshot, names: AbstractSet[str], most: int | None = None) -> list[str]:
    """Sort names of members naturally (n2 before n10); return the first `most`, or all."""
    if len(names) * _FEW < len(snapshot.members):
        return sorted(names, key=natural_key)[:most]
    return list(islice(filter(names.__contains__, sort_naturally(snapshot.members)), most))


def join_members(snapshot: Snapshot, names: AbstractSet[str], most: int = NAMES_MAX) -> str:
    """Join names of members for a message, such as "n1, n2 and 7 more"."""
    return join_first(in_order(snapshot, names, most), len(names))


@overload
def record_without_turns(snapshot: RolloutSnapshot) -> RolloutRecord: ...
@overload
def record_without_turns(snapshot: FormedSnapshot) -> FormedRecord: ...
@overload
def record_without_turns(snapshot: Snapshot) -> ClusterRecord: ...
def record_without_turns(snapshot: Snapshot) -> ClusterRecord:
    """Return the record without its revision and turns, as a cache key that rarely changes."""
    return _record_without_turns(snapshot)


@once_for_each
def _record_without_turns(snapshot: Snapshot) -> ClusterRecord:
    assert snapshot.record is not None
    rollout = snapshot.record.rollout
    if rollout is not None:
        rollout = replace(
            rollout, turns=(), preparing=(), turn_ended_at_ms=0, turns_done=0, turns_duration_ms=0
        )
    return replace(snapshot.record, revision=0, rollout=rollout)


def by_membership(snapshot: Snapshot) -> Mapping[MembershipState, frozenset[str]]:
    """Return the names of the members, grouped by whether they serve, stand by or are away."""
    return grouped(snapshot, _membership)


@once_for_each
def by_installed(snapshot: Snapshot) -> list[tuple[Version, frozenset[str]]]:
    """List each installed version, oldest first, with the names of its members.

    Different spellings and builds of a version have separate entries.
    """
    groups = grouped(snapshot, _installed)
    return [(Version(*version), groups[version]) for version in sorted(groups)]


def _installed(member: Member) -> tuple[str, str] | None:
    # Every registered member counts, however long it has been silent (R5).
    return member.installed.key, member.installed.text  # mutant: R5
