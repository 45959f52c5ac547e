"""Asks PostgreSQL or SQLite about the columns of a table.

Django's introspection would miss tables in other schemas, and names that were shortened.
"""

from __future__ import annotations

from typing import Any

# Each query returns the name of a column, its default, and whether an insert must give a value.
# A trigger may supply that value, so nothing is known to be required in a table that has one.
_QUERIES = {
    "postgresql": """
        SELECT attname, pg_get_expr(adbin, adrelid),
            attnotnull AND NOT atthasdef AND attidentity = '' AND NOT EXISTS (
                SELECT FROM pg_trigger WHERE tgrelid = attrelid AND NOT tgisinternal)
        FROM pg_attribute LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
        WHERE attrelid = to_regclass(%s) AND attnum > 0 AND NOT attisdropped""",
    "sqlite": """
        SELECT name, dflt_value, "notnull" AND dflt_value IS NULL AND NOT pk
        FROM pragma_table_info(trim(%s, '"'))""",
}
VENDORS = frozenset(_QUERIES)


def column_default(connection: Any, table: str, column: str) -> str | None:
    """Return the default of a column as SQL, or None if it has none."""
    return next((sql for name, sql, _ in _columns(connection, table) if name == column), None)


def required_columns(connection: Any, table: str) -> set[str]:
    """Return the columns without which an insert is known to fail."""
    return {name for name, _, is_required in _columns(connection, table) if is_required}


def _columns(connection: Any, table: str) -> list[tuple[str, str | None, bool]]:
    if connection.vendor not in VENDORS:
        return []
    with connection.cursor() as cursor:
        cursor.execute(_QUERIES[connection.vendor], [connection.ops.quote_name(table)])
        return list(cursor.fetchall())
