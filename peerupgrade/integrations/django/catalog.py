"""Asks PostgreSQL or SQLite about the columns of a table, and about what depends on them.

Django's introspection would miss tables in other schemas, and names that were shortened.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from django.db import transaction

from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.integrations import catalog
from peerupgrade.integrations.django import sqlite
from peerupgrade.integrations.django.schema import Place

# Each query returns the name of a column, its default, whether it is NOT NULL, and whether an
# insert must give a value. A trigger may supply that value, so nothing is known to be required in a
# table that has one.
_QUERIES = {
    "postgresql": """
        SELECT attname, pg_get_expr(adbin, adrelid), attnotnull,
            attnotnull AND NOT atthasdef AND attidentity = '' AND NOT EXISTS (
                SELECT FROM pg_trigger WHERE tgrelid = attrelid AND NOT tgisinternal)
        FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
        WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped""",
    "sqlite": """
        SELECT name, dflt_value, "notnull", "notnull" AND dflt_value IS NULL AND NOT pk
        FROM pragma_table_info(trim(%s, '"'))""",
}
VENDORS = frozenset(_QUERIES)
_MERE_WRITERS = """
    SELECT rolname::text, rolname = current_user FROM pg_roles, pg_class
    WHERE pg_class.oid = to_regclass(%s) AND NOT pg_has_role(pg_roles.oid, relowner, 'USAGE')
        AND (rolname = current_user
            OR rolcanlogin AND has_table_privilege(pg_roles.oid, pg_class.oid, 'INSERT'))
    ORDER BY 1"""


def column_default(connection: Any, table: str, column: str) -> str | None:
    """Return the default of a column as SQL, or None if it has none."""
    return next((sql for name, sql, *_ in _columns(connection, table) if name == column), None)


def required_columns(connection: Any, table: str) -> set[str]:
    """Return the columns without which an insert is known to fail."""
    return {name for name, *_, is_required in _columns(connection, table) if is_required}


def not_null_columns(connection: Any, table: str) -> set[str]:
    """Return the columns that reject NULL."""
    return {name for name, _, is_not_null, _ in _columns(connection, table) if is_not_null}


def mere_writers(connection: Any, table: str) -> list[tuple[str, bool]]:
    """Return the roles of PostgreSQL that use a table but may not alter it.

    Each comes with a flag that says whether it is the role of this connection.
    """
    return _ask(connection, _MERE_WRITERS, [connection.ops.quote_name(table)])


def restrictions(connection: Any, place: Place, default: str | None) -> list[catalog.Dependent]:
    """Return the checks and indexes that may reject rows which all get this default in a column."""
    if connection.vendor == "sqlite":
        return list(sqlite.restrictions(connection, place, default))
    with transaction.atomic(connection.alias):
        table = connection.ops.quote_name(place.table)
        return catalog.restrictions(asking(connection), table, {place.column: default or "NULL"})


def casualties(connection: Any, dropped: set[Place]) -> str:
    """Return a clause about an object that would not survive the drop of these places; or ""."""
    for place in sorted(
        one for one in dropped if not one.column or Place(one.table) not in dropped
    ):
        if connection.vendor == "sqlite":
            names = list(sqlite.views(connection, place))
        else:
            table = connection.ops.quote_name(place.table)
            found = catalog.dependents(asking(connection), table, place.column)
            names = [one.description for one in found if not one.goes_along]
            # The foreign keys of a model's many-to-many tables go with those tables.
            names = [
                one
                for one in names
                if Place(one.partition(" on table ")[2].strip('"')) not in dropped
            ]
        if names:
            return escape_control_characters(
                f"the {names[0]} depends on {place}. Drop it, or create it again without that"
                f" {'column' if place.column else 'table'}."
            )
    return ""


def asking(connection: Any) -> catalog.Ask:
    """Return the function through which `integrations.catalog` uses a connection."""
    return partial(_ask, connection)


def sqlstate(error: Exception) -> str:
    """Return PostgreSQL's code for an error of Django, with either version of psycopg; or ""."""
    return getattr(error.__cause__, "sqlstate", "") or getattr(error.__cause__, "pgcode", "") or ""


def _ask(connection: Any, sql: str, values: list[str] | None = None) -> list[Any]:
    with connection.cursor() as cursor:
        cursor.execute(sql, values)
        return list(cursor.fetchall()) if cursor.description else []


def _columns(connection: Any, table: str) -> list[tuple[str, str | None, bool, bool]]:
    if connection.vendor not in VENDORS:
        return []
    return _ask(connection, _QUERIES[connection.vendor], [connection.ops.quote_name(table)])
