"""Helpers for SQL that is put together as text."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import sqlalchemy as sa

from peerupgrade.integrations.catalog import Ask


def asking(connection: sa.Connection) -> Ask:
    """Return the function through which `integrations.catalog` uses a connection."""

    def ask(sql: str) -> Sequence[Any]:
        result = connection.execute(sa.text(sql.replace(":", "\\:")))
        return result.all() if result.returns_rows else ()

    return ask


def literal(text: str) -> str:
    """Quote a text for a statement that an operator pastes."""
    return "'" + text.replace("'", "''") + "'"
