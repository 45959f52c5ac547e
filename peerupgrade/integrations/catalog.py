"""Asks PostgreSQL's catalog whether it is safe to drop something later than its migration says.

Both Alembic's and Django's integration ask here, so this module imports neither framework. Each
function takes `ask`, which runs a statement without parameters and returns its rows, if any. The
name of a table is SQL, with its quotes and perhaps its schema. The name of a column has no quotes.
"""

# ruff: noqa: S608 - names are quoted, and expressions come from the catalog

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, NamedTuple, TypeAlias

Ask: TypeAlias = Callable[[str], Sequence[Any]]

# A view or a function may also depend on a table through the type of its rows.
_DEPENDENTS = """
    SELECT coalesce(view.type, object.type),
        coalesce(relname::text, conname::text, trim(object.name, '"')),
        bool_or(deptype <> 'n'),
        (SELECT count(DISTINCT refobjsubid) > 1 FROM pg_depend AS other
            WHERE (other.classid, other.objid) = (own.classid, own.objid) AND refobjsubid > 0
                AND refobjid = to_regclass({table}) AND deptype = 'a'),
        contype IS NOT DISTINCT FROM 'f',
        replace(pg_describe_object(classid, objid, objsubid), 'rule _RETURN on ', '')
    FROM pg_depend AS own
        LEFT JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
        LEFT JOIN pg_constraint ON (pg_constraint.tableoid, pg_constraint.oid) = (classid, objid)
        LEFT JOIN pg_rewrite ON (pg_rewrite.tableoid, pg_rewrite.oid) = (classid, objid)
            AND rulename = '_RETURN'
        LEFT JOIN pg_class ON pg_class.oid = ev_class
            OR (pg_class.tableoid, pg_class.oid, 0) = (classid, objid, objsubid)
        LEFT JOIN pg_identify_object('pg_class'::regclass, ev_class, 0) AS view ON true,
        pg_identify_object(classid, objid, objsubid) AS object
    WHERE (refclassid = 'pg_class'::regclass AND refobjid = to_regclass({table})
                AND ({column} = '' OR attname = {column})
            OR refclassid = 'pg_type'::regclass AND {column} = ''
                AND refobjid = (SELECT reltype FROM pg_class WHERE oid = to_regclass({table})))
        AND contype IS DISTINCT FROM 'n'
        AND objid NOT IN (SELECT oid FROM pg_attrdef
            WHERE adrelid = attrelid AND (adnum = attnum OR {column} = ''))
    GROUP BY 1, 2, classid, objid, objsubid, contype ORDER BY 6"""
# What an insert stores in each column that it omits; NULL if the database computes the value.
_DEFAULTS = """
    SELECT attname::text, quote_ident(attname), CASE WHEN attidentity = '' AND attgenerated = ''
        THEN 'CAST((' || coalesce(pg_get_expr(adbin, adrelid), typdefault, 'NULL') || ') AS '
            || format_type(atttypid, atttypmod) || ')' END, format_type(atttypid, atttypmod)
    FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid
        LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
    WHERE attrelid = to_regclass({table}) AND attnum > 0 AND NOT attisdropped"""
_WITH_PARTITIONS = """
    (SELECT to_regclass({table}) UNION SELECT relid FROM pg_partition_tree(to_regclass({table})))"""
_CHECKS = f"""
    SELECT DISTINCT conname::text, pg_get_expr(conbin, conrelid) FROM pg_constraint
    WHERE conrelid IN {_WITH_PARTITIONS} AND contype = 'c' ORDER BY 1"""
_INDEXES = f"""
    SELECT relname::text, indisunique OR indisexclusion,
        strpos(pg_get_indexdef(indexrelid), ' NULLS NOT DISTINCT') = 0,
        coalesce(pg_get_expr(indpred, indrelid), 'true'),
        ARRAY(SELECT pg_get_indexdef(indexrelid, place, false)
            FROM generate_series(1, indnkeyatts) AS place)
    FROM pg_index JOIN pg_class ON pg_class.oid = indexrelid
    WHERE indrelid IN {_WITH_PARTITIONS} AND indisready AND NOT relispartition ORDER BY 1"""
_REPLICATION = f"""
    SELECT 'publication', pubname::text FROM pg_publication_tables
        JOIN pg_namespace ON nspname = schemaname
        JOIN pg_class ON (relnamespace, relname) = (pg_namespace.oid, tablename)
    WHERE pg_class.oid IN {_WITH_PARTITIONS}
    UNION SELECT 'subscription', subname::text
    FROM pg_subscription_rel JOIN pg_stat_subscription ON subid = srsubid
    WHERE srrelid IN {_WITH_PARTITIONS} ORDER BY 1, 2"""
_STANDBYS = """
    SELECT 1 FROM pg_stat_replication
    WHERE application_name NOT IN ('pg_basebackup', 'pg_receivewal') AND NOT EXISTS (
        SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical')"""
