"""The migrations of a release as one database has them: applied, unapplied, or partly waiting."""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator, Sequence
from contextlib import nullcontext
from typing import Any

from django.db import transaction
from django.db.migrations.loader import MigrationLoader
from django.db.migrations.recorder import MigrationRecorder
from django.db.migrations.state import ProjectState
from django.db.migrations.utils import resolve_relation

from peerupgrade.integrations.django.defaults import keeping_defaults
from peerupgrade.integrations.django.operations import (
    Subject,
    attributes_added,
    inheriting,
    is_opaque,
    labels,
    overlap,
    stage_of,
    subjects,
    targets,
)
from peerupgrade.integrations.django.postponed import ROW_PREFIX, Postponed
from peerupgrade.integrations.django.schema import table_of

Key = tuple[str, str]


class History(MigrationLoader):
    """Django's loader, with a `Postponed` in the place of each operation that waits.

    Attributes:
        ordered: All migrations, in the order in which Django applies them.
    """

    def load_disk(self) -> None:
        """Read the migrations, without each squashed one that is due and has lost a stage.

        `squashmigrations` drops `stage` and `release`, so a postponed copy would run before the
        deploy. The original migrations run instead, as they do if some of them are applied.
        """
        super().load_disk()
        found = self.disk_migrations
        staged = {
            key: parts
            for key, squashed in found.items()
            if (parts := self.parts_of(squashed))
            and any(stage_of(one) or getattr(one, "release", "") for one in parts)
        }
        if not staged or self.connection is None:
            return
        applied = MigrationRecorder(self.connection).applied_migrations()
        for key, parts in staged.items():
            # Nothing waits in an app that is new to the database.
            if key[0] in dict(applied.keys()) and not any(key_of(one) in applied for one in parts):
                del found[key]
                for one in found.values():
                    one.dependencies = _replaced(one.dependencies, key, parts)
                    one.run_before = _replaced(one.run_before, key, parts)

    def parts_of(self, squashed: Any) -> list[Any]:
        """Return the migrations that a squashed one replaces, if this release has all of them.

        From Django 6 on, these can be squashed themselves. They then give way to their own parts.
        """
        parts = [self.disk_migrations.get(tuple(part)) for part in squashed.replaces]
        if not all(parts):
            return []
        return [one for part in parts for one in self.parts_of(part) or [part]]

    def replaced_by(self, squashed: Any) -> Iterator[Key]:
        """Yield all that a migration replaces, also indirectly, and also if its file is deleted."""
        for app, name in squashed.replaces:
            yield app, name
            if part := self.disk_migrations.get((app, name)):
                yield from self.replaced_by(part)

    def build_graph(self) -> None:
        """Read the migrations and the database."""
        super().build_graph()
        keys = (key for leaf in self.graph.leaf_nodes() for key in self.graph.forwards_plan(leaf))
        self.ordered = [self.graph.nodes[key] for key in dict.fromkeys(keys)]
        self._squashed_into: dict[Key, Key] = {}
        recorded = {app for app, _ in self.applied_migrations}
        for key, migration in self.disk_migrations.items():
            if key in self.applied_migrations and f"{ROW_PREFIX}{migration}" in recorded:
                self._restore(migration)
        for key, squashed in self.replacements.items():
            # A squashed migration may omit a field that was added and removed. If that removal
            # still waits, the operations of the original migrations are used instead.
            parts = self.parts_of(squashed)
            if key in self.graph.nodes and _waiting_in(parts):
                squashed.operations = [one for part in parts for one in part.operations]
                self._squashed_into |= dict.fromkeys(map(key_of, parts), key)
        self._find_reused_names()
        self._present: Any = None
        self._final: Any = None
        for postponed in self.waiting():
            postponed.make_way(self.added_after(postponed))

    def _restore(self, migration: Any) -> None:
        operations = list(migration.operations)
        for index, label in enumerate(labels(operations)):
            for is_prepared in (True, False):
                postponed = Postponed(migration, label, operations[index], is_prepared=is_prepared)
                if postponed.row in self.applied_migrations:
                    migration.operations[index] = postponed

    def _find_reused_names(self) -> None:
        """Note which subjects of each operation are changed or added again by later operations."""
        steps = [(original(one), m.app_label) for m in self.ordered for one in m.operations]
        relatives = {model for step in steps for model in inheriting(*step)}
        self._added_after: dict[int, set[Subject]] = {}
        self._changed_after: set[int] = set()
        added: set[Subject] = set()
        changed: set[Subject] = set()
        for operation, app in reversed(steps):
            own = {one for one in subjects(operation, app) if one.part}
            self._added_after[id(operation)] = own & added
            # The target of a relation may change, too.
            if own & changed or getattr(getattr(operation, "field", None), "is_relation", False):
                self._changed_after.add(id(operation))
            changed |= own
            for one in attributes_added(operation, app):  # a child shares its parent's names
                holders = relatives if one[:2] in relatives else [one[:2]]
                added |= {Subject(*holder, one.part) for holder in holders}

    def added_after(self, operation: Any) -> set[Subject]:
        """Return the subjects of an operation that later operations add as attributes again."""
        return self._added_after[id(original(operation))]

    def applied(self) -> list[Any]:
        """Return the migrations that the database has recorded, in order."""
        return [one for one in self.ordered if key_of(one) in self.applied_migrations]

    def unapplied(self) -> list[Any]:
        """Return the migrations that the database lacks, in order."""
        return [one for one in self.ordered if key_of(one) not in self.applied_migrations]

    def unknown(self) -> set[Key]:
        """Return the applied migrations that this release does not have."""
        squashed = {tuple(key) for one in self.replacements.values() for key in one.replaces}
        return set(self.applied_migrations.keys() - self.disk_migrations.keys() - squashed)

    def waiting(self) -> list[Postponed]:
        """Return the operations of applied migrations that have yet to run, in order."""
        return _waiting_in(self.applied())

    def state(self, *, is_final: bool = False, without: Container[Any] = ()) -> Any:
        """Return Django's state of the database: as it is, or as it will be when nothing waits.

        The migrations in `without` count as taken back.
        """
        state = ProjectState(real_apps=self.unmigrated_apps)
        for migration in (one for one in self.applied() if one not in without):
            for one in migration.operations:
                (original(one) if is_final else one).state_forwards(migration.app_label, state)
        return state

    def project_state(self, nodes: Any = None, at_end: bool = True) -> Any:
        """Return the state as the migrations were written. `migrate` compares it to the models."""
        return MigrationLoader(None).project_state(nodes, at_end)

    def ancestors(self, key: Key) -> set[Key]:
        """Return a migration and all those that it depends on."""
        found = set(self.graph.forwards_plan(self._squashed_into.get(key, key)))
        return found | {part for part, whole in self._squashed_into.items() if whole in found}

    def may_affect(self, code: Postponed, key: Key) -> bool:
        """Return whether waiting code or SQL may use the same data as a later migration."""
        # Code and SQL do not declare their columns, so a later migration could drop one they read.
        if not is_opaque(code.operation):  # mutant: code first
            return False
        return code.key in self.ancestors(key) or key[0] in dict(self.ancestors(code.key))

    def with_needs(
        self, wanted: Iterable[Postponed], waiting: Sequence[Postponed]
    ) -> list[Postponed]:
        """Return some of the waiting operations and those that must run before them, in order."""
        chosen = set(wanted)
        found: list[Postponed] = []
        for one in reversed(waiting):
            if one in chosen or any(self._needs(later, one) for later in found):
                found.insert(0, one)
        return found

    def _needs(self, later: Postponed, earlier: Postponed) -> bool:
        if is_opaque(later.operation) and earlier.key in self.ancestors(later.key):
            return True
        return overlap(later.subjects, earlier.subjects) or self.may_affect(earlier, later.key)

    def finisher(self, operations: Sequence[Postponed]) -> Callable[[], None]:
        """Return a function that runs waiting operations of one migration.

        It uses a transaction if the migration is atomic, and can then be repeated after a failure.
        """
        connection, migration = self.connection, operations[0].migration
        final = self._final = self._final or self.state(is_final=True)
        # Building the models takes seconds in a large project, so no table is locked meanwhile.
        steps = [(one, *self._states_around(one)) for one in operations]

        def finish() -> None:
            with (
                keeping_defaults(connection, set(map(table_of, final.models.values()))),
                connection.schema_editor(atomic=migration.atomic) as editor,
            ):
                for one, before, after in steps:
                    is_atomic = one.operation.atomic
                    with transaction.atomic(connection.alias) if is_atomic else nullcontext():
                        one.finish(editor, before, after, final)
                        MigrationRecorder(connection).record_unapplied(*one.row)

        return finish

    def _states_around(self, operation: Postponed) -> tuple[Any, Any]:
        """Mark an operation as done, and return the states before and after that."""
        if operation.is_prepared and (
            operation.alias or id(operation.operation) not in self._changed_after
        ):
            # No later operation changes the same subject, so the present state can be used, and the
            # history need not be replayed.
            self._present = self._present or self.state()
            before = excerpt(self._present, operation.model)
            operation.remainder.state_forwards(operation.key[0], self._present)
            operation.is_done = True
            return before, excerpt(self._present, operation.model)
        self._present = None
        waiting = self.waiting()
        for one in waiting:  # code may read the relations that are removed after it
            one.is_hidden = not is_opaque(operation.operation)
        before = self.state()
        operation.is_done = True
        after = self.state()
        for one in waiting:
            one.is_hidden = True
        _ = before.apps, after.apps
        return before, after


def excerpt(state: Any, key: Key) -> Any:
    """Return a state in which only one model and those that it needs are built."""
    part, wanted = ProjectState(real_apps=state.real_apps), [key]
    while wanted:
        one = wanted.pop()
        if one not in part.models and (model := state.models.get(one)):
            part.add_model(model.clone())
            wanted += [target[:2] for target in targets(model.fields.values(), *one)]
            wanted += [
                resolve_relation(base, *one) for base in model.bases if isinstance(base, str)
            ]
    _ = part.apps
    return part


def key_of(migration: Any) -> Key:
    """Return the app and the name of a migration."""
    return migration.app_label, migration.name


def original(operation: Any) -> Any:
    """Return an operation as its author has written it, even if it is postponed."""
    return operation.operation if isinstance(operation, Postponed) else operation


def _replaced(keys: Iterable[Key], squashed: Key, parts: list[Any]) -> list[Key]:
    return [new for key in keys for new in (map(key_of, parts) if key == squashed else [key])]


def _waiting_in(migrations: Iterable[Any]) -> list[Postponed]:
    operations = (one for migration in migrations for one in migration.operations)
    return [one for one in operations if isinstance(one, Postponed) and not one.is_done]
