"""Compares a release that starts with its database: its models, and its migrations."""

from __future__ import annotations

from typing import Any

from django.apps import apps
from django.db import DatabaseError, connections

from peerupgrade.errors import RefusedError
from peerupgrade.integrations.django.apps import is_installed
from peerupgrade.integrations.django.catalog import (
    VENDORS,
    not_null_columns,
    required_columns,
    sqlstate,
)
from peerupgrade.integrations.django.defaults import has_db_default
from peerupgrade.integrations.django.history import History
from peerupgrade.integrations.django.planning import plan_deploy
from peerupgrade.integrations.django.postponed import Postponed
from peerupgrade.integrations.django.schema import stored_models

_UNDEFINED = ("42P01", "42703")  # the errors of PostgreSQL for a missing table and column


def check_models(database: str) -> bool:
    """Raise `RefusedError` if this release could not read or insert the rows of a model.

    Only those apps are checked whose migrations differ from the ones that the database has applied.

    Returns:
        Whether the database lacks a migration, so that `check_deploy` has something to examine.
    """
    connection = connections[database]
    history = History(connection)
    later = dict(sorted(history.unknown()))
    lacking = {one.app_label: one for one in reversed(history.unapplied())}
    for model in stored_models(apps, connection):
        app = model._meta.app_label
        if app in lacking:
            # With django-syzygy alone, a program may start first and migrate afterwards.
            if is_installed() and (misfit := _misfit(connection, model._meta)):
                raise RefusedError(
                    f"the database {database!r} does not have the migration {lacking[app]} yet,"
                    f" and lacks {misfit}",
                    hint="run `manage.py migrate --pre-deploy` before this release starts",
                )
        elif app in later and (
            misfit := _misfit(connection, model._meta) or _rejected_null(connection, model._meta)
        ):
            raise RefusedError(
                f"this release is too old for the database {database!r}, which has the later"
                f" migration {app}.{later[app]}, and lacks {misfit}",
                hint="deploy the later release; or first take its migrations back with its own"
                " `manage.py migrate APP NAME`",
            )
    return bool(lacking)


def check_deploy(database: str) -> None:
    """Raise `RefusedError` if `migrate` would refuse the migrations that the database lacks.

    A platform may start a release although its `migrate` has failed, and its models may fit. But a
    postponed copy, for example, would overwrite whatever that release writes.
    """
    connection = connections[database]
    if not is_installed() or connection.vendor not in VENDORS:
        return
    history = History(connection)
    due = history.unapplied()
    problems = [str(one) for one in plan_deploy(history, due).refused]
    planned = (one for migration in due for one in migration.operations)
    if required := [one for one in planned if isinstance(one, Postponed) and one.is_not_null]:
        state = history.state()
        problems += [one.unfillable_rows(connection, state) for one in required]
    if problem := next(filter(None, problems), ""):
        raise RefusedError(
            f"this release may not serve, because its migration of the database {database!r} is"
            f" refused. {problem.removesuffix('.')}",
            hint="run `manage.py migrate --pre-deploy`, which names the remedies",
        )


def _misfit(connection: Any, meta: Any) -> str:
    """Name something that a model needs and the database lacks; or return ""."""
    if missing := _missing(connection, meta):
        return missing
    limit = connection.ops.max_name_length()
    filled = {one.column[:limit] for one in meta.local_concrete_fields if not has_db_default(one)}
    if unfilled := required_columns(connection, meta.db_table) - filled:
        return f"a default for the required column {meta.db_table}.{min(unfilled)}"
    return ""


def _rejected_null(connection: Any, meta: Any) -> str:
    strict, limit = not_null_columns(connection, meta.db_table), connection.ops.max_name_length()
    for field in meta.local_concrete_fields:
        is_automatic = any(getattr(field, key, False) for key in ("auto_now", "auto_now_add"))
        if field.null and not is_automatic and field.column[:limit] in strict:
            return f"a column that allows NULL for {field}"
    return ""


def _missing(connection: Any, meta: Any) -> str:
    """Name the table or a column of a model if the database lacks it."""
    quote = connection.ops.quote_name
    table = quote(meta.db_table)
    probes = {f"the table of {meta.label}": "1"} | {
        f"the column of {field}": f"{table}.{quote(field.column)}"
        for field in meta.local_concrete_fields
    }
    if _can_select(connection, ", ".join(probes.values()), table):
        return ""
    return next(
        (what for what, sql in probes.items() if not _can_select(connection, sql, table)), ""
    )


def _can_select(connection: Any, columns: str, table: str) -> bool:
    # Django's introspection would miss tables in other schemas, and names that were shortened.
    try:
        with connection.cursor() as cursor:
            cursor.execute(f"SELECT {columns} FROM {table} WHERE 1 = 0")  # noqa: S608 - quoted names
    except DatabaseError as error:
        if sqlstate(error) in _UNDEFINED or str(error).startswith("no such "):
            return False
        raise
    return True
