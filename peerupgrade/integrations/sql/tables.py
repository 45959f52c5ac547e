"""Lists the tables and columns that a database has, under the names that footprints use."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Name

# A partition is left out, because programs know only its parent.
_COLUMNS = """
    SELECT nspname::text, relname::text, attname::text, relkind IN ('v', 'm'),
        coalesce(attnum = ANY(conkey), false)
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        JOIN pg_attribute ON attrelid = pg_class.oid AND attnum > 0 AND NOT attisdropped
        LEFT JOIN pg_constraint ON conrelid = pg_class.oid AND contype = 'p'
    WHERE relkind IN ('r', 'p', 'v', 'm') AND NOT relispartition
        AND lower(nspname) = ANY(CAST(:schemas AS text[]))"""


@dataclass(frozen=True, slots=True)
class Tables:
    """The tables and views of a database at one moment.

    Attributes:
        columns: The names of the columns of each table or view.
        keys: The columns that belong to a primary key.
        views: The names of the views.
        search_path: The schemas whose tables need no prefix, on PostgreSQL.
    """

    columns: dict[str, set[str]]
    keys: set[Name]
    views: set[str]
    search_path: list[str]

    @classmethod
    def read(
        cls, connection: sa.Connection, words: Collection[str], like: Tables | None = None
    ) -> Tables:
        """Read the default schemas, and those that are among `words`.

        With `like`, the default schemas are those of that earlier reading.
        """
        if connection.dialect.name != "postgresql":
            found, rows = cls({}, set(), set(), []), list(_inspected(connection))
        else:
            path = sa.text("SELECT CAST(unnest(current_schemas(false)) AS text)")
            found = cls({}, set(), set(), like.search_path if like else [*connection.scalars(path)])
            schemas = [*map(str.lower, found.search_path), *words]
            rows = [(*row,) for row in connection.execute(sa.text(_COLUMNS), {"schemas": schemas})]
        for schema, table, column, is_view, is_key in rows:
            prefixes = [None] * (schema is None or schema in found.search_path)
            for prefix in (*prefixes, *[schema] * (str(schema).lower() in words)):
                name = Name.of(table, column, prefix)
                found.columns.setdefault(name.table, set()).add(name.column)
                found.keys.update([name] * is_key)
                found.views.update([name.table] * is_view)
        return found

    def __contains__(self, name: Name) -> bool:
        return name.table in self.columns and name.column in {"", *self.columns[name.table]}

    def beyond(self, other: Tables) -> set[Name]:
        """Return the tables that `other` lacks, and the columns that it lacks in common tables."""
        own = self.columns.keys() - self.views
        return {Name(table) for table in own - other.columns.keys()} | {
            Name(table, column)
            for table in own & other.columns.keys()
            for column in self.columns[table] - other.columns[table]
        }


def _inspected(connection: sa.Connection) -> Iterator[tuple[str | None, str, str, bool, bool]]:
    inspector = sa.inspect(connection)
    for table in inspector.get_table_names():
        key = inspector.get_pk_constraint(table)["constrained_columns"]
        for column in inspector.get_columns(table):
            yield None, table, column["name"], False, column["name"] in key
    for view in inspector.get_view_names():  # the columns of a broken view cannot be read
        yield None, view, "", True, False
