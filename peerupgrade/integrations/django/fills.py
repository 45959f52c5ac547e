"""Finds the data migrations that fill a new field from an older one while the old release writes.

Such code sees only the rows that exist when it runs. The old release then saves an order, the new
column gets its default, and the value is lost as soon as a later release drops the old column.

The deploy that adds a column and fills it is therefore refused. That cannot cover a field that an
earlier deploy has added, because the running release may write both fields by then. So the applied
migrations are searched again before the old field goes, while it still has every value.

Code that gives all rows a constant or a random token reads no other field, and is accepted. So is
code whose author has chosen a stage, or has written a trigger that keeps the new column up to date.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Container, Iterator
from typing import Any, NamedTuple

from django.db import migrations
from django.db.migrations.state import ProjectState

from peerupgrade.integrations.django.copies import Code, own_classes
from peerupgrade.integrations.django.hazards import Hazard, denial_of, filled_early, fills_early
from peerupgrade.integrations.django.history import History, key_of, original
from peerupgrade.integrations.django.operations import (
    AFTER,
    accepts_errors,
    denied_copies,
    flattened,
    is_opaque,
    own_stage,
    stage_of,
    targets,
)
from peerupgrade.integrations.django.schema import Place, place_of, table_of


class Field(NamedTuple):
    """A field of a model in Django's state."""

    app: str
    model: str
    name: str

    def place(self, state: Any) -> Place:
        """Return the field's column, or the table of a many-to-many field."""
        return place_of(state.models[self[:2]], self.name)


def _fields_of(state: Any) -> Iterator[Field]:
    """Yield the fields that hold data of their own. A primary key only tells the rows apart."""
    for model in state.models.values():
        for name, one in model.fields.items():
            is_derived = getattr(one.remote_field, "through", None) or getattr(one, "generated", 0)
            if not (one.primary_key or is_derived):
                yield Field(model.app_label, model.name_lower, name)


