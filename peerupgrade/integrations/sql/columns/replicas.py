"""Says what a change of a table means for the replicas that PostgreSQL's catalog shows.

Logical replication carries no changes of the schema, and stops at a row that does not fit. Only an
operator can change both sides in the right order, so a drop that may stop the replication waits for
an operator.
"""

from __future__ import annotations

import sqlalchemy as sa

from peerupgrade.base.reading.footprint import Name
from peerupgrade.integrations import catalog
from peerupgrade.integrations.sql.alerts import alert
from peerupgrade.integrations.sql.columns.waivers import Waivers, waiver
from peerupgrade.integrations.sql.queries import asking


def links(connection: sa.Connection, table: str) -> list[catalog.Dependent]:
    """Return the publications and the subscriptions of a table, whose name is quoted."""
    is_postgresql = connection.dialect.name == "postgresql"
    return catalog.replication(asking(connection), table) if is_postgresql else []


def warn(connection: sa.Connection, table: str, name: Name, new: str = "") -> None:
    """Warn at the deploy that `name` is going to be dropped, and perhaps replaced by `new`."""
    if connection.dialect.name != "postgresql":
        return
    if warning := catalog.standby_warning(asking(connection), name.table):
        alert("%s", warning)
    for link in links(connection, table):
        if new:
            message = "The replication by %s stops until each subscriber has the column %s.%s."
            alert(message, link, name.table, new)
        if name.column or link.kind == catalog.SUBSCRIPTION:
            alert("After the bake time, %s.", _danger(link, name))


def obstacle(
    connection: sa.Connection, table: str, name: Name, waivers: Waivers, *, is_required: bool
) -> str:
    """Return why a drop waits for an operator, or "" if it does not."""
    for link in links(connection, table):
        may_stop = is_required or link.kind == catalog.SUBSCRIPTION
        # A subscriber stops at a row that lacks a NOT NULL column, or has a column that it lacks.
        if may_stop and link.name not in waivers.ignored_dependents:
            line = waiver("ignored_dependents", link.name)
            return f"{_danger(link, name)}, and then write {line} at the top of the revision"
    return ""


def _danger(link: catalog.Dependent, name: Name) -> str:
    first = "Allow NULL in that column on each subscriber"
    if link.kind == catalog.SUBSCRIPTION:
        first = "Drop it on the publisher first"
    return f"the drop of {name} may stop the replication by {link}. {first}"
