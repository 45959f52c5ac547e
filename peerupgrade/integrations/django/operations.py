"""Inspects an operation of a migration: what it changes (its subjects), and its stage."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any, NamedTuple

from django.conf import settings
from django.db import migrations
from django.db.migrations.operations.fields import FieldOperation
from django.db.migrations.operations.models import IndexOperation, ModelOperation
from django.db.migrations.utils import resolve_relation

REMOVALS = (migrations.RemoveField, migrations.DeleteModel)
RENAMES = (migrations.RenameField, migrations.RenameModel)
BEFORE, AFTER = "PRE_DEPLOY", "POST_DEPLOY"
WHOLE = "*"


class Subject(NamedTuple):
    """A part of a model: a field, an index, an option, `WHOLE`, or "" for its mere existence."""

    app: str
    model: str
    part: str


def stage_of(migration: Any) -> str:
    """Return the name of the `syzygy.Stage` that the author has given to a migration; or ""."""

    def configured(setting: str) -> Any:
        stages = getattr(settings, setting, {})
        return stages.get(str(migration)) or stages.get(migration.app_label)

    if stage := getattr(migration, "stage", None) or configured("MIGRATION_STAGES_OVERRIDE"):
        return _name(stage)
    # MIGRATION_STAGES_FALLBACK applies only to a migration with operations of both stages. Its
    # value PRE_DEPLOY is ignored, because django-syzygy itself sets that for every package.
    late = {isinstance(one, REMOVALS) or own_stage(one) == AFTER for one in migration.operations}
    is_late = len(late) == 2 and _name(configured("MIGRATION_STAGES_FALLBACK")) == AFTER
    return AFTER if is_late else ""


def accepts_errors(migration: Any, operation: Any) -> bool:
    """Return whether the author lets an operation run even if it breaks the old release."""
    override = overridden_stages().get(str(migration))
    return BEFORE in (stage_of(migration), own_stage(operation), override)


def overridden_stages() -> dict[str, str]:
    """Return the setting `MIGRATION_STAGES_OVERRIDE`, with the name of each stage."""
    stages = getattr(settings, "MIGRATION_STAGES_OVERRIDE", {})
    return {key: _name(stage) for key, stage in stages.items()}


def denied_copies() -> list[str]:
    """Return the user's answers to the question whether a migration copies a column or a table."""
    return list(getattr(settings, "MIGRATION_DOES_NOT_COPY", ()))


def own_stage(operation: Any) -> str:
    """Return the name of the stage that django-syzygy has written into an operation; or ""."""
    return _name(getattr(operation, "stage", None))


def _name(stage: Any) -> str:
    return str(getattr(stage, "name", stage or ""))


def labels(operations: Iterable[Any]) -> Iterator[str]:
    """Yield a name for each operation, under which it is stored.

    A name stays the same if operations of another kind, or on another field, are inserted.
    """
    seen: Counter[str] = Counter()
    for operation in operations:
        names = (str(getattr(operation, name, "")).lower() for name in ("model_name", "name"))
        label = " ".join(filter(None, (type(operation).__name__, *names)))
        seen[label] += 1
        yield f"{label} #{seen[label]}"


def is_opaque(operation: Any) -> bool:
    """Return whether an operation runs code or SQL, whose effect Django's state does not show."""
    if isinstance(operation, migrations.SeparateDatabaseAndState):
        return any(map(is_opaque, operation.database_operations))
    return not isinstance(operation, FieldOperation | IndexOperation | ModelOperation)


def is_noop(operation: Any) -> bool:
    """Return whether an operation does nothing.

    The guide's recipe for moving data uses such operations to keep its releases in order.
    """
    return getattr(operation, "code", None) is migrations.RunPython.noop


def flattened(operation: Any) -> Iterator[Any]:
    """Yield an operation and those inside it."""
    yield operation
    for kind in ("state_operations", "database_operations"):
        for inner in getattr(operation, kind, ()):
            yield from flattened(inner)


def subjects(operation: Any, app: str) -> set[Subject]:
    """Return what an operation changes or refers to."""
    found = set()
    for one in flattened(operation):
        names = {getattr(one, key, None) or "" for key in ("name", "old_name", "new_name")} - {""}
        if isinstance(one, FieldOperation | IndexOperation):
            model = one.model_name_lower
            for key in ("index", "constraint"):
                if index := getattr(one, key, None):
                    names |= {index.name, *(n.lstrip("-") for n in getattr(index, "fields", ()))}
            found |= {Subject(app, model, name) for name in names}
        elif isinstance(
            one, migrations.CreateModel | migrations.DeleteModel | migrations.RenameModel
        ):
            model = one.name_lower
            found |= {Subject(app, name.lower(), WHOLE) for name in names}
        elif isinstance(one, ModelOperation):
            model = one.name_lower
            together = (
                name for group in getattr(one, "option_value", None) or () for name in group
            )
            found |= {Subject(app, model, name) for name in (type(one).__name__, *together)}
        else:
            continue
        found |= targets(_fields(one), app, model)
    return found


def targets(fields: Iterable[Any], app: str, model: str) -> set[Subject]:
    """Return the models to which fields of a model refer."""
    related = (
        getattr(one.remote_field, key, None) for one in fields for key in ("model", "through")
    )
    keys = (resolve_relation(other, app, model) for other in related if other)
    return {Subject(label, name, "") for label, name in keys}


def overlap(first: set[Subject], second: set[Subject]) -> bool:
    """Return whether the order of two operations with these subjects may matter."""
    return any(
        one[:2] == other[:2] and (WHOLE in (one.part, other.part) or one.part == other.part != "")
        for one in first
        for other in second
    )


def attributes_added(operation: Any, app: str) -> set[Subject]:
    """Return the fields and reverse relations that an operation may give to models."""
    found = set()
    for one in flattened(operation):
        if isinstance(one, migrations.AddField | migrations.RenameField):
            found.add(Subject(app, one.model_name_lower, getattr(one, "new_name", one.name)))
        elif isinstance(one, migrations.CreateModel) and inheriting(one, app):
            found |= {Subject(app, one.name_lower, name) for name, _ in one.fields}
        for field in _fields(one):
            model = getattr(one, "model_name", one.name).lower()
            for target in targets([field], app, model):
                found.add(target._replace(part=field.remote_field.related_name or model))
    return found


def inheriting(operation: Any, app: str) -> set[tuple[str, str]]:
    """Return a model that an operation creates and its parents, if it has any."""
    found = set()
    for one in flattened(operation):
        for base in getattr(one, "bases", ()):
            if isinstance(base, str):
                found |= {(app, one.name_lower), resolve_relation(base, app, one.name_lower)}
    return found


def _fields(operation: Any) -> list[Any]:
    if isinstance(operation, migrations.CreateModel):
        return [field for _, field in operation.fields]
    is_defined = isinstance(operation, migrations.AddField | migrations.AlterField)
    return [operation.field] if is_defined else []
