"""Reads the errors of database drivers. The codes are those of PostgreSQL."""

from __future__ import annotations

from sqlalchemy.exc import DBAPIError

from peerupgrade.core.model.names import escape_control_characters

INSUFFICIENT_PRIVILEGE = "42501"
CANCELLED = "57014"  # also by `statement_timeout`
LOCKED = ("55P03", "40P01")  # by `lock_timeout`, or in a deadlock


def sqlstate(error: BaseException) -> str:
    """Return the code of an error, or "" if it has none."""
    cause = getattr(error, "orig", None)
    return str(getattr(cause, "sqlstate", None) or getattr(cause, "pgcode", None) or "")


def first_line(error: DBAPIError) -> str:
    """Return what the database has said, without the statement."""
    return escape_control_characters(str(error.orig).partition("\n")[0])


def is_about_value(error: DBAPIError) -> bool:
    """Return True if a value has caused the error, in a cast, a constraint or a function."""
    return sqlstate(error).startswith(("21", "22", "23", "P0"))
