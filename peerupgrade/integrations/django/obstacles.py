"""Says what in a database stands in the way of the operations that wait."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.core.raising.contractions import Wait
from peerupgrade.integrations.catalog import SUBSCRIPTION, replication, standby_warning
from peerupgrade.integrations.django.catalog import asking, casualties, mere_writers
from peerupgrade.integrations.django.postponed import Postponed


def obstacle_of(connection: Any, operations: Sequence[Postponed], state: Any) -> Wait | None:
    """Return why the cluster leaves these operations to an operator, if it does."""
    for one in operations:
        for reason in _reasons(connection, one, state):
            return Wait(escape_control_characters(reason), needs_operator=True)
    return None


def _reasons(connection: Any, operation: Postponed, state: Any) -> Iterator[str]:
    for table in operation.tables(state) if connection.vendor == "postgresql" else ():
        for role, is_current in mere_writers(connection, table):
            if is_current:
                yield (
                    f"the role {role} may not alter the table {table}. Once the old release is"
                    " gone, run `manage.py migrate --now` as the owner of that table"
                )
        for link in replication(asking(connection), connection.ops.quote_name(table)):
            if link.kind == SUBSCRIPTION or operation.drops_required:
                yield (
                    f"changing the table {table} could stop the replication by the {link}. Once"
                    " the old release is gone and the other database is ready for the change,"
                    " run `manage.py migrate --now`"
                )


def deploy_warnings(connection: Any, waiting: Sequence[Postponed], state: Any) -> Iterator[str]:
    """Yield what the operator of a deploy should know about the operations that now wait."""
    for one in waiting:
        if problem := casualties(connection, one.places(state)):
            yield f"{one} cannot run as long as {problem}"
        if wait := obstacle_of(connection, [one], state):
            yield f"The cluster will not run {one}, because {wait.reason}."
    ask, tables = asking(connection), {table for one in waiting for table in one.tables(state)}
    for table in sorted(tables) if connection.vendor == "postgresql" else ():
        if roles := [role for role, is_own in mere_writers(connection, table) if not is_own]:
            yield (
                f"If the application connects as {' or '.join(roles)}, it may not alter the table"
                f" {table}. In that case, run `manage.py migrate --now` once the old release is"
                " gone."
            )
        for link in replication(ask, connection.ops.quote_name(table)):
            yield f"The table {table} is replicated by the {link}. Migrate the other side, too."
        if warning := standby_warning(ask, table):
            yield warning
