"""Generates tables, changes and values for `test_twin.py`."""

from dataclasses import dataclass

POSTGRESQL_TYPES = """
    CREATE DOMAIN positive AS integer CHECK (VALUE > 0);
    CREATE DOMAIN preset AS text DEFAULT 'preset';
    CREATE TYPE pair AS (a integer, b text);
    CREATE TYPE mood AS ENUM ('a', 'b');
    CREATE COLLATION nocase (provider = icu, locale = 'und-u-ks-level2', deterministic = false)"""


@dataclass(frozen=True)
class Kind:
    """A change. `values` and `lost` map old literals to new ones; `down` restores only `values`."""

    type: str
    values: dict
    new_type: str = ""
    up: str = ""
    down: str = ""
    lost: tuple = ()
    is_plain: bool = True  # it must not be refused
    has_order: bool = True


def renamed(type_, *values, **options):
    return Kind(type_, {f"'{value}'": f"'{value}'" for value in values}, **options)


COMMON = [
    renamed("integer", 0, -1, 7, 2147483647),
    renamed("text", "", "a", "A", "a ", "it''s", "007"),
    renamed("varchar(5)", "a", "abcde"),
    renamed("numeric", "1.0", "1.00", "2.5"),
    renamed("double precision", 0.1, 0.30000000000000004, 0.3),
    Kind("integer", {"7": "700", "0": "0", "-2": "-200"}, "bigint", "was * 100", "now / 100"),
    Kind(
        "numeric",
        {"12.5": "1250", "0.07": "7", "3": "300"},
        "integer",
        "round(was * 100)",
        "now / 100.0",
        (("1.234", "123"),),
    ),
    Kind(
        "text",
        {"'1'": "1", "'20'": "20"},
        "integer",
        "CAST(was AS integer)",
        "CAST(now AS text)",
        (("'007'", "7"),),
    ),
    Kind(
        "text",
        {"'open'": "1", "'paid'": "2"},
        "integer",
        "CASE was WHEN 'open' THEN 1 WHEN 'paid' THEN 2 END",
        "CASE now WHEN 1 THEN 'open' WHEN 2 THEN 'paid' END",
        (("'refunded'", "NULL"),),
    ),
]
KINDS = {
    "sqlite": [
        *COMMON,
        renamed("text COLLATE nocase", "a", "A", is_plain=False),
        Kind("blob", {one: one for one in ("x'00'", "'1'", "1", "2.5")}),
        Kind(
            "text",
            {"'5'": "5", "'6'": "6"},
            "integer",
            "CAST(was AS integer)",
            "now",
            (("'EH1 1AA'", "0"),),
        ),
    ],
    "postgresql": [
        *COMMON,
        renamed("text COLLATE nocase", "a", "A", "b"),
        renamed("positive", 1, 2),
        renamed("preset", "a", "b", is_plain=False),
        renamed("pair", "(1,a)", "(1,)", "(,)"),
        renamed("mood", "a", "b"),
        renamed("integer[]", "{}", "{1,NULL}"),
        renamed("json", "[1]", "[ 1 ]", "null", has_order=False),
        Kind(
            "timestamp",
            {f"'2020-0{n}-01 12:00'": f"'2020-0{n}-01 12:00+00'" for n in (1, 7)},
            "timestamptz",
            "CAST(was AS timestamptz)",
            "CAST(now AS timestamp)",
        ),
    ],
}
INDEXES = [
    "CREATE INDEX ix_was ON item (was)",
    "CREATE INDEX ix_both ON item (shelf, was)",
    "CREATE UNIQUE INDEX ix_once ON item (shelf, was)",
]
ODD = ["CREATE INDEX ix_few ON item (was) WHERE id > 2", "CREATE INDEX ix_down ON item (was DESC)"]
_FUNCTION = "CREATE FUNCTION own() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN {}; RETURN NEW; END';"
_TRIGGER = "CREATE TRIGGER own {} ON item FOR EACH ROW EXECUTE FUNCTION own()"
_STAMP = _FUNCTION.format("NEW.updated_at = (TABLE clock)") + _TRIGGER.format("BEFORE UPDATE")
STAMPS = {
    "sqlite": [
        "CREATE TRIGGER own AFTER UPDATE ON item BEGIN"
        " UPDATE item SET updated_at = (SELECT * FROM clock) WHERE id = NEW.id; END"
    ],
    "postgresql": [_STAMP, f"{_STAMP}; ALTER TABLE item ENABLE ALWAYS TRIGGER own"],
}
_COPY = "INSERT INTO history SELECT * FROM item WHERE id = NEW.id"
AUDITS = {
    "sqlite": [f"CREATE TRIGGER own AFTER UPDATE ON item BEGIN {_COPY}; END"],
    "postgresql": [
        _FUNCTION.format(copy) + _TRIGGER.format(f"AFTER {event}")
        for copy in (_COPY, "INSERT INTO history SELECT NEW.*")
        for event in ("INSERT", "UPDATE")
    ],
}


