"""Keeps the default of a column in the database, for the releases that do not know the column.

Django uses a default only to fill the existing rows, and then drops it. A default that is kept is
no part of Django's state, so the schema editor also has to carry it through later changes: SQLite
rebuilds a table for most of them, and PostgreSQL cannot cast every default to a new type.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from contextlib import ExitStack, contextmanager
from datetime import date, datetime
from typing import Any, NoReturn

from django.db import connections, models
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.utils import timezone

from peerupgrade.integrations.django.catalog import VENDORS, column_default
from peerupgrade.integrations.django.schema import Place, family

_REBUILT = "new__"  # Django's prefix for the copy of a table in SQLite


def has_db_default(field: Any) -> bool:
    """Return whether a field has the option `db_default`, which Django 4.2 lacks."""
    return getattr(field, "db_default", models.NOT_PROVIDED) is not models.NOT_PROVIDED


def has_shared_default(field: Any) -> bool:
    """Return whether a field has a default that may be given to many rows, unlike a token."""
    if field.unique:
        return False
    if _is_clock(field):
        return True
    if not field.has_default():
        return bool(field.blank and field.empty_strings_allowed and not field.null)
    if not (samples := _samples(field)):
        return True  # it looks something up, such as a row to refer to
    return samples[0] is not None and (samples[0] == samples[1] or isinstance(samples[0], date))


def _is_clock(field: Any) -> bool:
    is_automatic = getattr(field, "auto_now", False) or getattr(field, "auto_now_add", False)
    return is_automatic or field.default in (timezone.now, datetime.now, date.today)


def _samples(field: Any) -> list[object]:
    """Evaluate a default twice. Return nothing if it fails, or needs a database."""

    def refuse(*_: object) -> NoReturn:
        raise LookupError

    with ExitStack() as stack:
        for connection in connections.all():
            stack.enter_context(connection.execute_wrapper(refuse))
        try:
            return [field.default() if callable(field.default) else field.default for _ in "12"]
        except Exception:  # noqa: BLE001 - the project's function may raise anything
            return []


@contextmanager
def keeping_defaults(connection: Any, tables: Container[str] = ()) -> Iterator[None]:
    """Let a connection's schema editor preserve defaults, and keep new ones in these tables."""
    original = connection.SchemaEditorClass
    if connection.vendor in VENDORS:
        connection.SchemaEditorClass = type("Editor", (_Editor, original), {"tables": tables})
    try:
        yield
    finally:
        connection.SchemaEditorClass = original


class _Editor(BaseDatabaseSchemaEditor):
    tables: Container[str]

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self._wanted: dict[Place, str | None] = {}

    def add_field(self, model: Any, field: Any) -> None:
        default = None
        if model._meta.db_table in self.tables and not field.many_to_many:
            default = self._default_of(field)
        with self._keeping(model, field, default):
            super().add_field(model, field)

    def alter_field(self, model: Any, old: Any, new: Any, strict: bool = False) -> None:
        if old.many_to_many or old.primary_key or getattr(old, "generated", False):
            super().alter_field(model, old, new, strict)
            return
        is_shared = model._meta.db_table in self.tables
        default = column_default(self.connection, model._meta.db_table, old.column)
        if has_db_default(old) and not is_shared:
            default = None
        elif default and self._outdates(default, old, new):
            if not has_db_default(old):
                self._set_default(model, old, None)
            default = self._default_of(new)
        elif is_shared and old.null and not new.null:
            default = self._default_of(new) or default
        with self._keeping(model, new, default):
            super().alter_field(model, old, new, strict)

    def _outdates(self, default: str, old: Any, new: Any) -> bool:
        is_retyped = family(old, self.connection) != family(new, self.connection)
        is_call = re.match(r"[\w.]+\(", default)  # the project's own, such as gen_random_uuid()
        return is_retyped or bool(new.unique and not old.unique and not is_call)

    def abandon(self, model: Any, field: Any) -> None:
        """Choose the default of a column that is about to allow NULL because its field is gone.

        The old release still reads the column, and may not expect None there.
        """
        place = Place(model._meta.db_table, field.column)
        if field.unique:
            self._set_default(model, field, None)
            self._wanted[place] = None
        elif _samples(field) and (default := self._default_of(field)):
            self._wanted[place] = default
        elif (
            not field.null and not field.has_default() and family(field, self.connection) == "text"
        ):
            self._wanted[place] = None if field.is_relation else "''"

    def fill(self, model: Any, field: Any) -> None:
        """Replace NULL by the default, as Django does before it makes a column required."""
        if has_db_default(field):
            default, values = self.db_default_sql(field)
        elif (value := self.effective_default(field)) is not None:
            default, values = "%s", [value]
        else:
            return
        table, column = map(self.quote_name, (model._meta.db_table, field.column))
        names = {"table": table, "column": column, "default": default}
        self.execute(self.sql_update_with_default % names, values)

    def fill_each(self, model: Any, field: Any) -> None:
        """Like `fill`, but give each row a value of its own if the default is a token."""
        if field.has_default() and callable(field.default) and not has_shared_default(field):
            rows = models.QuerySet(model, using=self.connection.alias).filter(**{field.name: None})
            for key in rows.order_by().values_list("pk", flat=True):
                rows.filter(pk=key).update(**{field.attname: field.get_default()})
        self.fill(model, field)

    def column_sql(self, model: Any, field: Any, include_default: bool = False) -> tuple[Any, Any]:
        sql, values = super().column_sql(model, field, include_default)
        table = model._meta.db_table
        if sql and table.startswith(_REBUILT) and " DEFAULT " not in sql:
            place = Place(table.removeprefix(_REBUILT), field.column)
            if default := self._wanted.get(place, column_default(self.connection, *place)):
                sql += f" DEFAULT ({default})"
        return sql, values

    def skip_default_on_alter(self, field: Any) -> bool:
        # Outside a transaction, inserts would fail between Django's DROP DEFAULT and our SET.
        is_kept = any(place.column == field.column and sql for place, sql in self._wanted.items())
        return bool((is_kept and not field.null) or super().skip_default_on_alter(field))

    @contextmanager
    def _keeping(self, model: Any, field: Any, default: str | None) -> Iterator[None]:
        place = Place(model._meta.db_table, field.column)
        default = self._wanted.setdefault(place, default)
        yield
        self._wanted.pop(place, None)
        if (
            default
            and not has_db_default(field)
            and default != column_default(self.connection, *place)
        ):
            self._set_default(model, field, default)

    def _set_default(self, model: Any, field: Any, default: str | None) -> None:
        if self.connection.vendor == "postgresql":  # for SQLite, see `column_sql`
            table, column = map(self.quote_name, (model._meta.db_table, field.column))
            change = f"SET DEFAULT {default}" if default else "DROP DEFAULT"
            self.execute(f"ALTER TABLE {table} ALTER COLUMN {column} {change}", None)

    def _default_of(self, field: Any) -> str | None:
        if not field.column or getattr(field, "generated", False) or not has_shared_default(field):
            return None
        if _is_clock(field) and isinstance(field, models.DateField):
            return (
                "CURRENT_TIMESTAMP" if isinstance(field, models.DateTimeField) else "CURRENT_DATE"
            )
        if (value := self.effective_default(field)) is None:
            return None
        if self.connection.vendor == "sqlite":
            return str(self.quote_value(value))
        return str(self.connection.ops.compose_sql("%s", [value]))
