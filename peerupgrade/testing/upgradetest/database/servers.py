"""Reads the schema of a database in PostgreSQL or MySQL, with SQLAlchemy's inspector."""

from __future__ import annotations

import re
import warnings
from collections.abc import Mapping
from importlib.util import find_spec
from typing import Any

import sqlalchemy as sa
from sqlalchemy.engine import ObjectKind

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.testing.upgradetest.database.schema import (
    HISTORY_ROWS_MAX,
    Column,
    ForeignKey,
    Schema,
    Table,
    UniqueKey,
    UnreadableError,
    listed_values,
    mentions,
    shows_migrations,
)

_DRIVERS = {"postgresql": ("psycopg", "psycopg2"), "mysql": ("pymysql", "MySQLdb")}
# The application's own driver may take other options, such as Prisma's `schema`.
_OPTIONS = {
    "postgresql": r"host|port|user|password|dbname|options|ssl(mode|cert|key|rootcert)",
    "mysql": r"user|password|unix_socket|ssl_\w+",
}
_LOCK_LIMIT = {"postgresql": "SET lock_timeout = '10s'", "mysql": "SET lock_wait_timeout = 10"}
_BEFORE_INSERT = {
    "postgresql": """
        SELECT relname, prosrc FROM pg_trigger
        JOIN pg_proc ON pg_proc.oid = tgfoid JOIN pg_class ON pg_class.oid = tgrelid
        JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE tgtype & 7 = 7 AND tgenabled IN ('O', 'A') AND nspname = :space""",
    "mysql": """
        SELECT event_object_table, action_statement FROM information_schema.triggers
        WHERE action_timing = 'BEFORE' AND event_manipulation = 'INSERT'
        AND trigger_schema = :space""",
}
_DEFERRABLE = """
    SELECT conname FROM pg_constraint JOIN pg_namespace ON pg_namespace.oid = connamespace
    WHERE condeferrable AND contype IN ('p', 'u') AND nspname = :space"""
_NOT_CREATED = re.compile(r'database ".*" does not exist|Unknown database')


def read_server(dialect: str, address: str) -> Schema:
    """Read the database at a URL without its scheme. One that does not exist yet is empty.

    Raises:
        ImportError: No driver is installed.
        UnreadableError: The server does not answer, or refuses.
    """
    driver = next(filter(find_spec, _DRIVERS[dialect]), _DRIVERS[dialect][0])
    try:
        url = sa.make_url(f"{dialect}+{driver.lower()}://{address}")
    except (ValueError, sa.exc.ArgumentError):
        raise UnreadableError("its URL is malformed") from None
    foreign = [name for name in url.query if not re.fullmatch(_OPTIONS[dialect], name)]
    engine = sa.create_engine(
        url.difference_update_query(foreign),
        poolclass=sa.NullPool,
        connect_args={"connect_timeout": 10},
    )
    try:
        # The inspector warns of each type that it does not know.
        with warnings.catch_warnings(action="ignore"), engine.connect() as connection:
            connection.exec_driver_sql(_LOCK_LIMIT[dialect])
            return _schema(connection)
    except sa.exc.SQLAlchemyError as error:
        reason = str(getattr(error, "orig", error))
        if _NOT_CREATED.search(reason):
            return Schema()
        raise UnreadableError(masked(reason.partition("\n")[0])) from None


def _schema(connection: sa.Connection) -> Schema:
    inspector, schema, dialect = sa.inspect(connection), Schema(), connection.dialect
    usual = inspector.default_schema_name
    if dialect.name == "mysql" and not usual:
        raise UnreadableError("its URL names no database")
    spaces = [usual or ""] if dialect.name == "mysql" else inspector.get_schema_names()
    for space in sorted(set(spaces) - {"information_schema"}):
        triggers = connection.execute(sa.text(_BEFORE_INSERT[dialect.name]), {"space": space}).all()
        tables, by_name = inspector.get_table_names(space), dict[str, Table]()
        all_checks = inspector.get_multi_check_constraints(space)
        for (_, name), columns in inspector.get_multi_columns(space, kind=ObjectKind.ANY).items():
            checks = [check["sqltext"] for check in all_checks.get((space, name), ())]
            code = " ".join(text for owner, text in triggers if owner == name)
            full_name = name if space == usual else f"{space}.{name}"
            table = schema.tables[full_name] = by_name[name] = Table(
                {one["name"]: _column(one, dialect, checks, code) for one in columns},
                {f"CHECK ({check})" for check in checks},
                None,
            )
            if name in tables:
                source = sa.table(name, schema=space)
                table.rows = connection.scalar(sa.select(sa.func.count()).select_from(source))
                if shows_migrations(name):
                    query = sa.select(sa.text("*")).select_from(source).limit(HISTORY_ROWS_MAX)
                    schema.history[full_name] = set(map(str, connection.execute(query)))
        _add_keys(connection, inspector, space, by_name)
    return schema


def _column(found: Any, dialect: sa.Dialect, checks: list[str], triggers: str) -> Column:
    kind = getattr(found["type"], "data_type", found["type"])  # the base type of a domain
    values = frozenset(getattr(getattr(kind, "item_type", kind), "enums", ()))
    try:
        declared = "ENUM" if values else kind.compile(dialect).upper()
    except sa.exc.CompileError:
        declared = ""
    has_default = not re.fullmatch(r"NULL(::.*)?", found.get("default") or "NULL")
    return Column(
        declared,
        is_required=not found["nullable"],
        has_default=has_default or any(map(found.get, ("autoincrement", "computed", "identity"))),
        has_trigger=mentions(triggers, found["name"]),
        values=values or listed_values(found["name"], checks),
    )


def _add_keys(
    connection: sa.Connection, inspector: sa.Inspector, space: str, tables: Mapping[str, Table]
) -> None:
    """Add the unique and the foreign keys to the tables of one namespace."""

    def add_unique(table: str, name: str | None, parts: list[str], condition: str = "") -> None:
        tables[table].constraints.add(f"UNIQUE ({', '.join(parts)})")
        key = UniqueKey(tuple(sorted(parts)), condition, name in deferrable)
        tables[table].unique_keys.add(key)

    deferrable = set[str]()
    if connection.dialect.name == "postgresql":
        deferrable.update(connection.scalars(sa.text(_DEFERRABLE), {"space": space}))
    names = list(tables)  # a running server may have created another table since
    if not names:
        return
    for (_, table), primary in inspector.get_multi_pk_constraint(space, names).items():
        if primary["constrained_columns"]:
            add_unique(table, primary["name"], primary["constrained_columns"])
    for (_, table), indexes in inspector.get_multi_indexes(space, names).items():
        for index in indexes:
            if index["unique"]:
                parts = index.get("expressions") or index["column_names"]
                condition = index.get("dialect_options", {}).get("postgresql_where", "")
                add_unique(table, index["name"], list(map(str, parts)), condition)
    for (_, table), keys in inspector.get_multi_foreign_keys(space, names).items():
        for key in keys:
            columns, parent = tuple(key["constrained_columns"]), key["referred_table"]
            tables[table].constraints.add(f"FOREIGN KEY ({', '.join(columns)}) REFERENCES {parent}")
            rule = key.get("options", {}).get("ondelete") or "NO ACTION"
            tables[table].delete_rules[ForeignKey(columns, parent)] = rule.upper()
