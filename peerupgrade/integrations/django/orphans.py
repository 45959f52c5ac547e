"""Prepares the rows of removed relations for getting their constraints back.

While a removal waits, the new release deletes rows without regard to the removed relations. Only
data that Django alone would already have dropped is changed here.
"""

# ruff: noqa: S608 - names are quoted

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from django.core.management import CommandError
from django.db import migrations, models, transaction

from peerupgrade.integrations.django.defaults import has_db_default
from peerupgrade.integrations.django.postponed import Postponed


def clear_orphans(connection: Any, reverted: Sequence[Postponed], state: Any) -> None:
    """Clear the references to deleted rows, in the relations that these operations have loosened.

    Raises:
        CommandError: A row that the new release uses has no value for a required relation.
    """
    deleted = {one.model for one in reverted if isinstance(one.operation, migrations.DeleteModel)}
    statements: list[str] = []
    required = []
    for one in reverted:
        for name, original in one.loosened.items():
            model = state.apps.get_model(*one.model)
            if not one.allow_migrate_model(connection.alias, model):
                continue
            field, is_deleted = model._meta.get_field(name), one.model in deleted
            statements += _statements(connection, field, original, is_deleted=is_deleted)
            has_value = original.null or original.has_default() or has_db_default(original)
            if not (field.many_to_many or has_value):
                required.append((one, field))
    with transaction.atomic(connection.alias), connection.cursor() as cursor:
        is_changed = True
        while is_changed:  # each deleted row may leave further orphans
            is_changed = False
            for statement in statements:
                cursor.execute(statement)
                is_changed |= cursor.rowcount > 0
        for one, field in required:
            rows = models.QuerySet(field.model, using=connection.alias)
            if rows.filter(**{f"{field.name}__isnull": True}).exists():
                raise CommandError(
                    f"{one} cannot be taken back, because the relation is required, and some rows"
                    f" of {field.model._meta.db_table} refer to no existing row in {field.column}."
                    " Correct or delete those rows, and repeat this command."
                )


def _statements(connection: Any, field: Any, original: Any, *, is_deleted: bool) -> Iterator[str]:
    if field.many_to_many:
        for side in field.remote_field.through._meta.fields:
            if side.is_relation:
                yield from _statements(connection, side, side, is_deleted=True)
        return
    target = field.target_field
    names = (field.model._meta.db_table, field.column, target.model._meta.db_table, target.column)
    table, column, other, key = map(connection.ops.quote_name, names)
    change = f"UPDATE {table} SET {column} = NULL"
    # Other rows only lose their reference, because deleting them would lose data.
    # mutant: orphans
    if is_deleted and (not original.null or original.remote_field.on_delete is models.CASCADE):
        change = f"DELETE FROM {table}"
    yield (
        f"{change} WHERE {column} IS NOT NULL AND NOT EXISTS"
        f" (SELECT 1 FROM {other} AS referenced WHERE referenced.{key} = {table}.{column})"
    )