class Example:
    """The table `item`, whose column `was` becomes `now`."""

    def __init__(self, dialect, random):
        def sometimes(share, choices):
            return [random.choice(choices)] if random.random() < share else []

        self.dialect, self.kind = dialect, (kind := random.choice(KINDS[dialect]))
        self.is_required = random.random() < 0.5
        self.values = [*kind.values.items(), ("NULL", "NULL")]
        defaults = sometimes(0.4 if self.is_required else 0.08, self.values[:-1])
        self.default = defaults[0] if defaults else None
        self.has_default = bool(defaults) or kind.type == "preset"
        lost = [pair for pair in kind.lost if pair[1] != "NULL" or not self.is_required]
        indexes = sometimes(0.5 * kind.has_order, INDEXES)
        is_unique = "UNIQUE" in str(indexes)
        self.lost = (
            lost if random.random() < 0.6 and not (is_unique and "NULL" in str(lost)) else []
        )
        odd, audits = sometimes(0.04 * kind.has_order, ODD), sometimes(0.05, AUDITS[dialect])
        self.late = sometimes(0.1 * kind.has_order, ["CREATE INDEX ix_late ON item (id, was)"])
        self.schema = [
            *[POSTGRESQL_TYPES] * (dialect == "postgresql"),
            "CREATE TABLE clock AS SELECT 0 AS tick",
            self._table("item", "was", kind.type, 0),
            "CREATE TABLE history AS SELECT * FROM item",
            *indexes,
            *odd,
            *(audits or sometimes(0.4, STAMPS[dialect])),
        ]
        is_unclear = self.default and (not self.is_required or (is_unique and dialect == "sqlite"))
        self.is_plain = kind.is_plain and not (odd or audits or is_unclear)

    def _table(self, name, column, type_, side):
        clauses = " NOT NULL" * self.is_required
        clauses += f" DEFAULT {self.default[side]}" if self.default else ""
        others = "shelf integer, updated_at integer"
        return f"CREATE TABLE {name} (id integer PRIMARY KEY, {column} {type_}{clauses}, {others})"

    def call(self):
        """Return the line of the revision."""
        kind, more = self.kind, ""
        if kind.up:
            type_ = kind.new_type.upper().replace("TZ", "(timezone=True)")
            default = self.default and self.default[1]
            more = f", sa.{type_}, up={kind.up!r}, down={kind.down!r}, default={default!r}"
        return f"replace_column('item', 'was', 'now'{more})"

    def plain_change(self):
        """Yield the statements that make the same change at once."""
        kind = self.kind
        if kind.up and self.dialect == "postgresql":
            yield "ALTER TABLE item ALTER was DROP DEFAULT"
            yield f"ALTER TABLE item ALTER was TYPE {kind.new_type} USING {kind.up}"
            if self.default:
                yield f"ALTER TABLE item ALTER was SET DEFAULT {self.default[1]}"
        elif kind.up:  # SQLite changes a type only by copying the table
            yield self._table("copy", "was", kind.new_type, 1)
            yield f"INSERT INTO copy SELECT id, {kind.up}, shelf, updated_at FROM item"
            yield "DROP TABLE item"
            yield "ALTER TABLE copy RENAME TO item"
            yield from (statement for statement in self.schema if " ON item " in statement)
        yield "ALTER TABLE item RENAME COLUMN was TO now"