class Fills:
    """Searches the migrations of one history.

    Args:
        history: The migrations.
        code: Makes a `Code`. The search is slow, so the function should have a cache.
    """

    def __init__(self, history: History, code: Callable[..., Code]) -> None:
        self._history, self._code = history, code

    def of_new_columns(
        self,
        migration: Any,
        operation: Any,
        state: Any,
        old: Container[Place],
        new: Container[Place],
    ) -> Iterator[Hazard]:
        """Yield a hazard for each place in `new` that code may fill from those in `old`."""
        places = {one: one.place(state) for one in _fields_of(state)}
        sources = [one for one, place in places.items() if place in old]
        followed = dict(self._history.ancestors(key_of(migration)))
        for target, place in places.items():
            model = state.models[target[:2]]
            if place not in new or Place(table_of(model)) not in old:
                continue
            code = self._code(operation, own_classes(model))
            if not code.may_fill(
                model,
                target.name,
                follows_app=target.app in followed,
                is_in_app=target.app == migration.app_label,
            ):
                continue
            read = [places[one] for one in sources if _reads(code, state, one, target)]
            own = [one for one in read if one.table == place.table]
            if not own and _means_namesake(code, state, target):
                continue
            read = own or read
            if (read or code.is_obscure) and not self._is_excused(migration, place):
                yield fills_early(migration, place, read, can_wait=_can_wait(migration))

    def before_removal(self, model: Any, name: str, kept: Any) -> Iterator[Hazard]:
        """Yield a hazard for each applied migration whose copy of a removed field has missed rows.

        Without a `name`, the whole model is removed. `kept` has the models of the new release.

        Only code that spells both fields counts here. Otherwise a single helper class in an old
        migration would hold up every removal for good.
        """
        removed = place_of(model, name) if name else Place(table_of(model))
        # The first copy into each field, or None if that field is known to be complete.
        first: dict[Place, Any] = {}
        for migration, operation, target in self._copies(model, name):
            if target[:2] not in kept or target.name not in kept[target[:2]].fields:
                continue
            place = place_of(kept[target[:2]], target.name)
            is_late = AFTER in (stage_of(migration), own_stage(operation))
            if is_late or accepts_errors(migration, operation):
                first[place] = None
            elif denial_of(migration, removed) not in denied_copies():
                first.setdefault(place, migration)
        filled = defaultdict(list)
        for place, migration in first.items():
            if migration is not None and not self._is_excused(migration, place):
                filled[migration].append(place)
        for migration, places in filled.items():
            yield filled_early(migration, places, removed)

    def _copies(self, model: Any, name: str) -> Iterator[tuple[Any, Any, Field]]:
        """Yield the applied code that names a removed field, each time with a younger field."""
        key = model.app_label, model.name_lower
        state = ProjectState(real_apps=self._history.unmigrated_apps)
        older: set[Field] = set()

        def sources() -> list[Field]:
            names = state.models[key].fields if key in state.models else ()
            return [Field(*key, one) for one in names if name in ("", one)]

        for applied in self._history.applied():
            for migration in self._history.parts_of(applied) or [applied]:
                for operation in map(original, migration.operations):
                    operation.state_forwards(migration.app_label, state)
                    if not (older and is_opaque(operation) and sources()):
                        continue
                    code = self._code(operation, own_classes(state.models[key]))
                    followed = dict(self._history.ancestors(key_of(applied)))
                    for target in sorted(set(_fields_of(state)) - older):
                        is_kept = bool(name) or target[:2] != key
                        is_reached = {key[0], target.app} <= followed.keys()
                        if is_kept and is_reached and _copies_into(code, state, sources(), target):
                            yield migration, operation, target
                # The fields that came in one migration with the removed field are no younger.
                older = (older or set(_fields_of(state))) if sources() else set()

    def _is_excused(self, migration: Any, target: Place) -> bool:
        """Return whether the user denies a copy into this column, or a trigger keeps it filled."""
        if denial_of(migration, target) in denied_copies():
            return True
        codes = [
            self._code(operation)
            for one in self._history.ordered
            if stage_of(one) != AFTER
            for operation in map(original, one.operations)
            if is_opaque(operation)
        ]
        # In PostgreSQL, the trigger names the table, and its function names the column.
        return all(
            any(code.has_trigger and code.spells(name) for code in codes) for name in target if name
        )


def _copies_into(code: Code, state: Any, sources: list[Field], target: Field) -> bool:
    model = state.models[target[:2]]
    is_named = code.spells_field(model, target.name) and code.spells_model(model)
    return is_named and any(_reads(code, state, one, target) for one in sources)


def _reads(code: Code, state: Any, source: Field, target: Field) -> bool:
    """Return whether code that fills `target` names `source` in a model that it can reach."""
    model, filled = state.models[source[:2]], state.models[target[:2]]
    if model.fields[source.name].primary_key:
        return False
    if model is filled or code.spells_model(model):
        return code.spells_field(model, source.name)
    # The fields of a parent model are attributes of its child.
    keys = [one for one in filled.fields.values() if one.primary_key]
    if any(one[:2] == source[:2] for one in targets(keys, *target[:2])):
        return code.spells_field(model, source.name)
    relation = model.fields[source.name]
    if any(one[:2] == target[:2] for one in targets([relation], *source[:2])):
        return code.spells(relation.remote_field.related_name or f"{source.model}_set")
    return False


def _means_namesake(code: Code, state: Any, target: Field) -> bool:
    """Return whether code that reads nothing of the target's model means another model's field.

    To copy a field into one of the same name, code has to follow a relation between the models.
    """
    named = [
        model
        for key, model in state.models.items()
        if key != target[:2] and code.spells_model(model)
    ]
    is_linked = any(
        one[:2] == target[:2]
        for model in named
        for one in targets(model.fields.values(), model.app_label, model.name_lower)
    )
    return not (code.is_obscure or is_linked) and any(target.name in one.fields for one in named)


def _can_wait(migration: Any) -> bool:
    """Return whether the new release has its columns even if this migration is postponed."""
    return not any(
        inner is not operation and isinstance(inner, migrations.AddField | migrations.CreateModel)
        for operation in migration.operations
        for inner in flattened(operation)
    )
