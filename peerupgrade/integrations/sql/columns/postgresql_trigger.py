"""The trigger that keeps two columns of PostgreSQL in step.

A conversion may depend on settings of the connection, such as its time zone. So the trigger's
function pins the settings that were in force when the revision ran, and every later step reads them
from that function.
"""

from __future__ import annotations

from functools import cached_property

import sqlalchemy as sa

from peerupgrade.integrations.sql.columns.statements import Target, quoted

FILLS = "peerupgrade.fills"  # the setting that names the trigger which must not fire
_FIXED = ("search_path", "TimeZone", "DateStyle", "IntervalStyle")


def differs(one: str, other: str) -> str:
    """Compare two values byte by byte. Some types have no equality, and others a loose one."""
    return f'({one})::text COLLATE "C" IS DISTINCT FROM ({other})::text COLLATE "C"'


class SyncTrigger(Target):
    """The trigger of one change, and its function."""

    @property
    def function(self) -> str:
        """The signature of the function."""
        return f"{self.qualified(self.trigger)}()"

    def _ask(self, what: str) -> list[str]:
        query = sa.text(f"SELECT {what} FROM pg_proc WHERE oid = to_regprocedure(:name)")
        return list(self.connection.scalars(query, {"name": self.function}))

    @cached_property
    def settings(self) -> dict[str, str]:
        """The settings with which `up` and `down` are computed."""
        return dict(setting.split("=", 1) for setting in self._ask("unnest(proconfig)"))

    def body(self, *, is_filled: bool, is_kept: str = "") -> str:
        """Return the code of the function. With `is_kept`, the old column is sealed."""
        change, old, new = self.change, f"NEW.{self.old}", f"NEW.{self.new}"
        row = f"FROM (SELECT NEW.*) AS {quoted(change.table)}"
        up = f"SELECT ({change.up}) INTO {new} {row};"
        if change.converts and not is_filled:
            # No release reads the new column yet. So a value that `up` cannot convert should fail
            # the fill, and not a request of the running release.
            errors = "data_exception OR integrity_constraint_violation OR plpgsql_error"
            up = f"BEGIN {up} EXCEPTION WHEN {errors} THEN {new} := NULL; END;"
        if is_kept:
            # An insert of the new release also gets here if it leaves the value to the default.
            is_written = (
                "TG_OP = 'UPDATE'" if change.before.default else f"{old} IS DISTINCT FROM NULL"
            )
            message = (
                f"this value would be lost with {change.old_name}: write {change.new}".replace(
                    "'", "''"
                )
            )
            up += f"""
                    IF {is_written} AND NOT (SELECT {is_kept} {row}) THEN
                        RAISE check_violation USING MESSAGE = '{message}';
                    END IF;"""
        return f"""
            #variable_conflict use_column
            BEGIN
                IF {differs(new, f"OLD.{self.new}")} THEN
                    SELECT ({change.down}) INTO {old} {row};
                ELSIF TG_OP = 'INSERT' OR {differs(old, f"OLD.{self.old}")} THEN
                    {up}
                END IF;
                RETURN NEW;
            END"""

    def has(self, body: str) -> bool:
        """Return True if the function has this code."""
        return self._ask("prosrc") == [body]

    def install(self, body: str) -> None:
        """Create or replace the function with the connection's settings, and enable the trigger."""
        fixed = " ".join(f"SET {name} FROM CURRENT" for name in _FIXED)
        self.run(f"""
            CREATE OR REPLACE FUNCTION {self.function} RETURNS trigger LANGUAGE plpgsql
            {fixed} SET extra_float_digits = 3 AS $peerupgrade${body}$peerupgrade$""")
        if not any(self._ask("(SELECT count(*) FROM pg_trigger WHERE tgfoid = pg_proc.oid)")):
            self.run(f"""
                CREATE TRIGGER {self.trigger} BEFORE INSERT OR UPDATE ON {self.table} FOR EACH ROW
                WHEN (current_setting('{FILLS}', true) IS DISTINCT FROM '{self.trigger}')
                EXECUTE FUNCTION {self.function}""")
        # Bulk loads and replication turn ordinary triggers off, by `session_replication_role`.
        self.run(f"ALTER TABLE {self.table} ENABLE ALWAYS TRIGGER {self.trigger}")
