"""An operation that waits until the old release is gone, although its migration counts as applied.

Theory of operation: `Postponed` takes the place of the operation in its migration. Instead of the
operation, it runs a preparation that suits both releases:

    RemoveField      The column allows NULL, and a relation loses its constraint.
    DeleteModel      The relations of the model lose their constraints.
    AlterField       Everything but NOT NULL is applied.
    any other one    Nothing. It waits only because its author has said so.

Django's state therefore describes the tables as they really are. That matters on SQLite, where
Django rebuilds a table from its state, and would lose a column that the state lacks. It also lets
Django take a migration back without losing the data that has waited.

Each waiting operation has a row in Django's table of migrations, written in the transaction of its
migration. Django ignores the row, because it names no installed app.
"""

from __future__ import annotations

from contextlib import nullcontext
from copy import copy
from typing import Any

from django.core.management import CommandError
from django.db import migrations, models
from django.db.migrations.operations.base import Operation
from django.db.migrations.recorder import MigrationRecorder
from django.db.migrations.utils import resolve_relation

from peerupgrade.integrations.django.catalog import asking, casualties
from peerupgrade.integrations.django.defaults import can_fill
from peerupgrade.integrations.django.hazards import restricted
from peerupgrade.integrations.django.operations import Subject, subjects, targets
from peerupgrade.integrations.django.schema import Place, freed_by, place_of, table_of
from peerupgrade.integrations.django.sqlite import keeping_hand_made

ROW_PREFIX = "peerupgrade:"


