"""Finds out which columns the code of a data migration may copy, fill or drop.

Whatever the old release writes after a copy is lost with the copied column. The answer is needed
before anything runs, so the code is only searched for names. It may read a name if it contains each
word of that name, which also covers f"title_{language}". Code that can get at data without naming
it, or that uses anything which cannot be searched, may read everything.
"""

from __future__ import annotations

import dis
import re
import sys
from collections.abc import Iterator
from enum import Enum, EnumType
from functools import partial
from itertools import pairwise
from numbers import Number
from types import CodeType, FunctionType, ModuleType
from typing import Any

from django.conf import settings
from django.db import migrations
from django.db.models.base import ModelBase

from peerupgrade.integrations.django.operations import flattened, is_opaque, targets
from peerupgrade.integrations.django.schema import Place, place_of, table_of

_WORD = re.compile(r"[^\W\d_]+")
_NAME = re.compile(r"(?<![%\w])\w+|(?<=%s)\w+")
_HARMLESS = re.compile(
    r"django\.(conf|db|utils|core\.(exceptions|validators)"
    r"|contrib\.(postgres|auth\.hashers|(auth|contenttypes)\.management))\b|syzygy\b"
)
_ATTRIBUTES = ("LOAD_ATTR", "LOAD_METHOD")
_COLLECTIONS = (list, tuple, set, frozenset, dict)
_NAMELESS_PYTHON = re.compile(
    r"_meta|__dict__|__import__|vars|dir|globals|eval|exec|open|read_text|import_\w+|environ"
    r"|getattr|getenv|pickle|subprocess|introspection|callproc"
)
_NAMELESS_SQL = re.compile(
    r"(select|returning|distinct|[.,])\s*\*|\b(call|perform|select)\s+(?!count|setval)[\w.\"]+\s*\("
    r"|(to_jsonb?|jsonb?_agg|hstore)\s*\(|\bas\s+table\b|\bexecute\s",
    re.IGNORECASE,
)
_RUNS_SQL = re.compile(r"execute\w*|cursor|raw|RunSQL")
_READS_FILE = re.compile(r"open|read(_text|_bytes|lines)?|get_data")
_SENTENCE = re.compile(r"[\w.,:!?'-]*( [\w.,:!?'-]*)+")
# With these attributes alone, code can insert rows, but neither read nor change existing ones.
_INSERTS = frozenset(("create", "get_or_create", "bulk_create"))
_FINDS_MANAGER = frozenset(("get_model", "objects", "using", "db_manager", "connection", "alias"))
_MOVES_NO_DATA = re.compile(
    r"\s*(drop\s+\w+|comment\s+on|create\s+(unique\s+|or\s+replace\s+)?(index|view)"
    r"|alter\s+table(?!.*\busing\b))\b",
    re.IGNORECASE | re.DOTALL,
)
_TRIGGER = re.compile(r"\bcreate\s+(or\s+replace\s+)?trigger\b|\breturns\s+trigger\b")
_DROPPED_TABLES = re.compile(r"\s*drop\s+table\s+(?:if\s+exists\s+)?(\w+(?:\s*,\s*\w+)*)")
_ALTERED_TABLE = re.compile(r"\s*alter\s+table\s+(?:if\s+exists\s+)?(?:only\s+)?(\S+)")
_DROPPED_COLUMN = re.compile(r"(?:^|,)\s*drop\s+(?:column\s+)?(?:if\s+exists\s+)?([^\s,]+)")
_COMMENT = re.compile(r"(?m)^\s*--.*")


