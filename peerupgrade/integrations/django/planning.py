"""Decides which operations of a deploy run before it, which wait, and which are refused.

Theory of operation: the migrations are rehearsed on Django's state, without the database. The old
release is taken to use everything that the database has at the start. So nothing waits in an empty
database, in the tables of a new app, or for a field that one deploy both adds and removes.

An operation may need one that waits, for example to reuse the name of its column. The waiting one
then has to run early, which harms the old release and takes the author's consent. The rehearsal
starts over with that knowledge, so that one attempt to deploy names every problem.

A removal cannot wait if that would lose writes, or break the new release. It is then refused, too,
and with the author's consent it runs at once, as with Django alone.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from typing import Any

from django.core.exceptions import FieldError
from django.db import migrations

from peerupgrade.integrations.django.copies import Code
from peerupgrade.integrations.django.defaults import can_fill, has_db_default, keeping_defaults
from peerupgrade.integrations.django.fills import Fills
from peerupgrade.integrations.django.hazards import (
    HOW_TO_RENAME,
    Hazard,
    OldRelease,
    copied,
    dropped_by_code,
    how_to_move,
    restricted,
)
from peerupgrade.integrations.django.history import History, Key, key_of
from peerupgrade.integrations.django.operations import (
    AFTER,
    REMOVALS,
    RENAMES,
    accepts_errors,
    denied_copies,
    flattened,
    is_noop,
    is_opaque,
    labels,
    overlap,
    own_stage,
    stage_of,
    subjects,
)
from peerupgrade.integrations.django.postponed import Postponed, can_abandon
from peerupgrade.integrations.django.schema import (
    Place,
    Schema,
    freed_by,
    place_of,
    schema_of,
    table_of,
)

_TABLE_RENAMES = (migrations.RenameModel, migrations.AlterModelTable)
_UNEXAMINED = "Its effect on the old release was not examined."


@dataclass(frozen=True, slots=True)
class PlannedHazard:
    """A hazard of an operation that would run before the deploy."""

    migration: Any
    operation: Any
    hazard: Hazard

    @property
    def is_refused(self) -> bool:
        """Whether the operation breaks the old release without the consent of its author."""
        return bool(self.hazard.remedy) and not accepts_errors(self.migration, self.operation)

    def __str__(self) -> str:
        return f"{self.migration} ({self.operation.describe()}): {self.hazard.text}"


@dataclass(slots=True)
class Deploy:
    """What `migrate` is going to do while the old release runs.

    Attributes:
        findings: The hazards for the old release.
        early: The operations from earlier deploys that have to run first.
        tables: The tables that the old release uses.
        hastened: The operations that no longer wait if the author accepts the refused ones.
    """

    findings: list[PlannedHazard] = field(default_factory=list)
    early: list[Postponed] = field(default_factory=list)
    tables: set[str] = field(default_factory=set)
    hastened: list[Postponed] = field(default_factory=list)

    @property
    def refused(self) -> list[PlannedHazard]:
        """The findings that stop the deploy."""
        return [one for one in self.findings if one.is_refused]


def plan_deploy(history: History, due: Sequence[Any]) -> Deploy:
    """Plan a deploy. In the due migrations, replace each operation that has to wait."""
    if not due or not history.applied():
        return Deploy()
    waiting = history.waiting()
    early: set[Key] = set()
    needs = []
    while True:
        rehearsal = _Rehearsal(history, early, [one for one in waiting if one.row in early])
        try:
            planned = {one: rehearsal.run(one) for one in history.ordered if one in due}
            break
        except _NeedError as error:
            needs.append(error.finding)
            for one in history.with_needs([error.needed], rehearsal.waiting):
                early.add(one.row)
                one.is_done = True
    for migration, operations in planned.items():
        migration.operations = operations
    for one in waiting:
        one.is_done = False
    return Deploy(
        needs + rehearsal.findings,
        [one for one in waiting if one.row in early],
        {place.table for place in rehearsal.old.places},
        rehearsal.hastened,
    )


def can_wait_instead(connection: Any, due: Sequence[Any], late: Sequence[Any]) -> bool:
    """Return whether a deploy is accepted if some of its migrations get the stage POST_DEPLOY."""
    history = History(connection)  # a plan changes the migrations that it is made from
    for migration in late:
        history.graph.nodes[key_of(migration)].stage = AFTER
    return not plan_deploy(history, [history.graph.nodes[key_of(one)] for one in due]).refused


class _NeedError(Exception):
    def __init__(self, history: History, migration: Any, operation: Any, needed: Postponed) -> None:
        remedy = f"Deploy the release that added {needed.migration} first, and let that run."
        if needed.row in history.applied_migrations:
            remedy = "Deploy again once that has run; `peerupgrade why` says what it waits for."
            if isinstance(needed.operation, REMOVALS):
                remedy += _rollback_advice(history, needed)
        elif needed.migration is migration:
            remedy = "Use another name, or move this operation to a later release."
            nameless = (*REMOVALS, migrations.AlterModelOptions)
            if any(isinstance(one, nameless) for one in flattened(operation)):
                remedy = "Move this operation to a later release."
            elif isinstance(needed.operation, REMOVALS):
                remedy += f" Either way erases the removed values. {HOW_TO_RENAME}"
        for one in flattened(operation):
            table = isinstance(one, migrations.CreateModel) and one.options.get("db_table")
            if table and isinstance(needed.operation, migrations.DeleteModel):
                remedy = f"{how_to_move(table)} The other way erases its rows. {remedy}"
        if is_opaque(operation) and not is_noop(operation):
            remedy += (
                " If the new release works without it, you can let this migration wait, too, with"
                " `stage = Stage.POST_DEPLOY`."
            )
        text = f"It needs {needed}, which should wait until the old release is gone."
        self.finding = PlannedHazard(migration, operation, Hazard(text, remedy))
        self.needed = needed


def _rollback_advice(history: History, removal: Postponed) -> str:
    app = removal.key[0]
    node = history.graph.node_map.get(removal.key)
    if not (earlier := [one.key[1] for one in getattr(node, "parents", ()) if one.key[0] == app]):
        return ""
    command = shlex.join(["manage.py", "migrate", app, max(earlier)])
    return (
        " After a rollback, it never runs. To keep the data in that case, take its migration and"
        f" all later ones back with `{command}`, and then delete both the removal and any"
        " operation that undoes it from your migrations. That command erases all columns and tables"
        " that those migrations have added, so first see them with --plan, and save their values."
    )


class _Rehearsal:
    def __init__(self, history: History, early: set[Key], hastened: list[Postponed]) -> None:
        self._history, self._early = history, early
        self._state = history.state()
        self._initial = self._schema = self._schema_of(self._state)
        self._renamed_back: set[Place] = set()
        self.old = OldRelease(history.connection, set(self._schema.places))
        self.waiting = history.waiting()
        self.findings: list[PlannedHazard] = []
        self.hastened = hastened
        self._done = [(one.migration, one.operation) for one in hastened]
        self._deleted = {
            (migration.app_label, one.name_lower)
            for migration in history.unapplied()
            for one in migration.operations
            if isinstance(one, migrations.DeleteModel)
        }
        self._code = cache(Code)
        self._fills = Fills(history, self._code)

    @cached_property
    def _models(self) -> Any:
        """The models of the new release, in Django's state."""
        return self._history.project_state().models

    def _schema_of(self, state: Any, ignored: Sequence[str] = ()) -> Schema:
        return schema_of(state.apps, self._history.connection, ignored)

    def run(self, migration: Any) -> list[Any]:
        """Rehearse a migration, and return the operations to run in its place."""
        planned, findings = [], []
        for label, operation in zip(
            labels(migration.operations), migration.operations, strict=True
        ):
            if type(operation).__name__ == "PostAddField":
                continue  # this operation of django-syzygy would drop a default that must stay
            postponed = self._postpone(migration, label, operation)
            missed = self._missed_earlier(migration.app_label, operation)
            if postponed and (hazards := self._hasten(postponed)) is not None:
                self.hastened.append(postponed)
                postponed = None
            else:
                hazards = self._step(migration, operation, postponed)
            if not postponed:
                self._done.append((migration, operation))
            findings += [PlannedHazard(migration, operation, one) for one in (*hazards, *missed)]
            planned.append(postponed or operation)
        self.findings += [one for one in findings if not self._is_undone(one)]
        return planned

    def _missed_earlier(self, app: str, operation: Any) -> list[Hazard]:
        """Return the hazards of a removal that the copies of earlier deploys have left behind."""
        found: list[Hazard] = []
        for one in flattened(operation):
            if isinstance(one, REMOVALS) and freed_by(one, app, self._state) & self.old.places:
                name = one.name if isinstance(one, migrations.RemoveField) else ""
                # A model that moves to another app is deleted only in the state.
                if name or one is operation:
                    found += self._fills.before_removal(self._model(app, one), name, self._models)
        return list(dict.fromkeys(found))

    def _hasten(self, one: Postponed) -> list[Hazard] | None:
        """If an operation cannot wait after all, rehearse it now, and return its hazards."""
        harms: list[Hazard] = []
        if one.row not in self._early:
            if not one.is_prepared or one.is_not_null:
                return None
            if not (harms := self._lost_writes(one) or self._rejected_writes(one)):
                return None
        hazards = self._step(one.migration, one.operation, None)
        if harms and not accepts_errors(one.migration, one.operation):
            return harms
        return [Hazard(hazard.text) for hazard in hazards]

    def _lost_writes(self, removal: Postponed) -> list[Hazard]:
        model, operation = self._state.models[removal.model], removal.operation
        name = operation.name if isinstance(operation, migrations.RemoveField) else ""
        place = place_of(model, name) if name else Place(table_of(model))
        if place not in self.old.places:
            return []

        def may_copy(migration: Any, step: Any) -> bool:
            if not is_opaque(step) or copied(place, migration).denial in denied_copies():
                return False
            follows_app = model.app_label in dict(self._history.ancestors(key_of(migration)))
            # If the drop of a copied column waits, the old release's writes after the copy are
            # lost.
            # mutant: copied field
            return self._code(step).may_read(model, name, follows_app=follows_app)

        applied = self._history.applied_migrations
        if found := {one: copied(place, one) for one, step in self._done if may_copy(one, step)}:
            return [Hazard(one.text) if key_of(by) in applied else one for by, one in found.items()]
        # A late copy would overwrite what the new release has written to the new place alone.
        added = self._schema.places.keys() - self.old.places
        names = [one.column for one in added if Place(one.table) not in added]
        names += [
            one.__name__ for table, one in self._schema.tables.items() if Place(table) in added
        ]
        for one in self.waiting:
            if may_copy(one.migration, one.operation) and (
                one.row in applied or self._code(one.operation).may_write(names)
            ):
                # A copy that runs later would overwrite what the new release has written meanwhile.
                # mutant: late copy
                raise _NeedError(self._history, removal.migration, operation, one)
        return []

    def _rejected_writes(self, removal: Postponed) -> list[Hazard]:
        if not (removed := removal.removed_field(self._state)):
            return []

        def drops(step: Any, name: str) -> bool:
            is_named = any(getattr(one, "name", "") == name for one in flattened(step))
            return is_named or (is_opaque(step) and self._code(step).may_drop(name))

        with keeping_defaults(connection := self._history.connection):
            rules = connection.schema_editor().foresee(
                removed.model, removed, lambda name: any(drops(one, name) for _, one in self._done)
            )
        for one in self.waiting:
            if any(drops(one.operation, rule.name) for rule in rules):
                raise _NeedError(self._history, removal.migration, removal.operation, one)
        place = Place(removed.model._meta.db_table, removed.column)
        return [restricted(place, rules)] if rules else []

    def _is_undone(self, finding: PlannedHazard) -> bool:
        """Return whether a hazard ends within its transaction, so that the old release is safe."""
        hazard = finding.hazard
        if not finding.migration.atomic:
            return False
        if hazard.unfilled and (model := self._schema.tables.get(hazard.unfilled.table)):
            fields = model._meta.local_concrete_fields
            return any(
                one.column == hazard.unfilled.column and one.null and not one.has_default()
                for one in fields
            )
        # For a renamed model with db_table, Django renames the table, and then renames it back.
        return hazard.lost in self._renamed_back and hazard.lost in self._schema.places

    def _postpone(self, migration: Any, label: str, operation: Any) -> Postponed | None:
        is_late = stage_of(migration) == AFTER
        if self._can_prepare(migration, operation) and (
            not is_late or isinstance(operation, REMOVALS)
        ):
            postponed = Postponed(migration, label, operation, is_prepared=True)
            postponed.make_way(self._history.added_after(operation))
            postponed.loses_table = postponed.model in self._deleted
            postponed.may_fill = not self._code_before(migration)
            postponed.refuses_null = postponed.may_fill and not (
                own_stage(operation) == AFTER or self._is_awaited(migration.app_label, operation)
            )
            return postponed
        if not is_late and own_stage(operation) != AFTER:
            return None
        app = migration.app_label
        if self._only_drops_default(app, operation) or self._is_needed(app, operation):
            return None
        if (
            is_opaque(operation)
            or self._code_before(migration)
            or not self._is_new(migration.app_label, operation)
        ):
            return Postponed(migration, label, operation, is_prepared=False)
        return None

    def _is_needed(self, app: str, operation: Any) -> bool:
        """Return whether an operation adds a table or a column that the new release selects.

        Such an operation does not wait with its migration. So the stage alone is enough to make a
        migration safe that adds a field and fills it, even if it belongs to a package.
        """
        if isinstance(operation, migrations.AddField):
            model = self._models.get((app, operation.model_name_lower))
            is_mapped = model is not None and operation.name in model.fields
        else:
            is_created = isinstance(operation, migrations.CreateModel)
            is_mapped = is_created and (app, operation.name_lower) in self._models
        return is_mapped and not self._is_awaited(app, operation)

    def _model(self, app: str, operation: Any) -> Any:
        name = getattr(operation, "model_name", None) or getattr(operation, "name", None) or ""
        return self._state.models.get((app, name.lower()))

    def _is_new(self, app: str, operation: Any) -> bool:
        model = self._model(app, operation)
        return model is not None and Place(table_of(model)) not in self.old.places

    def _code_before(self, migration: Any) -> list[Postponed]:
        return [one for one in self.waiting if self._history.may_affect(one, key_of(migration))]

    def _is_awaited(self, app: str, operation: Any) -> bool:
        """Return whether a waiting operation concerns the same field or model."""
        own = subjects(operation, app)
        return any(overlap(own, one.subjects) for one in self.waiting)

    def _can_prepare(self, migration: Any, operation: Any) -> bool:
        """Return whether an operation removes or restricts something in use, and can wait."""
        app = migration.app_label
        model = self._model(app, operation)
        if not model or not isinstance(operation, (*REMOVALS, migrations.AlterField)):
            return False
        is_stored = operation.allow_migrate_model(
            self._history.connection.alias, self._state.apps.get_model(app, model.name)
        )
        used = self._schema.places if self._code_before(migration) else self.old.places
        is_awaited = self._is_awaited(app, operation)
        if isinstance(operation, migrations.DeleteModel):
            return is_awaited or (is_stored and Place(table_of(model)) in used)
        if not is_stored or not (old := model.fields.get(operation.name)):
            return False
        is_used = is_awaited or place_of(model, operation.name) in used
        if isinstance(operation, migrations.AlterField):
            new = operation.field
            return is_used and old.null and not (new.null or new.many_to_many or new.primary_key)
        # A primary key cannot allow NULL, so its removal can wait only if the whole model goes.
        if old.primary_key:
            return is_used and (app, model.name_lower) not in self._models
        return is_used and can_abandon(old)

    def _only_drops_default(self, app: str, operation: Any) -> bool:
        """Recognize django-syzygy's second half of an added field. The default is kept anyway."""
        model = self._model(app, operation)
        if not model or not isinstance(operation, migrations.AlterField):
            return False
        old, new = model.fields.get(operation.name), operation.field
        if old is None or not has_db_default(old) or has_db_default(new):
            return False
        ignored = dict.fromkeys(("default", "db_default", *old.non_db_attrs))
        return (
            type(old) is type(new)
            and old.deconstruct()[3] | ignored == new.deconstruct()[3] | ignored
        )

    def _step(self, migration: Any, operation: Any, postponed: Postponed | None) -> list[Hazard]:
        """Advance the state by one operation, and return its hazards."""
        hazards = []
        if not postponed or postponed.is_prepared:
            app, before = migration.app_label, self._schema
            if not (needed := self._needed_for_state(migration, operation, postponed)):
                try:
                    hazards = self._advance(app, operation, postponed)
                    needed = self._needed_for_tables(migration, operation, before, hazards)
                except FieldError as error:  # a parent and its child would both have a field
                    if not (needed := self._needed_for_clash(str(error).lower())):
                        raise
            if needed:
                raise _NeedError(self._history, migration, operation, needed)
            if is_opaque(operation) and self._may_touch_old_tables(migration):
                hazards += self._of_code(migration, operation, hazards)
        if postponed:
            if postponed.is_not_null and not can_fill(operation.field):
                hazards.append(Hazard("It has no default, so it will fail while any row has NULL."))
            self.waiting.append(postponed)
        return hazards

    def _of_code(self, migration: Any, operation: Any, known: list[Hazard]) -> list[Hazard]:
        """Return the hazards of code or SQL that Django's state does not show."""
        dropped = set(self._code(operation).dropped())
        lost = {one for one in self.old.places if Place(*map(str.lower, one)) in dropped}
        self.old.places -= lost
        hazards = [dropped_by_code(one) for one in sorted(lost - {one.lost for one in known})]
        # Once a table has lost a column, the old release's writes fail, so none of them is missed.
        broken = {Place(one.table) for one in self._initial.places.keys() - self.old.places}
        if new := self._schema.places.keys() - self._initial.places.keys() - self.old.places:
            written = self.old.places - broken
            hazards += self._fills.of_new_columns(migration, operation, self._state, written, new)
        return hazards or [Hazard(_UNEXAMINED)]

    def _needed_for_clash(self, message: str) -> Postponed | None:
        removals = (one for one in self.waiting if isinstance(one.operation, REMOVALS))
        return next((one for one in removals if repr(one.operation.name_lower) in message), None)

    def _may_touch_old_tables(self, migration: Any) -> bool:
        ancestors = self._history.ancestors(key_of(migration))
        return not ancestors.isdisjoint(self._history.applied_migrations)

    def _advance(self, app: str, operation: Any, postponed: Postponed | None) -> list[Hazard]:
        # While a model moves to another app, both apps have a model for the same table. The other
        # model, its twin, would hide a change of that table.
        models, own = self._state.models, {one[:2] for one in subjects(operation, app) if one.part}
        tables = {table_of(models[key]) for key in own & models.keys()}
        twins = [".".join(key) for key in models.keys() - own if table_of(models[key]) in tables]
        before, real = self._schema_of(self._state, twins) if twins else self._schema, None
        if isinstance(operation, migrations.SeparateDatabaseAndState) and not is_opaque(operation):
            real = self._state.clone()
            for inner in operation.database_operations:
                inner.state_forwards(app, real)
        self._state = self._state.clone()  # the models of `before` must stay as they are
        (postponed or operation).state_forwards(app, self._state)
        self._schema = self._schema_of(self._state)
        after = self._schema_of(real or self._state, twins) if real or twins else self._schema
        hazards = list(self.old.hazards(operation, before, after))
        if isinstance(operation, _TABLE_RENAMES):
            return self._follow_rename(before, after, hazards)
        self.old.places -= {hazard.lost for hazard in hazards}
        return hazards

    def _follow_rename(self, before: Schema, after: Schema, hazards: list[Hazard]) -> list[Hazard]:
        """Keep protecting tables under their new names, because they may get the old ones back."""
        added = after.places.keys() - before.places.keys()
        absent = self.old.places - after.places.keys()
        incomplete = {place.table for place in absent}
        self._renamed_back |= {place for place in added if place.table not in incomplete}
        if hazards:
            columns = {place.column for place in absent if place in before.places}
            self.old.places |= {place for place in added if place.column in columns}
        return [hazard for hazard in hazards if hazard.lost in self._initial.places]

    def _needed_for_state(
        self, migration: Any, operation: Any, postponed: Postponed | None
    ) -> Postponed | None:
        """Return a waiting operation that cannot change places with this one."""
        if postponed and isinstance(operation, REMOVALS) and not postponed.alias:
            return None  # a removal that waits frees no name, so its order does not matter
        loses_name = any(isinstance(one, RENAMES + REMOVALS) for one in flattened(operation))
        # This operation may remove a name that the waiting code uses, or need that code's results.
        # mutant: skipped release
        if (loses_name or is_opaque(operation)) and (code := self._code_before(migration)):
            return code[0]
        own = subjects(operation, migration.app_label)
        if isinstance(operation, migrations.AlterModelOptions) and not operation.options.get(
            "managed", True
        ):
            # Django would skip whatever still waits for this model.
            key = (migration.app_label, operation.name_lower)
            for one in self.waiting:
                if any(subject.part and subject[:2] == key for subject in one.subjects):
                    return one
        # An operation that was prepared blocks only those that remove, rename or create a name.
        is_naming = loses_name or any(
            isinstance(one, migrations.CreateModel) for one in flattened(operation)
        )
        candidates = (one for one in self.waiting if is_naming or not one.is_prepared)
        return next((one for one in candidates if overlap(own, one.subjects)), None)

    def _needed_for_tables(
        self, migration: Any, operation: Any, before: Schema, hazards: list[Hazard]
    ) -> Postponed | None:
        """Return a waiting operation that must run first, to free a name or to prepare the data."""
        if hazards and (code := self._code_before(migration)):
            return code[0]
        taken = {
            place for place in self._schema.places - before.places if self._schema.places[place] > 1
        }
        broken = (
            subjects(operation, migration.app_label)
            if any(one.remedy for one in hazards)
            else set()
        )
        for one in self.waiting:
            if (taken and taken & one.places(self._state)) or overlap(broken, one.subjects):
                return one
        return None
