"""Keeps a master that was replaced, and a standalone node, from changing a cluster's database.

The master's epoch serves as a fencing token. Each transaction begins by writing it to the cluster's
row of `peerupgrade_fence`. The row refuses a lower epoch, and its lock makes two nodes wait for
each other. A standalone node has no epoch, and works only on a database without such rows.
"""

from __future__ import annotations

from dataclasses import dataclass

import sqlalchemy as sa
from sqlalchemy.exc import DBAPIError

from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import RefusedError
from peerupgrade.integrations.sql.ledger import FENCE, clusters, create

# A change of a table that waits for a lock makes all later statements on that table wait. So does a
# master that is paused in the middle of a transaction. With these limits, the migration fails
# instead, and is repeated.
_LIMITS = {
    "postgresql": (
        "SET LOCAL lock_timeout = '1s'",
        "SET LOCAL idle_in_transaction_session_timeout = '5s'",
    )
}


@dataclass(frozen=True, slots=True)
class Fence:
    """A node's right to change a database.

    Attributes:
        cluster: The name of the cluster; None for a standalone node.
        epoch: The master's epoch; None for work that removes nothing, which any member may do.
    """

    cluster: str | None
    epoch: int | None = None

    def create(self, engine: sa.Engine) -> None:
        """Create peerupgrade's tables and the cluster's row, unless they exist."""
        try:
            self._create(engine)
        except DBAPIError:  # another member may have done so at the same time
            self._create(engine)

    def _create(self, engine: sa.Engine) -> None:
        with engine.begin() as connection:
            _limit(connection)
            create(connection, connection, FENCE)
            if self.cluster is not None and self.cluster not in clusters(connection):
                connection.execute(FENCE.insert().values(cluster=self.cluster, epoch=0))

    def enter(self, connection: sa.Connection) -> None:
        """Begin a transaction's work, after the transactions of other nodes have ended.

        Raises:
            RefusedError: This master was replaced, or a standalone node has met a cluster's fence.
        """
        own = FENCE.update().filter_by(cluster=self.cluster)
        if self.cluster is None:
            if connection.dialect.name == "postgresql":  # there is no row to lock
                connection.execute(sa.text(f"LOCK TABLE {FENCE.name} IN EXCLUSIVE MODE"))
            if connection.execute(FENCE.update().values(epoch=FENCE.c.epoch)).rowcount:
                raise RefusedError("a cluster uses this database", rule=Rule.FENCED)
        elif self.epoch is None:
            connection.execute(own.values(epoch=FENCE.c.epoch))
        _limit(connection)
        if self.cluster is None or self.epoch is None:
            return
        newest = own.where(FENCE.c.epoch <= self.epoch).values(epoch=self.epoch)
        # No row matches if a newer master has written its epoch. A paused master ends up here.
        if not connection.execute(newest).rowcount:  # mutant: SQL fence
            raise RefusedError(
                "this node may no longer change the database, because a newer master has taken"
                f" over from epoch {self.epoch} of cluster {self.cluster!r}",
                rule=Rule.FENCED,
                hint="if the database comes from another cluster's dump, or the store was"  # noqa: S608
                f" wiped, run `DELETE FROM {FENCE.name} WHERE cluster = '{self.cluster}'`;"
                " otherwise no action is needed",
            )


def _limit(connection: sa.Connection) -> None:
    for limit in _LIMITS.get(connection.dialect.name, ()):
        connection.execute(sa.text(limit))