class Postponed(Operation):
    """Stands in for an operation of a migration.

    Attributes:
        key: The app and the name of the migration.
        row: The app and the name of its row in Django's table.
        is_prepared: Whether it has a preparation, instead of waiting as a whole.
        is_done: Whether it has run. It then changes the state as the operation does.
        is_hidden: Whether code in migrations is kept from following the removed relations.
        alias: The name of a removed field in the state, if a later operation reuses its name.
        may_fill: Whether NULL may be replaced by the default before the deploy.
        refuses_null: Whether a NULL that no default replaces stops the deploy.
        loses_table: Whether the same deploy deletes the model, so that no rows are inserted.
        subjects: What it changes or refers to. It is complete only after `state_forwards`.
        loosened: The relations that lose their constraints, as they were. `_preparation` sets it.
        drops_required: Whether it removes a column that was NOT NULL. `_preparation` sets it.
    """

    def __init__(self, migration: Any, label: str, operation: Any, *, is_prepared: bool) -> None:
        self.migration, self.operation, self.is_prepared = migration, operation, is_prepared
        self.key: tuple[str, str] = (migration.app_label, migration.name)
        self.row = (f"{ROW_PREFIX}{migration}", f"{label} {'prepared' if is_prepared else 'whole'}")
        self.is_done, self.is_hidden, self.may_fill, self.alias = False, True, True, ""
        self.refuses_null = self.loses_table = self.drops_required = False
        self.loosened: dict[str, Any] = {}
        self.subjects = subjects(operation, migration.app_label)

    def __str__(self) -> str:
        return f"{self.migration} ({self.operation.describe()})"

    def describe(self) -> str:
        """Return the line for `migrate --plan`."""
        return f"After the deploy: {self.operation.describe()}"

    @property
    def model(self) -> tuple[str, str]:
        """The app and the name of the model, for an operation on a field or a whole model."""
        return self.key[0], getattr(self.operation, "model_name", self.operation.name).lower()

    @property
    def is_not_null(self) -> bool:
        """Whether only the NOT NULL of an altered field waits."""
        return self.is_prepared and isinstance(self.operation, migrations.AlterField)

    def make_way(self, added: set[Subject]) -> None:
        """Give a removed field an alias, if a later operation adds a field of the same name."""
        if (
            self.is_prepared
            and isinstance(self.operation, migrations.RemoveField)
            and self.subjects & added
        ):
            self.alias = f"{self.operation.name}_until_{self.key[1]}".replace("__", "_")
            self.subjects = {Subject(*self.model, self.alias)}

    def state_forwards(self, app_label: str, state: Any) -> None:
        """Change Django's state as the database was changed."""
        for step in [self.operation] if self.is_done else self._preparation(state):
            step.state_forwards(app_label, state)

    def database_forwards(self, app_label: str, editor: Any, before: Any, after: Any) -> None:
        """Run the preparation, and record that the operation waits."""
        if problem := self.unfillable_rows(editor.connection, before):
            raise CommandError(problem)
        if steps := self._preparation(before):
            if editor.connection.vendor == "postgresql":
                editor.connection.check_constraints()  # pending checks would forbid ALTER TABLE
            with keeping_hand_made(editor, set()):
                if (field := self.removed_field(before)) and (
                    rules := editor.abandon(field.model, field)
                ):
                    hazard = restricted(Place(field.model._meta.db_table, field.column), rules)
                    raise CommandError(f"{self}: {hazard.text} {hazard.remedy}")
                migrations.SeparateDatabaseAndState(steps).database_forwards(
                    app_label, editor, before, after
                )
        if self.is_not_null and self.may_fill:
            self.fill(editor, after)
        MigrationRecorder(editor.connection).record_applied(*self.row)

    def removed_field(self, before: Any) -> Any:
        """Return the field whose column the new release's inserts will leave out; or None."""
        if self.loses_table or not isinstance(self.operation, migrations.RemoveField):
            return None
        field = before.apps.get_model(*self.model)._meta.get_field(self.operation.name)
        return None if field.many_to_many else field

    def unfillable_rows(self, connection: Any, before: Any) -> str:
        """Say why Django alone would fail to make the field required; "" if it would not.

        No release should start on rows that it cannot use.
        """
        if not (self.is_not_null and self.refuses_null):
            return ""
        model = before.models.get(self.model)
        if model is None or self.operation.name not in model.fields:
            return ""  # an earlier migration that is not applied yet adds the field
        if can_fill(self.operation.field) or not self.has_null(connection, before):
            return ""
        return (
            f"{self} makes the field required, but some rows have NULL in"
            f" {place_of(model, self.operation.name)}. Give the field a default in this migration,"
            " or fill those rows first."
        )

    def database_backwards(self, app_label: str, editor: Any, after: Any, before: Any) -> None:
        """Take the preparation back."""
        steps = migrations.SeparateDatabaseAndState(self._preparation(before))
        steps.database_backwards(app_label, editor, after, before)

    def finish(self, editor: Any, before: Any, after: Any, final: Any) -> None:
        """Run the operation, which leads from the state `before` to `after`.

        In the state `final`, all waiting operations are done.
        """
        if self.is_not_null:
            if self.is_overruled(final):
                return
            self.fill(editor, before)
            if editor.connection.vendor == "postgresql":
                editor.connection.check_constraints()  # pending checks would forbid ALTER TABLE
        dropped = self.places(before)
        # Django drops with CASCADE, and a view may have been created while the operation waited.
        if problem := casualties(editor.connection, dropped):
            raise CommandError(f"{self} cannot run as long as {problem}")
        with keeping_hand_made(editor, dropped) if self.is_prepared else nullcontext():
            self.remainder.database_forwards(self.key[0], editor, before, after)

    @property
    def remainder(self) -> Any:
        """The operation that is left to run. It names the field by its alias, if there is one."""
        if self.alias:
            return migrations.RemoveField(self.operation.model_name, self.alias)
        return self.operation

    def is_overruled(self, final: Any) -> bool:
        """Return whether a later migration removes the required field, or allows NULL again."""
        model = final.models.get(self.model)
        field = model and model.fields.get(self.operation.name)
        return bool(not field or field.null)

    def has_null(self, connection: Any, state: Any) -> bool:
        """Return whether a row has NULL in the field that becomes required."""
        place = place_of(state.models[self.model], self.operation.name)
        table, column = map(connection.ops.quote_name, place)
        return bool(asking(connection)(f"SELECT 1 FROM {table} WHERE {column} IS NULL LIMIT 1"))  # noqa: S608

    def fill(self, editor: Any, state: Any) -> None:
        """Give its default to the rows with NULL in the field that becomes required."""
        editor.fill(*self._required_field(state))

    def _required_field(self, state: Any) -> tuple[Any, Any]:
        model = state.apps.get_model(*self.model)
        field = copy(model._meta.get_field(self.operation.name))
        field.null, field.default = False, self.operation.field.default
        vars(field).pop("_get_default", None)  # Django's cache
        return model, field

    def places(self, state: Any) -> set[Place]:
        """Return the names in the database that the operation will free."""
        return freed_by(self.remainder, self.key[0], state)

    def tables(self, state: Any) -> list[str]:
        """Return the tables that the operation is known to alter or to drop."""
        if freed := self.places(state):
            names = {table_of(one) for one in state.models.values()}
            return sorted({one.table for one in freed if len(freed) == 1 or one.table in names})
        keys = {one[:2] for one in self.subjects if one.part} & state.models.keys()
        stored = (state.models[key] for key in keys)
        return sorted(table_of(one) for one in stored if one.options.get("managed", True))

    def _preparation(self, state: Any) -> list[Any]:
        if not self.is_prepared:
            return []
        operation, model = self.operation, state.models[self.model]
        if isinstance(operation, migrations.AlterField):
            field = operation.field.clone()
            field.null = True
            return [
                migrations.AlterField(model.name, operation.name, field, operation.preserve_default)
            ]
        if isinstance(operation, migrations.RemoveField):
            return self._abandon_field(model, operation.name)
        bases = (
            resolve_relation(base, *self.model) for base in model.bases if isinstance(base, str)
        )
        self.subjects |= {Subject(app, name, "") for app, name in bases}
        self.subjects |= targets(model.fields.values(), *self.model)
        self.loosened = {name: one for name, one in model.fields.items() if _is_enforced(one)}
        return [
            migrations.AlterField(model.name, name, self._unconstrained(field))
            for name, field in model.fields.items()
            if _has_constraint(field)
        ]

    def _abandon_field(self, model: Any, name: str) -> list[Any]:
        field = self._unconstrained(model.fields[name])
        self.subjects |= targets([field], *self.model)
        if _is_enforced(model.fields[name]):
            self.loosened = {self.alias or name: model.fields[name]}
        if not (field.many_to_many or field.primary_key or getattr(field, "generated", False)):
            self.drops_required, field.null = not field.null, True
            if field.unique:
                field.db_default = models.NOT_PROVIDED
        steps = [migrations.AlterField(model.name, name, field)]
        if self.alias:
            renamed, place = field.clone(), place_of(model, name)
            renamed.db_table, renamed.db_column = place.table, place.column or None
            swap = [
                migrations.RemoveField(model.name, name),
                migrations.AddField(model.name, self.alias, renamed),
            ]
            steps.append(migrations.SeparateDatabaseAndState(state_operations=swap))
        return steps

    def _unconstrained(self, field: Any) -> Any:
        if not _has_constraint(field):
            return field.clone()
        *_, args, options = field.deconstruct()
        options["db_constraint"] = False
        if self.is_hidden:
            options |= {"related_name": "+", "related_query_name": None}
            if "on_delete" in options:
                options["on_delete"] = models.DO_NOTHING
        return type(field)(*args, **options)


def can_abandon(field: Any) -> bool:
    """Return whether the column or table of a field can stay, although no model fills it."""
    if field.many_to_many:
        return _has_constraint(field)  # with `through`, the table belongs to another model
    optional = field.clone()
    optional.null = True
    return bool(optional.clone().null)  # the class of a field may insist on NOT NULL


def _has_constraint(field: Any) -> bool:
    if isinstance(field, models.ManyToManyField):
        return not field.remote_field.through
    return isinstance(field, models.ForeignKey)


def _is_enforced(field: Any) -> bool:
    holder = field.remote_field if field.many_to_many else field
    return _has_constraint(field) and bool(holder.db_constraint)
