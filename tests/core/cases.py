"""Cases for the two tables of a rollout, with their facts as plain values.

A case says where it applies, which facts decide it, and what must follow. It is checked in three
ways: the expected row fires wherever the case applies, it fires nowhere else, and it no longer
fires once any deciding fact is reversed. So each case brings its own near misses.
"""

from dataclasses import dataclass, field, replace
from types import SimpleNamespace


@dataclass(frozen=True)
class Case:
    """A situation, and the expected reaction to it. Facts that it does not name are false.

    Attributes:
        where: The states, or the kinds of trouble, in which the case applies.
        deciding: The facts without which the reaction would have another reason, or be another.
        others: Facts that hold as well, but that the case does not depend on.
    """

    where: frozenset
    deciding: dict
    others: dict = field(default_factory=dict)
    expected: object = None

    def given(self, **facts):
        return replace(self, others=facts)

    def then(self, expected):
        return replace(self, expected=expected)

    @property
    def facts(self):
        return {**self.others, **self.deciding}


def when(where, **deciding):
    return Case(frozenset(where), deciding)


def plain(kind, facts, /, **values):
    """Return a stand-in for an instance of `kind`, whose attributes are false unless given."""
    names = {name for name in dir(kind) if not name.startswith("_")}
    assert facts.keys() <= names, f"{kind.__name__} lacks {facts.keys() - names}"
    return SimpleNamespace(**{**dict.fromkeys(names, False), **facts, **values})


def row_of(case, choose):
    """Return the one row that `choose(place, facts)` selects wherever the case applies."""
    first, *others = (choose(place, case.facts) for place in case.where)
    assert first is not None, "no row fires"
    assert all(row is first for row in others), "the case does not lead to one row"
    return first


def places_of(row, facts, everywhere, choose):
    """Return where a row fires with these facts."""
    return {place for place in everywhere if choose(place, facts) is row}


def needless_facts(case, choose):
    """Return the deciding facts that can be reversed without stopping the row of the case."""
    row = row_of(case, choose)
    return [
        name
        for name, value in case.deciding.items()
        if places_of(row, {**case.facts, name: not value}, case.where, choose)
    ]