# Splits SQL as the catalog prints it. The token of a string, a cast or a function keeps its quotes,
# colons or parenthesis, so that it cannot be mistaken for the name of a column.
_TOKEN = re.compile(r"""'[^']*'|(?:::)?(?:(?:"[^"]*")+|\w+)\(?""")

PUBLICATION, SUBSCRIPTION = "publication", "subscription"


class Dependent(NamedTuple):
    """Something that would break or vanish with a column or a table, such as an index.

    Attributes:
        goes_along: Whether PostgreSQL drops it, too, even without CASCADE.
        is_composite: Whether it covers several columns of the table.
        description: PostgreSQL's own words for it, which also name the table of a constraint.
    """

    kind: str
    name: str
    goes_along: bool = False
    is_composite: bool = False
    is_foreign_key: bool = False
    description: str = ""

    def __str__(self) -> str:
        return f"{self.kind} {self.name}"


def dependents(ask: Ask, table: str, column: str = "") -> list[Dependent]:
    """Return what a drop with CASCADE would take along with a column, or with the whole table."""
    found = []
    for kind, name, *facts in _about(ask, _DEPENDENTS, table, column):
        # Only the description names an object such as a policy, whose own name is not unique.
        title = (kind, name) if name else facts[-1].split(" ", 1)
        found.append(Dependent(*title, *facts))
    return found


def replication(ask: Ask, table: str) -> list[Dependent]:
    """Return the publications that send a table's rows, and the subscriptions that write them."""
    return [Dependent(*row) for row in _about(ask, _REPLICATION, table)]


def standby_warning(ask: Ask, name: str) -> str:
    """Return the warning about a change of the table `name`, or "" if no standby is connected."""
    if not ask(_STANDBYS):
        return ""
    return (
        f"This database has a standby. If a long query reads {name} there while the table is"
        " changed, now or after the bake time, its other readers on the standby wait for up to"
        " max_standby_streaming_delay. Lower that setting, or pause such queries."
    )


def restrictions(ask: Ask, table: str, omitted: Collection[str]) -> list[Dependent]:
    """Return the checks and indexes that may reject the writes of a release without some columns.

    Call it in a transaction, once the columns have the defaults with which they will wait. Trying
    an insert would show too little: the table may be empty, and only the second row may collide.
    To ask in advance, let `omitted` map each column to the SQL of its future default.
    """
    row = _NewRow(ask, table, omitted)
    found = [
        Dependent("check", name)
        for name, check in _about(ask, _CHECKS, table)
        if row.affects(check) and row.value(check) not in ("true", None)
    ]
    for name, is_unique, nulls_differ, condition, keys in _about(ask, _INDEXES, table):
        if not row.affects(" ".join([condition, *keys])) or row.value(condition) in ("false", None):
            continue
        first, second = ([row.value(key) for key in keys] for _ in range(2))
        may_collide = is_unique and first == second and not (nulls_differ and None in first)
        if may_collide or _FAILS in (*first, row.value(condition)):
            found.append(Dependent("index", name))
    return found


_UNKNOWN, _FAILS = object(), object()


class _NewRow:
    """A row that the new release inserts. Only the values of the omitted columns are known."""

    def __init__(self, ask: Ask, table: str, omitted: Collection[str]) -> None:
        columns = _about(ask, _DEFAULTS, table)
        self._ask = ask
        planned = omitted if isinstance(omitted, Mapping) else {}
        self._known = {
            sql: f"CAST(({planned[name]}) AS {kind})" if planned.get(name) else value
            for name, sql, value, kind in columns
            if name in omitted and value
        }
        self._others = {sql for _, sql, *_ in columns} - self._known.keys()

    def affects(self, expression: str) -> bool:
        return not self._known.keys().isdisjoint(_TOKEN.findall(expression))

    def value(self, expression: str) -> object:
        """Return the value of an expression as text, or None, `_UNKNOWN` or `_FAILS`."""
        if self._others.intersection(_TOKEN.findall(expression)):
            return _UNKNOWN
        row = ", ".join(f"{value} AS {name}" for name, value in self._known.items())
        self._ask("SAVEPOINT new_row")
        try:
            return self._ask(f"SELECT CAST(({expression}) AS text) FROM (SELECT {row}) AS t")[0][0]
        except Exception:  # noqa: BLE001 - each driver has its own errors
            return _FAILS
        finally:
            self._ask("ROLLBACK TO new_row")
            self._ask("RELEASE new_row")


def _about(ask: Ask, query: str, table: str, column: str = "") -> Sequence[Any]:
    def literal(text: str) -> str:
        return "E'" + text.replace("\\", "\\\\").replace("'", "''") + "'"

    return ask(query.format(table=literal(table), column=literal(column)))
