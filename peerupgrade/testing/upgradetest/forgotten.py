"""Finds the changes of the new release for which nobody has written a migration.

Theory of operation: Django and Alembic can compare models with migrations. If the plan calls one of
them, the same call is repeated with the subcommand that compares. Many projects have differences
that they live with, so only those count that the old release does not have. Django also reports
what never reaches the database, such as a help text, so it is then asked which columns differ.

With any other tool, the changed files are searched for columns that the database lacks. That search
knows only the plainest declarations and statements, because a false alarm would stop a deploy.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from peerupgrade.testing.upgradetest.database.schema import Table
from peerupgrade.testing.upgradetest.differences import changed_files, code_in, is_migration
from peerupgrade.testing.upgradetest.result import Incompatibility
from peerupgrade.testing.upgradetest.site import COMPARISON, NEW, OLD, Site

_MAKEMIGRATIONS = "makemigrations --check --dry-run --noinput"
_COMPARISONS = {
    r"(.*(?:manage\.py|django-admin|-m django)) +migrate\b"
    r"(?:( --settings[= ]\S+)|( --pythonpath[= ]\S+)|.)*": rf"\1 {_MAKEMIGRATIONS}\2\3",
    r"(.*\b(?:alembic(?: .*)?|flask .*\bdb)) +upgrade\b(?:.*( (?:-d|--directory)[= ]\S+))?.*": (
        r"\1 check\2"
    ),
}
# This runs in the release's own Python, which need not have peerupgrade.
_PRINT_CHANGED_FIELDS = """
from django.apps import apps
from django.db import connection
from django.db.migrations.loader import MigrationLoader

def stored(field):
    if field.many_to_many:
        return field.m2m_db_table(), field.related_model._meta.db_table
    target = field.is_relation and (field.related_model._meta.db_table, field.target_field.column)
    options = "column null unique primary_key db_constraint db_default expression"
    values = [getattr(field, name, None) for name in options.split()]
    on_delete = getattr(getattr(field.remote_field, "on_delete", None), "operation", None)
    return field.model._meta.db_table, field.db_parameters(connection), target, values, on_delete

def fields(registry):
    return {
        repr(stored(field)): model._meta.model_name + "." + field.name
        for model in registry.get_models() if model._meta.managed
        for field in [*model._meta.local_concrete_fields, *model._meta.local_many_to_many]
    }

wanted, migrated = fields(apps), fields(MigrationLoader(None).project_state().apps)
print("changed fields:", *(wanted.get(one) or migrated[one] for one in wanted.keys() ^ migrated))
"""
_SETS_UP_SHELL = re.compile(r"(cd|export|set|\.) .*|\w+=\S*")
_HAS_COMPARED = re.compile(r"Migrations for '|' not migrated: |New upgrade operations detected")
# Django also proposes migrations for installed packages, which the user cannot write.
_OF_PACKAGE = re.compile(r"(?m)^  \S.*(site|dist)-packages/.*\n(    .*\n)*")
_REPORTS = (
    r"[-+~] (?P<verb>Add|Alter|Remove|Rename) field (?P<column>\w+) \w+ (?P<table>\w+)",
    r"[-+~] (?P<verb>Create model|Rename model|Rename table for) (?P<table>\w+)",
    r"[-+~] (?P<verb>Create constraint \S+ on model|Alter unique_together for) (?P<table>\w+)",
    r"Field '(?P<column>\w+)' on model '(?P<table>\w+)' (?P<verb>not migrated)",
    r"\('(?P<verb>add_table)', Table\('(?P<table>[^']+)'",
    r"\('(?P<verb>add_column|remove_column|modify_type|modify_nullable)', [^,]+,"
    r" '(?P<table>[^']+)', (?:Column\()?'(?P<column>[^']+)'",
)
_CODE = re.compile(r"(?!(.*/)?test)(?!.*[._](test|spec)\.).*\.(py|[cm]?[jt]s|rb|go|php|java|rs)")
_NAMES = r"(?P<columns>[a-z_]\w*(?:\s*,\s*[a-z_]\w*)*)"
_STATEMENTS = (
    rf"""["'`]\s*insert\s+into\s+(?P<table>\w+)\s*\(\s*{_NAMES}\s*\)""",
    rf"""["'`]\s*select\s+{_NAMES}\s+from\s+(?P<table>\w+)(?:\s+(?:where|order)\b|["'`][,)])""",
    r"""["'`]\s*update\s+(?P<table>\w+)\s+set\s+(?P<columns>\w+)\s*=""",
)
_BUILT_IN = re.compile(r"_?rowid_?|oid|ctid|xm(in|ax)|null|true|false|current_\w+")
_MODEL = re.compile(r"(?m)^class (\w+)\(.*\n((?:[ \t].*\n|\n)*)")
_FIELD = re.compile(
    r"(?m)^ {4}(\w+)(?:: .*)? = (?:(?:\w+\.)?(?:Column|mapped_column)|models\.(?!Many)\w+Field)"
    r"""\((?!\s*["']|(?:.*\n {8})*.*\b(?:db_column|name)=)"""
)


class _Difference(NamedTuple):
    table: str  # or the name of a model
    column: str = ""
    verb: str = ""


