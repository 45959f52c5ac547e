"""Describes the tables that a set of models stands for. The database is not asked."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Container, Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

from django.db import DEFAULT_DB_ALIAS, connections, migrations, models, router
from django.db.backends.utils import strip_quotes, truncate_name

_FAMILIES = {
    "text": re.compile(r"varchar|char|text|citext"),
    "number": re.compile(r"(smallint|integer|bigint)( unsigned)?|numeric|decimal|real|double.*"),
}


class Place(NamedTuple):
    """A column, or without `column` a table or an index. Only one thing can have such a name."""

    table: str
    column: str = ""

    def __str__(self) -> str:
        return (
            f"the column {self.table}.{self.column}" if self.column else f"the table {self.table}"
        )


@dataclass(frozen=True, slots=True)
class Schema:
    """The models at one point of the history of migrations.

    Attributes:
        tables: The model of each table, including the tables of many-to-many fields.
        places: How many models, fields or indexes claim each name.
    """

    tables: dict[str, Any]
    places: Counter[Place]


def stored_models(apps: Any, connection: Any) -> Iterator[Any]:
    """Yield the models for which migrations create a table in this database."""
    for model in apps.get_models(include_auto_created=True):
        owner = model._meta.auto_created or model
        if owner._meta.can_migrate(connection) and router.allow_migrate_model(
            connection.alias, owner
        ):
            yield model


def schema_of(apps: Any, connection: Any, ignored: Container[str] = ()) -> Schema:
    """Return the schema of a registry of models, without the models that have these labels."""
    schema = Schema({}, Counter())
    for model in stored_models(apps, connection):
        meta = model._meta
        if (meta.auto_created or model)._meta.label_lower in ignored:
            continue
        schema.tables[meta.db_table] = model
        schema.places.update(Place(meta.db_table, column) for column in ("", *columns_of(model)))
        schema.places.update(Place(index.name) for index in (*meta.indexes, *meta.constraints))
    return schema


def columns_of(model: Any) -> list[str]:
    """Return the names of the columns in the model's own table."""
    return [field.column for field in model._meta.local_concrete_fields]


def family(field: Any, connection: Any) -> str:
    """Return a name that is equal for the types which accept each other's ordinary values."""
    if isinstance(field, models.ForeignKey):
        return family(field.target_field, connection)
    if isinstance(field, models.JSONField | models.UUIDField):  # SQLite stores both as text
        return str(field.get_internal_type())
    name = re.sub(r"\(.*\)", "", field.db_type(connection) or "")
    return next((group for group, names in _FAMILIES.items() if names.fullmatch(name)), name)


def table_of(model: Any) -> str:
    """Return the table of a model in Django's state, without the cost of building its class."""
    return model.options.get("db_table") or _shortened(f"{model.app_label}_{model.name_lower}")


def place_of(model: Any, name: str) -> Place:
    """Return the column of a field in Django's state, or the table of a many-to-many field."""
    field = model.fields[name].clone()
    if field.many_to_many:
        usual = _shortened(f"{strip_quotes(table_of(model))}_{name}")
        return Place(getattr(field, "db_table", None) or usual)
    field.set_attributes_from_name(name)
    return Place(table_of(model), field.column or name)


def _shortened(name: str) -> str:
    return str(truncate_name(name, connections[DEFAULT_DB_ALIAS].ops.max_name_length()))


def freed_by(operation: Any, app: str, state: Any) -> set[Place]:
    """Return the names in the database that an operation frees if it runs in this state."""
    if isinstance(operation, migrations.SeparateDatabaseAndState):
        return {one for step in operation.database_operations for one in freed_by(step, app, state)}
    if not isinstance(operation, migrations.RemoveField | migrations.DeleteModel):
        return set()
    model = state.models.get((app, getattr(operation, "model_name", operation.name).lower()))
    if not model or model.options.get("proxy") or not model.options.get("managed", True):
        return set()
    if isinstance(operation, migrations.RemoveField):
        return {place_of(model, operation.name)} if operation.name in model.fields else set()
    indexes = (*model.options["indexes"], *model.options["constraints"])
    fields = {place_of(model, name) for name in model.fields}
    return {Place(table_of(model)), *fields, *(Place(index.name) for index in indexes)}
