"""The description of a column's change, as the database records it."""

from __future__ import annotations

import msgspec

from peerupgrade.base.reading.footprint import Name
from peerupgrade.errors import ConfigError
from peerupgrade.integrations.sql.ledger import Ledger, Note


class Index(msgspec.Struct, frozen=True):
    """A plain index that contains the old column."""

    name: str
    columns: tuple[str, ...]
    is_unique: bool
    is_constraint: bool = False


class ForeignKey(msgspec.Struct, frozen=True):
    """A foreign key that contains the old column. Its definition and its parent table are SQL."""

    name: str
    definition: str
    parent: str
    is_composite: bool


class Column(msgspec.Struct, frozen=True):
    """A column as it was before its change. Its type and its default are SQL."""

    type: str = ""
    is_required: bool = False
    default: str | None = None
    indexes: tuple[Index, ...] = ()
    key: tuple[str, ...] = ()  # the columns that identify a row of its table
    schema: str | None = None  # where the table was found; later steps have another search path
    # The foreign keys that would get in the way of a release which does not know the column.
    foreign_keys: tuple[ForeignKey, ...] = ()


class ColumnChange(msgspec.Struct, frozen=True):
    """One call of `replace_column` or, without `new`, of `remove_column`. It is stored as JSON."""

    table: str
    schema: str | None
    old: str
    new: str = ""
    type: str = ""
    up: str = ""
    down: str = ""
    default: str | None = None
    before: Column = Column()
    is_filled: bool = False

    @property
    def old_name(self) -> Name:
        """The old column."""
        return Name.of(self.table, self.old, self.schema)

    @property
    def new_name(self) -> Name:
        """The new column."""
        return Name.of(self.table, self.new, self.schema)

    @property
    def converts(self) -> bool:
        """True unless the column is only renamed or removed."""
        return bool(self.new) and (self.type, self.up) != (self.before.type, f'"{self.old}"')

    @property
    def has_value(self) -> bool:
        """True if a removed column cannot simply be NULL in the rows of the new release."""
        return bool(self.before.is_required or self.before.default or self.default)

    @property
    def new_indexes(self) -> list[Index]:
        """The copies of the old column's indexes, named as SQLAlchemy would name them."""

        def copy(index: Index) -> Index:
            start, found, end = f"_{index.name}_".rpartition(f"_{self.old}_")
            name = f"{start}_{self.new}_{end}"[1:-1] if found else f"{index.name}_{self.new}"
            columns = tuple(self.new if one == self.old else one for one in index.columns)
            return Index(name, columns, index.is_unique, index.is_constraint)

        return [copy(index) for index in self.before.indexes] if self.new else []

    def refusal(self, reason: str, hint: str = "") -> ConfigError:
        """Return the error for a change that cannot be made."""
        return ConfigError(
            f"{self.table}.{self.old} cannot be {'replaced' if self.new else 'removed'}: {reason}",
            hint=hint
            or "write the expansion and the contraction by hand, or remove that first if no"
            " running release relies on it; nothing creates it again for you",
        )

    def refusal_for_users(self, users: list[str]) -> ConfigError:
        """Return the error for a column that these objects use, such as "trigger audit"."""
        hint = ""
        if any(user.startswith("trigger ") for user in users):
            hint = (
                "if a trigger keeps two columns in sync for an earlier release, removing it loses"
                " writes. Deploy that release first, and let the cluster finish its contraction."
                " Otherwise remove what uses the column if no running release relies on it, or"
                " write the expansion and the contraction by hand"
            )
        return self.refusal(f"it is used by {' and '.join(users)}", hint)


def changes_of(ledger: Ledger, revision: str, kind: Note = Note.COLUMN) -> list[ColumnChange]:
    """Return the changes of a revision; by default those whose old columns are still there."""
    notes = sorted(ledger.named(kind, revision).items())
    return [msgspec.json.decode(value, type=ColumnChange) for _, value in notes]
