"""Keeps the driver from preparing our statements.

A pooler in transaction mode may send the next use of a prepared statement to another session, which
does not know it. psycopg prepares a statement that it has run five times. asyncpg prepares each one
in a round trip of its own, so outside a transaction even the first use fails. Only if the statement
has no name and the cache is off does asyncpg send the text again together with the values.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

import sqlalchemy as sa


def create_engine(url: str | sa.URL, **options: Any) -> sa.Engine:
    """Create an engine that prepares no statements."""
    is_psycopg = sa.make_url(url).get_driver_name() == "psycopg"
    return sa.create_engine(
        url, connect_args={"prepare_threshold": None} if is_psycopg else {}, **options
    )


@contextmanager
def unprepared(connection: sa.PoolProxiedConnection) -> Iterator[None]:
    """Prepare no statements on a connection of the application for a while."""
    driver, adapter = connection.driver_connection, connection.dbapi_connection
    with ExitStack() as stack:
        for owner, name, value in (
            (driver, "prepare_threshold", None),
            # With asyncpg, the public options can only be given when the connection is made.
            (driver, "_stmt_cache_enabled", False),
            (adapter, "_prepared_statement_cache", None),
            (adapter, "_prepared_statement_name_func", lambda: ""),
        ):
            if hasattr(owner, name):
                stack.callback(setattr, owner, name, getattr(owner, name))
                setattr(owner, name, value)
        yield
