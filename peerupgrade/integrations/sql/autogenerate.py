"""Keeps `revision --autogenerate` and `check` from repeating what a due contraction will do."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from alembic.operations import ops

from peerupgrade.base.reading.footprint import Footprint, Name
from peerupgrade.integrations.sql.ledger import Ledger
from peerupgrade.integrations.sql.overtaking import due_footprint

if TYPE_CHECKING:
    from alembic.script import ScriptDirectory
    from sqlalchemy import Connection


def leave_out_due(
    changes: ops.UpgradeOps, scripts: ScriptDirectory, connection: Connection
) -> None:
    """Remove the operations that are already due from the generated ones."""
    known = Ledger.read(connection)
    due = [
        due_footprint(one, known) for one in scripts.walk_revisions() if known.is_due(one.revision)
    ]
    _filter(changes, due)


def _filter(container: ops.OpContainer, due: Sequence[Footprint]) -> None:
    for operation in list(container.ops):
        if isinstance(operation, ops.OpContainer):
            _filter(operation, due)
            is_due = operation.is_empty()
        else:
            is_due = any(_covers(footprint, operation) for footprint in due)
        if is_due:
            container.ops.remove(operation)


def _covers(due: Footprint, operation: Any) -> bool:
    """Return True if a due contraction is going to do what a generated operation would do."""
    table, schema = getattr(operation, "table_name", ""), getattr(operation, "schema", None)

    def removes(name: Name) -> bool:
        return name.is_in(due.removed) or (not due.is_complete and due.mentions(name))

    match operation:
        case ops.DropTableOp():
            return removes(Name.of(table, "", schema))
        case ops.DropColumnOp():
            return removes(Name.of(table, operation.column_name, schema))
        case ops.DropIndexOp() | ops.DropConstraintOp():
            dropped: Any = operation.to_diff_tuple()[1]
            columns = (Name.of(table, column.name, schema) for column in dropped.columns)
            return any(map(removes, (Name.of(dropped.name), *columns)))
        case ops.AlterColumnOp():
            name = Name.of(table, operation.column_name, schema)
        case ops.AddColumnOp():
            name = Name.of(table, operation.column.name, schema)
        case ops.CreateTableOp():
            name = Name.of(table, "", schema)
        case _:
            name = Name.of(
                getattr(operation, "index_name", getattr(operation, "constraint_name", ""))
            )
    return name in due.added | due.altered