class Code:
    """The words in an operation that runs Python or SQL.

    Args:
        operation: The operation.
        classes: Further classes whose methods the code may call, such as the manager of a model.

    Attributes:
        is_obscure: Whether it may get at data without naming it.
        has_trigger: Whether it creates a trigger, or the function of a trigger.
    """

    def __init__(self, operation: Any, classes: tuple[type, ...] = ()) -> None:
        self._words: set[str] = set()
        self._names: set[str] = set()
        self._outside_sentences: set[str] = set()
        self._attributes: set[str] = set()
        self._drops: list[str] = []
        self._runs_sql = self._reads_file = self._calls_command = False
        self._seen: list[object] = []
        # The classes of constants, such as choices and named tuples, are added to these.
        self._classes = {base for one in classes for base in one.__mro__}
        self._calls_helper = self.is_obscure = self.has_trigger = False
        for one in filter(is_opaque, flattened(operation)):
            if isinstance(one, migrations.RunPython | migrations.RunSQL):
                self._search(one.code if isinstance(one, migrations.RunPython) else one.sql)
            self._runs_sql |= isinstance(one, migrations.RunSQL)
            self._use(type(one).__module__)
        self.is_obscure |= self._runs_sql and self._reads_file
        # In code that cannot be searched completely, `_classes` may hold any class, and not only
        # those of constants.
        if not self.is_obscure:
            self._search_methods()

    def mentions(self, *names: str) -> bool:
        """Return whether the code may spell one of these names."""
        return any(self._words.issuperset(_WORD.findall(name.lower())) for name in names if name)

    def spells(self, *names: str) -> bool:
        """Return whether the code has one of these names as a whole, or may assemble it.

        Unlike `mentions`, this does not find `email` in `email_verified`.
        """
        return self._has(self._names, names)

    def _has(self, found: set[str], names: tuple[str, ...]) -> bool:
        if not found.isdisjoint(name.lower() for name in names if name):
            return True
        return any(one.strip("_") != one for one in found) and self.mentions(*names)

    def spells_model(self, model: Any) -> bool:
        """Return whether the code names a model of Django's state, or its table."""
        return self.spells(model.name, table_of(model))

    def spells_field(self, model: Any, name: str) -> bool:
        """Return whether the code names a field of a model in Django's state, or its column."""
        return self.spells(*_names_of(model, name))

    def may_fill(self, model: Any, name: str, *, follows_app: bool, is_in_app: bool) -> bool:
        """Return whether the code may write to a field of a model in Django's state.

        `follows_app` says whether the code's migration depends on one of the model's app, and
        `is_in_app` whether it belongs to that app.
        """
        # A management command, or the SQL in a file, may write to any table.
        if follows_app and (self._calls_command or (self._runs_sql and self._reads_file)):
            return True
        is_plain = not (self.is_obscure or self._runs_sql)
        if (
            is_plain
            and self._attributes & _INSERTS
            and self._attributes <= _INSERTS | _FINDS_MANAGER
        ):
            return False
        # A word in a sentence can become the name of a field only as SQL, or by being cut out.
        is_cut = any("split" in one or "partition" in one for one in self._attributes)
        found = self._outside_sentences if is_plain and not is_cut else self._names
        is_named = self._has(found, _names_of(model, name))
        if self.spells_model(model):
            return self.is_obscure or is_named
        # Code that looks up no model itself leaves that to its helper, which may take any.
        is_delegated = self._calls_helper and "get_model" not in self._names
        return (follows_app and is_named) or (is_in_app and is_delegated)

    def dropped(self) -> Iterator[Place]:
        """Yield the tables and columns that the code drops by SQL, in lower case."""
        for statement in self._drops:
            plain = re.sub(r"\w+\.", "", statement.replace('"', ""))
            if tables := _DROPPED_TABLES.match(plain):
                yield from map(Place, re.findall(r"\w+", tables[1]))
            elif table := _ALTERED_TABLE.match(plain):
                columns = _DROPPED_COLUMN.findall(plain[table.end() :])
                yield from (Place(table[1], column) for column in columns)

    def may_write(self, names: list[str]) -> bool:
        """Return whether the code may write to one of these columns or models."""
        return any(
            self.is_obscure or self.mentions(one.removesuffix("_id")) for one in names if one
        )

    def may_drop(self, name: str) -> bool:
        """Return whether the code may drop the index or constraint with this name."""
        return self.is_obscure or name.lower() in "".join(self._drops) or self.mentions(name)

    def may_read(self, model: Any, name: str, *, follows_app: bool) -> bool:
        """Return whether the code may read a field, or without a `name` any part of a model.

        `model` is from Django's state. `follows_app` says whether the code's migration depends on
        one of the model's app.
        """
        names_model = self.mentions(model.name, table_of(model))
        if not (follows_app or names_model):
            return False
        if self.is_obscure or (names_model and (not name or own_classes(model))):
            return True
        names = []
        for field in [model.fields[name]] if name else model.fields.values():
            for target in targets([field], model.app_label, model.name_lower):
                given = (field.remote_field.related_name, field.remote_field.related_query_name)
                names += [re.sub(r"%\(\w+\)s|.*\+", "", one or "") for one in given]
                names += [f"{model.name}_set", f"{model.name} {target.model}"]
        if name:
            place = place_of(model, name)
            names += [name, place.column or place.table]
        return self.mentions(*names)

    def _use(self, module: str) -> None:
        # Code in other modules is not searched, so it may copy any column.
        self.is_obscure |= not _is_harmless(module)  # mutant: helper
        self._calls_helper |= not _is_harmless(module) and not module.startswith("django.")
        self._calls_command |= module.startswith("django.core.management")

    def _search(self, value: Any) -> None:
        if any(value is one for one in self._seen):
            return
        self._classes.update((value if isinstance(value, EnumType) else type(value)).__mro__)
        if isinstance(value, str):
            self._search_text(value)
        elif isinstance(value, _COLLECTIONS):
            for item in value.items() if isinstance(value, dict) else value:
                self._search(item)
        elif isinstance(value, partial):
            self._search([value.func, value.args, value.keywords])
        elif isinstance(value, FunctionType) and not _is_harmless(value.__module__ or ""):
            self._seen.append(value)
            cells = [cell.cell_contents for cell in value.__closure__ or ()]
            self._search([cells, value.__defaults__, value.__kwdefaults__])
            self._search_code(value.__code__, value.__globals__, value.__doc__)
        elif isinstance(value, Enum | EnumType):
            self._seen.append(value)
            self._search([value.value, type(value)] if isinstance(value, Enum) else [*value])
            self._search([one for name, one in vars(value).items() if not name.startswith("_")])
        elif isinstance(value, ModuleType):
            # A function of that module may copy a column without naming it here.
            self._use(value.__name__)  # mutant: helper module
        elif isinstance(value, ModelBase):
            # Importing a model is another way to look it up. Its methods are not searched.
            self._search(["get_model", value.__name__])
            self._use(value.__module__)
        else:
            self._use(getattr(value, "__module__", None) or type(value).__module__)
            if not callable(value) and not self.is_obscure:
                self._search(repr(value))  # such as F("price")

    def _search_methods(self) -> None:
        """Search the methods of constants that the code names, and the methods that those name."""
        searched: set[tuple[type, str]] = set()
        while named := {
            (kind, name): attribute
            for kind in self._classes
            if not _is_harmless(kind.__module__)
            for name, attribute in vars(kind).items()
            if (kind, name) not in searched and not name.endswith("_") and self.mentions(name)
        }:
            searched.update(named)
            for one in named.values():  # a property or a class method has a function inside
                self._search(getattr(one, "fget", getattr(one, "__func__", one)))

    def _search_text(self, text: str) -> None:
        for statement in _COMMENT.sub("", text.lower()).split(";"):
            if _MOVES_NO_DATA.match(statement):
                self._drops.append(statement)
            else:
                self.has_trigger |= bool(_TRIGGER.search(statement))
                self._names.update(names := _NAME.findall(statement.replace("__", " ")))
                self._outside_sentences.update(() if _SENTENCE.fullmatch(text) else names)
                self._words.update(_WORD.findall(statement))
                # A statement such as `SELECT *` can copy a column without naming it.
                self.is_obscure |= bool(_NAMELESS_SQL.search(statement))  # mutant: nameless SQL

    def _search_code(self, code: CodeType, variables: dict[str, Any], doc: object = None) -> None:
        self._search(code.co_names)
        self._runs_sql |= any(map(_RUNS_SQL.fullmatch, code.co_names))
        self._reads_file |= any(map(_READS_FILE.fullmatch, code.co_names))
        self._calls_command |= "call_command" in code.co_names
        self._search([getattr(settings, name, None) for name in code.co_names if name.isupper()])
        # Code that computes the names of fields can copy a column without naming it.
        self.is_obscure |= any(map(_NAMELESS_PYTHON.fullmatch, code.co_names))  # mutant: nameless
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self._search_code(constant, variables)
            elif constant is not doc:
                self._search(constant)
        for step, following in pairwise(dis.get_instructions(code)):
            if step.opname in (*_ATTRIBUTES, "STORE_ATTR"):
                self._attributes.add(step.argval)
            if step.opname == "IMPORT_NAME":
                module = sys.modules.get(step.argval) or ModuleType(step.argval)
                # An import inside a function is not among its globals, but may copy a column, too.
                # mutant: import
                self._search(None if following.opname == "IMPORT_FROM" else module)
            elif step.opname == "IMPORT_FROM":
                # The same holds for a single name that the function imports.
                self._search(_constant_or_whole(module, step.argval))  # mutant: import from
            elif step.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                attribute = following.argval if following.opname in _ATTRIBUTES else ""
                self._search(_constant_or_whole(variables.get(step.argval), attribute))
            elif step.opcode in dis.hasname and step.argval in ("values", "values_list"):
                # Without the names of fields, these methods return all of them.
                is_named = following.opname == "LOAD_CONST" and isinstance(following.argval, str)
                self.is_obscure |= not is_named  # mutant: all values


def _names_of(model: Any, name: str) -> tuple[str, ...]:
    """Return the names of a field in Python and in SQL."""
    field = model.fields[name]
    if field.many_to_many:
        return name, place_of(model, name).table
    return name, field.db_column or "", f"{name}_id" if field.is_relation else ""


def _constant_or_whole(owner: Any, name: str) -> Any:
    """Return the attribute of a module or a class if it can be searched, and else its owner."""
    value = vars(owner).get(name) if isinstance(owner, ModuleType | type) else None
    if isinstance(owner, ModuleType) and isinstance(value, FunctionType):
        return value
    return value if isinstance(value, (str, Number, EnumType, *_COLLECTIONS)) else owner


def _is_harmless(module: str) -> bool:
    package = module.partition(".")[0]
    return package in sys.stdlib_module_names or bool(_HARMLESS.match(module))


def own_classes(model: Any) -> tuple[type, ...]:
    """Return the classes through which a model keeps code of the project even in a migration."""
    # A method of a base class or a manager may copy a column that the migration never names.
    classes = (*model.bases, *dict(model.managers).values())  # mutant: model method
    kinds = (one if isinstance(one, type) else type(one) for one in classes)
    return tuple(one for one in kinds if not one.__module__.startswith(("django.", "builtins")))
