"""Finds the columns that this process maps with SQLAlchemy's ORM.

An ORM selects and inserts every column that a model maps, whether or not the program uses it. So no
gate can protect a program from the removal of such a column.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable
from dataclasses import dataclass

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Name


@dataclass(frozen=True, slots=True)
class MappedColumn:
    """A column that a model maps."""

    model: str
    schema: str | None
    table: str
    column: str
    is_optional: bool

    @property
    def name(self) -> Name:
        """The name by which the column is compared with a revision's footprint."""
        return Name.of(self.table, self.column, self.schema)

    def __str__(self) -> str:
        return f"the model {self.model} still maps {self.table}.{self.column}"


def mapped_columns(ignored_modules: Collection[str]) -> set[MappedColumn]:
    """Return the columns of all imported models, except those that revisions define."""
    orm = sys.modules.get("sqlalchemy.orm.mapper")
    registries = orm._all_registries() if orm else ()  # noqa: SLF001 - there is no public list
    return {
        MappedColumn(
            mapper.class_.__name__,
            column.table.schema,
            column.table.name,
            column.name,
            bool(column.nullable),
        )
        for registry in registries
        for mapper in registry.mappers
        if mapper.class_.__module__ not in ignored_modules
        for column in mapper.columns
        if isinstance(column, sa.Column) and isinstance(column.table, sa.Table)
    }


def allows_null(connection: sa.Connection, name: Name) -> bool | None:
    """Return whether a column of the database allows NULL; None if there is no such column."""
    inspector, (schema, _, table) = sa.inspect(connection), name.table.rpartition(".")
    schemas = [one for one in inspector.get_schema_names() if one.lower() == schema]
    answers = (
        column["nullable"]
        for place in (schemas if schema else [None])
        for found in inspector.get_table_names(place)
        if found.lower() == table
        for column in inspector.get_columns(found, place)
        if column["name"].lower() == name.column
    )
    return next(answers, None)


def existing(connection: sa.Connection, columns: Iterable[MappedColumn]) -> set[MappedColumn]:
    """Return the mapped columns that the database has now."""
    inspector, wanted = sa.inspect(connection), set(columns)
    tables = sorted({column.table for column in wanted})
    schemas = {column.schema for column in wanted} & {None, *inspector.get_schema_names()}
    found = {
        (schema, table, column["name"])
        for schema in schemas
        for (_, table), listed in inspector.get_multi_columns(schema, tables).items()
        for column in listed
    }
    return {column for column in wanted if (column.schema, column.table, column.column) in found}
