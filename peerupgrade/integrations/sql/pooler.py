"""Keeps psycopg from preparing our statements.

It prepares a statement that it has run five times. A pooler in transaction mode then sends the next
one to another session, which does not know it.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import sqlalchemy as sa


def create_engine(url: str | sa.URL, **options: Any) -> sa.Engine:
    """Create an engine that prepares no statements."""
    is_psycopg = sa.make_url(url).get_driver_name() == "psycopg"
    return sa.create_engine(
        url, connect_args={"prepare_threshold": None} if is_psycopg else {}, **options
    )


@contextmanager
def unprepared(connection: sa.Connection) -> Iterator[None]:
    """Prepare no statements on a connection of the application for a while."""
    if connection.dialect.driver != "psycopg":
        yield
        return
    driver: Any = connection.connection.driver_connection
    usual, driver.prepare_threshold = driver.prepare_threshold, None
    try:
        yield
    finally:
        driver.prepare_threshold = usual