class ForgottenMigrations:
    """Compares what each release expects with what its migrations provide.

    Attributes:
        is_certain: The migration tool has compared both releases.
    """

    def __init__(self, site: Site) -> None:
        self._site = site
        self._changed = changed_files(site.directories[OLD], site.directories[NEW])
        self._command = comparing_command(site.plan.prepare) or comparing_command(site.plan.run)
        self._usual: set[_Difference] | None = None
        self.is_certain = False

    async def begin(self) -> None:
        """Note the old release's differences, while the database still has its schema."""
        if self._command and self._changed:
            self._usual = await self._ask(OLD)

    async def find(self, tables: Mapping[str, Table]) -> list[Incompatibility]:
        """Return the new release's own differences. `tables` are those after its migrations."""
        if self._usual is not None and (reported := await self._ask(NEW)) is not None:
            self.is_certain = True
            found = {one for one in reported - self._usual if _matters(one, tables)}
            if found and _MAKEMIGRATIONS in self._command:
                found = await self._reaching_database(found)
        else:
            found = set(self._search(NEW, tables)) - set(self._search(OLD, tables))
        return [
            Incompatibility(
                f"unmigrated {subject}",
                f"the new release's code has changed {subject}, but no migration does",
                "Write the migration, and make sure that git does not ignore its file.",
            )
            for subject in sorted({f"{one.table}.{one.column}".rstrip(".") for one in found})
        ]

    async def _ask(self, release: str) -> set[_Difference] | None:
        """Return what the migration tool reports, or None if it cannot compare."""
        self._site.tell(f"comparing the models of the {release} release with its migrations")
        process = await self._site.run(COMPARISON, self._command, release)
        text = _OF_PACKAGE.sub("", process.text(0))
        if process.status != 0 and not _HAS_COMPARED.search(text):
            return None
        matches = (one for pattern in _REPORTS for one in re.finditer(pattern, text))
        return {_Difference(**one.groupdict()) for one in matches}

    async def _reaching_database(self, found: set[_Difference]) -> set[_Difference]:
        """Return the differences in columns and constraints, or all if Django does not answer."""
        shell = f"shell -c {shlex.quote(_PRINT_CHANGED_FIELDS)}"
        command = self._command.replace(_MAKEMIGRATIONS, shell)
        process = await self._site.run(COMPARISON, command, NEW)
        if not (printed := re.search(r"(?m)^changed fields:(.*)", process.text(0))):
            return found
        changed = {tuple(one.split(".")) for one in printed[1].split()}
        changed |= {(model, "") for model, _ in changed}
        return {
            one
            for one in found
            if (one.table.lower(), one.column) in changed
            or one.verb.startswith(("Create constraint", "Alter unique_together"))
        }

    def _search(self, release: str, tables: Mapping[str, Table]) -> Iterator[_Difference]:
        for name in filter(_CODE.fullmatch, self._changed):
            if not is_migration(name, file := self._site.directories[release] / name):
                yield from (_Difference(*one) for one in missing_columns(code_in(file), tables))


def comparing_command(command: str) -> str:
    """Turn a command that migrates into one that only compares; "" if its tool is unknown.

    Other steps are left out unless they set up the shell, since they may not be safe to repeat.
    """
    kept: list[str] = []
    for step in map(str.strip, re.split(r"&&|\|\||[;\n]", command.replace("\\\n", ""))):
        for pattern, replacement in _COMPARISONS.items():
            if not step.startswith(("#", "echo ")) and (found := re.fullmatch(pattern, step)):
                return " && ".join([*kept, found.expand(replacement)])
        if _SETS_UP_SHELL.fullmatch(step):
            kept.append(step)
    return ""


def django_command(command: str, words: str) -> str:
    """Put other words in the place of Django's `migrate`; "" if the command does not call that."""
    comparing = comparing_command(command)
    return comparing.replace(_MAKEMIGRATIONS, words) if _MAKEMIGRATIONS in comparing else ""


def missing_columns(code: str, tables: Mapping[str, Table]) -> Iterator[tuple[str, str]]:
    """Yield the table and the name of each column that code expects in vain in a known table."""
    uses = [
        (found["table"], column)
        for pattern in _STATEMENTS
        for found in re.finditer(pattern, code.lower())
        for column in re.findall(r"\w+", found["columns"])
        if found["table"] in tables and not _BUILT_IN.fullmatch(column)
    ]
    for model, body in _MODEL.findall(f"{code}\n"):
        named = re.search(r"""(?:__tablename__|db_table) = ["'](\w+)""", body)
        uses += [(named[1] if named else model.lower(), one) for one in _FIELD.findall(body)]
    for table, column in uses:
        present = {name.lower() for one in _tables_of(table, tables) for name in one.columns}
        if present and present.isdisjoint((column.lower(), f"{column.lower()}_id")):
            yield table, column


def _tables_of(model: str, tables: Mapping[str, Table]) -> list[Table]:
    if model in tables:
        return [tables[model]]
    return [one for name, one in tables.items() if name.endswith((f"_{model}", f".{model}"))]


def _matters(difference: _Difference, tables: Mapping[str, Table]) -> bool:
    """Return False if a careful deploy changes the model first and the database later."""
    columns = [
        column
        for table in _tables_of(difference.table, tables)
        for name, column in table.columns.items()
        if name in (difference.column, f"{difference.column}_id") and not column.has_trigger
    ]
    if difference.verb in ("Remove", "remove_column"):
        return any(one.is_required and not one.has_default for one in columns)
    return difference.verb != "modify_nullable" or any(one.is_required for one in columns)
