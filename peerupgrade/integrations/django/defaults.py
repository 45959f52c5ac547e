"""Keeps the default of a column in the database, for the releases that do not know the column.

Django uses a default only to fill the existing rows, and then drops it. A default that is kept is
no part of Django's state, so the schema editor also has to carry it through later changes: SQLite
rebuilds a table for most of them, and PostgreSQL cannot cast every default to a new type.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Container, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from datetime import date, datetime
from typing import Any, NoReturn

from django.apps import apps
from django.db import ProgrammingError, connections, models, transaction
from django.db.backends.base.schema import BaseDatabaseSchemaEditor
from django.utils import timezone

from peerupgrade.integrations.catalog import Dependent
from peerupgrade.integrations.django.catalog import VENDORS, column_default, restrictions
from peerupgrade.integrations.django.schema import Place, family

_log = logging.getLogger("peerupgrade")

_ALTERED_TABLE = re.compile(r"(?is)\bALTER\s+TABLE\s+(?:IF\s+EXISTS\s+)?(?:ONLY\s+)?(\S+)([^;]*)")
_RETYPED_COLUMN = re.compile(r"(?i)\bALTER\s+(?:COLUMN\s+)?(\S+)\s+(?:SET\s+DATA\s+)?TYPE\b")
_REBUILT = "new__"  # Django's prefix for the copy of a table in SQLite


def has_db_default(field: Any) -> bool:
    """Return whether a field has the option `db_default`, which Django 4.2 lacks."""
    return getattr(field, "db_default", models.NOT_PROVIDED) is not models.NOT_PROVIDED


def has_shared_default(field: Any) -> bool:
    """Return whether a field has a default that many rows may share, unlike a random token."""
    if field.unique:
        return False
    if _is_clock(field):
        return True
    if not field.has_default():
        return bool(field.blank and field.empty_strings_allowed and not field.null)
    if not (samples := _samples(field)):
        return True  # the default needs the database, as for a row to refer to
    return samples[0] is not None and _are_alike(*samples)


def _are_alike(first: object, second: object) -> bool:
    return first == second or isinstance(first, date)


def can_fill(field: Any) -> bool:
    """Return whether a required field has a value for the rows that have NULL."""
    return field.has_default() or has_db_default(field) or has_shared_default(field)


def is_token(field: Any) -> bool:
    """Return whether a field has a default that gives each row a value of its own."""
    return bool(field.has_default() and callable(field.default) and not has_shared_default(field))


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
        is_postgresql = connection.vendor == "postgresql"
        with connection.execute_wrapper(_retyping) if is_postgresql else nullcontext():
            yield
    finally:
        connection.SchemaEditorClass = original


def _retyping(execute: Any, sql: Any, values: Any, many: bool, context: Any) -> Any:
    """Run SQL. If a kept default cannot be cast to the new type of its column, drop the default."""
    retyped = [
        (table, column)
        for table, changes in _ALTERED_TABLE.findall(str(sql))
        for column in _RETYPED_COLUMN.findall(changes)
    ]
    if not retyped:
        return execute(sql, values, many, context)
    alias = context["connection"].alias
    with transaction.atomic(alias):
        while True:
            try:
                with transaction.atomic(alias):
                    return execute(sql, values, many, context)
            except ProgrammingError as error:
                if not (blamed := [one for one in retyped if _is_in_the_way(error, *one)]):
                    raise
            table, column = blamed[0]
            retyped.remove(blamed[0])
            execute(f"ALTER TABLE {table} ALTER {column} DROP DEFAULT", None, False, context)
            _log.warning("Dropping the default of %s.%s for its new type.", table, column)


def _is_in_the_way(error: Exception, *names: str) -> bool:
    table, column = (name.rpartition(".")[2].strip('"') for name in names)
    is_declared = any(
        has_db_default(field) and (model._meta.db_table, field.column) == (table, column)
        for model in apps.get_models()
        for field in model._meta.local_concrete_fields
    )
    return not is_declared and f'default for column "{column}"'.lower() in str(error).lower()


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
            if is_token(new) and type(old) is type(new):
                self.fill(model, new)
                if self.connection.vendor == "postgresql":
                    self.connection.check_constraints()  # pending checks would forbid ALTER TABLE
        with self._keeping(model, new, default):
            super().alter_field(model, old, new, strict)

    def _outdates(self, default: str, old: Any, new: Any) -> bool:
        is_retyped = family(old, self.connection) != family(new, self.connection)
        # A function call, such as gen_random_uuid(), is the project's own default, and may give
        # each row another value.
        is_call = re.match(r"[\w.]+\(", default)
        must_differ = (new.unique and not old.unique) or (is_token(new) and not is_token(old))
        return is_retyped or bool(must_differ and not is_call)

    def abandon(self, model: Any, field: Any) -> list[Dependent]:
        """Choose the default of a column that is about to allow NULL because its field is gone.

        If every choice could make an insert of the new release fail, change nothing, and return the
        checks and indexes that would reject the insert.
        """
        place = Place(model._meta.db_table, field.column)
        default = self._default_for_old_release(place, field)
        if found := restrictions(self.connection, place, default):
            if has_db_default(field) or restrictions(self.connection, place, None):
                return found
            default = None
        self._wanted[place] = default
        if not default and column_default(self.connection, *place):
            self._set_default(model, field, None)
            # The column allows NULL already, so Django would not rebuild the table by itself.
            if self.connection.vendor == "sqlite" and field.null:
                self._remake_table(model)
        return []

    def foresee(self, model: Any, field: Any, is_gone: Callable[[str], bool]) -> list[Dependent]:
        """Return the restrictions that would block `abandon`, except those removed before it."""
        place = Place(model._meta.db_table, field.column)
        with_null, with_default = (
            [one for one in restrictions(self.connection, place, sql) if not is_gone(one.name)]
            for sql in (None, self._default_for_old_release(place, field))
        )
        return with_default and with_null

    def _default_for_old_release(self, place: Place, field: Any) -> str | None:
        """Return the default for a removed column, where the old release may not expect None."""
        if field.unique:
            return None
        if not has_db_default(field):
            if _samples(field) and (default := self._default_of(field)):
                return default
            if not (field.null or field.has_default()) and family(field, self.connection) == "text":
                return None if field.is_relation else "''"
        return column_default(self.connection, *place)

    def fill(self, model: Any, field: Any) -> None:
        """Replace NULL by the default. Unlike Django, give each row its own token."""
        if is_token(field) or not (field.is_relation or _samples(field)):
            rows = models.QuerySet(model, using=self.connection.alias)
            rows = rows.filter(**{f"{field.name}__isnull": True})
            for key in rows.order_by().values_list("pk", flat=True):
                rows.filter(pk=key).update(**{field.attname: field.get_default()})
            return
        if has_db_default(field):
            default, values = self.db_default_sql(field)
        elif (value := self.effective_default(field)) is not None:
            default, values = "%s", [value]
        else:
            return
        table, column = map(self.quote_name, (model._meta.db_table, field.column))
        names = {"table": table, "column": column, "default": default}
        self.execute(self.sql_update_with_default % names, values)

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
        if not _samples(field) and not _are_alike(field.get_default(), field.get_default()):
            return None  # the default queries the database, and differs for each row
        if self.connection.vendor == "sqlite":
            return str(self.quote_value(value))
        return str(self.connection.ops.compose_sql("%s", [value]))
