"""Finds what an operation does to the old release, by comparing the models before and after it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from math import inf
from typing import Any

from django.db import migrations, models
from django.db.backends.base.operations import BaseDatabaseOperations

from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.integrations.django.defaults import has_db_default, has_shared_default, is_token
from peerupgrade.integrations.django.operations import RENAMES, flattened
from peerupgrade.integrations.django.schema import Place, Schema, family

_NO_INSERTS = "The old release could no longer add rows"
_ALLOW_NULL = (
    "Let the field allow NULL in this release, and tighten it in a later one. Until then, leave out"
    " a callable default, because Django would give all rows the same value."
)
HOW_TO_RENAME = (
    "To rename, delete this migration, and run makemigrations twice: with only db_column or"
    " db_table added, and then with only the name changed."
)


@dataclass(frozen=True, slots=True)
class Hazard:
    """A way in which an operation harms the old release.

    Attributes:
        text: A sentence that says how.
        remedy: A sentence that says how to avoid it; "" if only some values are affected.
        lost: The table or column that disappears, if that is the harm.
        unfilled: The column for which the old release has no value, if that is the harm.
        denial: The entry of `MIGRATION_DOES_NOT_COPY` with which a user rules the hazard out.
        can_wait: Whether `stage = Stage.POST_DEPLOY` in the operation's migration is its remedy.
        applied_copy: The migration of an earlier deploy whose copy has caused the hazard.
    """

    text: str
    remedy: str = ""
    lost: Place | None = None
    unfilled: Place | None = None
    denial: str = ""
    can_wait: bool = False
    applied_copy: Any = None


@dataclass(slots=True)
class OldRelease:
    """The release that runs during a deploy. It uses what the database had before that deploy."""

    connection: Any
    places: set[Place]

    def hazards(self, operation: Any, before: Schema, after: Schema) -> Iterator[Hazard]:
        """Yield the hazards of an operation that turns one schema into another."""
        if isinstance(operation, migrations.AlterModelOptions):  # `managed` changes no table
            self.places |= after.places.keys() - before.places.keys()
            return
        for table, model in before.tables.items():
            if Place(table) not in self.places or after.tables.get(table) is model:
                continue
            if table in after.tables:
                yield from self._of_table(operation, model, after.tables[table])
            else:
                yield _loss(operation, Place(table))

    def _of_table(self, operation: Any, before: Any, after: Any) -> Iterator[Hazard]:
        table, olds, news = before._meta.db_table, _fields(before), _fields(after)
        if gone := sorted(olds.keys() - news.keys()):
            lost = (Place(table, column) for column in gone)
            is_renamed = bool(news.keys() - olds.keys())
            yield from (
                _loss(operation, place, is_renamed=is_renamed)
                for place in lost
                if place in self.places
            )
            return
        for column, new in news.items():
            place, old = Place(table, column), olds.get(column)
            if old is not None and place in self.places:
                yield from self._of_known_column(operation, place, old, new)
            elif not self._is_filled(operation, old, new):
                text = f"{_NO_INSERTS}, because {place} has no default that suits every row."
                yield Hazard(text, _ALLOW_NULL, unfilled=place)
        for columns in sorted(_unique(after) - _unique(before)):
            unknown = [news[one] for one in columns if Place(table, one) not in self.places]
            if any(_stays_distinct(one) for one in unknown):
                continue
            names = f"{table} ({', '.join(columns)})"
            if len(unknown) < len(columns):
                yield Hazard(f"The old release fails if it writes duplicates into {names}.")
            elif all(column in olds for column in columns) or has_db_default(unknown[0]):
                text = f"{_NO_INSERTS}, because it has nothing unique for {names}."
                yield Hazard(text, _ALLOW_NULL, unfilled=Place(table, columns[0]))
        for name in sorted(_conditions(after) - _conditions(before)):
            yield Hazard(f"The old release fails if it writes rows that violate {name}.")

    def _of_known_column(
        self, operation: Any, place: Place, old: Any, new: Any
    ) -> Iterator[Hazard]:
        replace = (
            "Add a field with another name, and move the data; see `peerupgrade guide django`."
        )
        if family(old, self.connection) != family(new, self.connection):
            yield Hazard(
                f"The old release expects another type in {place}."
                " The conversion may also change existing values.",
                replace,
            )
        elif _target(new) not in ("", _target(old)) and isinstance(
            operation, migrations.AlterField
        ):
            text = f"The old release does not know that {place} refers to {_target(new)}."
            yield Hazard(text, replace if _target(old) else "")
        elif any(now < then for then, now in zip(_room(old), _room(new), strict=True)):
            yield Hazard(
                f"The old release fails if it writes a value that no longer fits {place}."
                " Django may cut existing values."
            )
        if old.null and not new.null:
            yield Hazard(f"The old release fails if it writes NULL into {place}.")

    def _is_filled(self, operation: Any, old: Any, new: Any) -> bool:
        """Return whether the database can fill a column that the old release leaves out."""
        if new.null or has_db_default(new) or new.db_returning or getattr(new, "generated", False):
            return True
        if old and not old.null and family(old, self.connection) == family(new, self.connection):
            # The column was already required, and was checked then. Only a new token is a hazard.
            return is_token(old) or not is_token(new)
        if isinstance(new, models.OrderWrt):
            return True  # Django adds it with the default 0
        for one in flattened(operation):
            if not getattr(one, "preserve_default", True) and one.name == new.name:
                # A one-off default of a relation would assign new rows to an arbitrary owner.
                return not new.is_relation and has_shared_default(one.field)
        return has_shared_default(new)


def restricted(place: Place, rules: Sequence[object]) -> Hazard:
    """Return the hazard of keeping a removed column under these checks and indexes."""
    names = escape_control_characters(" and ".join(f"the {one}" for one in rules))
    return Hazard(
        f"The old release still uses {place}, but {names} may reject the rows of the new release,"
        " which has no value for that column.",
        f"Drop {names} before this operation, in a migration that is not postponed.",
    )


def copied(place: Place, migration: Any) -> Hazard:
    """Return the hazard of keeping a column or a table that the code of a migration may copy."""
    return Hazard(
        f"The code in {migration} may copy {place}. What the old release writes there after the"
        " copy would be lost.",
        'If it does, follow "Move data" in `peerupgrade guide django`.',
        denial=denial_of(migration, place),
    )


def fills_early(migration: Any, new: Place, read: Sequence[Place], *, can_wait: bool) -> Hazard:
    """Return the hazard of filling a new column from others while the old release writes those."""
    where = "its migration" if can_wait else "a migration that adds no column"
    return Hazard(
        f"It may fill {new} from {_listed(read) or 'other columns'}, and would"
        " miss what the old release writes afterwards.",
        f"Let that code run once the old release is gone: put `stage = Stage.POST_DEPLOY` in"
        f" {where}. Until then, the new release must write both fields and read the old one; see"
        ' "Move data" in `peerupgrade guide django`.',
        denial=denial_of(migration, new),
        can_wait=can_wait,
    )


def filled_early(migration: Any, new: Sequence[Place], old: Place) -> Hazard:
    """Return the hazard of removing a field whose copy in an earlier deploy has missed rows."""
    return Hazard(
        f"The code in {migration} may have filled {_listed(new)} from {old} while an older release"
        " was still writing. The values that it has missed would be lost.",
        "Fill the rows that lack their value. Once there are none, confirm that with"
        f" `stage = Stage.PRE_DEPLOY` in the class of {migration}.",
        denial=denial_of(migration, old),
        applied_copy=migration,
    )


def dropped_by_code(place: Place) -> Hazard:
    """Return the hazard of SQL that drops a column or a table in use."""
    return Hazard(
        f"The old release still uses {place}.",
        "Replace the SQL by RemoveField or DeleteModel. They are postponed, and meanwhile keep"
        " required columns and foreign keys out of the way of the new release.",
        lost=place,
    )


def denial_of(migration: Any, place: Place) -> str:
    """Return the entry of `MIGRATION_DOES_NOT_COPY` for a copy from or into a place."""
    return f"{migration}: {_listed([place])}"


def _listed(places: Sequence[Place]) -> str:
    return ", ".join(".".join(filter(None, place)) for place in places)


def how_to_move(table: str) -> str:
    """Return the advice for a model that moves to another app."""
    return (
        f'To move a model to another app, keep its table with db_table="{table}", and use'
        " SeparateDatabaseAndState without database operations in both apps."
    )


def _loss(operation: Any, place: Place, *, is_renamed: bool = True) -> Hazard:
    remedy = "Deploy a release that no longer uses it first."
    if not is_renamed and getattr(getattr(operation, "field", None), "primary_key", False):
        remedy = "Keep the old primary key, and give the other field unique=True."
    elif isinstance(operation, (*RENAMES, migrations.AlterField, migrations.AlterModelTable)):
        option = "db_column" if place.column else "db_table"
        remedy = f'Keep the name in the database with {option}="{place.column or place.table}".'
        remedy += f" {HOW_TO_RENAME}"
    elif not place.column:
        remedy += f" {how_to_move(place.table)}"
    return Hazard(f"The old release still uses {place}.", remedy, lost=place)


def _fields(model: Any) -> dict[str, Any]:
    return {field.column: field for field in model._meta.local_concrete_fields}


def _stays_distinct(field: Any) -> bool:
    """Return whether the values that the database gives to a column never count as duplicates."""
    if has_db_default(field):
        default = field.db_default
        return hasattr(default, "resolve_expression") and not isinstance(default, models.Value)
    return bool(field.db_returning or (field.null and not has_shared_default(field)))


def _unique(model: Any) -> set[tuple[str, ...]]:
    meta = model._meta
    columns = {
        name: one.column for one in meta.local_concrete_fields for name in (one.name, one.attname)
    }
    groups = [*meta.unique_together, *(one.fields for one in meta.total_unique_constraints)]
    groups += [[field.name] for field in meta.local_concrete_fields if field.unique]
    return {
        tuple(sorted(columns[name] for name in group))
        for group in groups
        if columns.keys() >= set(group)
    }


def _conditions(model: Any) -> set[str]:
    meta = model._meta
    return {one.name for one in meta.constraints if one not in meta.total_unique_constraints}


def _target(field: Any) -> str:
    if not isinstance(field, models.ForeignKey):
        return ""
    return str(field.related_model._meta.db_table)


def _room(field: Any) -> tuple[float, float, float]:
    """Return the limits of a field's values: their length, and their size below and above zero."""
    if isinstance(field, models.ForeignKey):
        return _room(field.target_field)
    if isinstance(field, models.DecimalField) and field.max_digits:
        size = 10 ** (int(field.max_digits) - int(field.decimal_places))
        return inf, size, size
    low, high = BaseDatabaseOperations.integer_field_ranges.get(
        field.get_internal_type(), (-inf, inf)
    )
    is_limited = field.max_length and not isinstance(field, models.TextField)
    return int(field.max_length) if is_limited else inf, -low, high
