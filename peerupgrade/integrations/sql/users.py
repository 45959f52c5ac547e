"""Tells whether a release may be running on the database in which revisions are applied."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary

from peerupgrade.integrations import occupancy
from peerupgrade.integrations.sql import ledger
from peerupgrade.runtime.node import Node

if TYPE_CHECKING:
    from sqlalchemy import Connection

# The nodes that do not serve, with the databases of their `Schema`s. If `env.py` imports the
# application, the settings of its node tell a command where the store is.
IDLE_NODES: WeakKeyDictionary[Node, set[str | None]] = WeakKeyDictionary()


class Users:
    """The programs that may be using a database. The store is asked once, and only if needed.

    Args:
        connection: A connection to the database.
        node: The node that applies the revisions; None for a command.
        known: The `reason`, if the caller knows it. "" stands for an operator's `now`.
        is_labelled: Whether the project has labels, and so is known to be meant for a cluster.
    """

    def __init__(
        self,
        connection: Connection,
        node: Node | None = None,
        *,
        known: str | None = None,
        is_labelled: bool = False,
    ) -> None:
        self._connection, self._known, self._is_labelled = connection, known, is_labelled
        self._node = node

    @cached_property
    def _clusters(self) -> dict[str, str]:
        return ledger.generations(self._connection)

    @cached_property
    def _asking(self) -> Node | None:
        database = self._connection.engine.url.database
        idle = (node for node, databases in IDLE_NODES.items() if database in databases)
        return self._node or next(idle, None)

    @cached_property
    def reason(self) -> str:
        """A clause that says why a member may be using the database; "" if none can be."""
        if self._known is not None:
            return self._known
        return occupancy.why_in_use(
            self._clusters, self._asking, may_be_unrecorded=self._is_labelled
        )

    def reason_for(self, *, is_labelled: bool) -> str:
        """Return `reason`, but take a revision's label as a sign of a release without a node.

        In the deploy that adds peerupgrade, no cluster has used the database yet.
        """
        if self.reason or self._known is not None or self._clusters or not is_labelled:
            return self.reason
        is_alone = occupancy.is_standalone(self._asking)
        return "" if is_alone else "that release may be running without a node"
