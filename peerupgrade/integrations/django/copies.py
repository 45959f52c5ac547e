"""Finds out whether the code of a data migration may copy what a later operation removes.

Such a removal cannot wait: whatever the old release writes after the copy would be dropped. The
answer is needed before anything runs, so the code is only searched for names. It may read a name
if it contains each word of that name, which also covers f"title_{language}". Code that can get at
data without naming it, or that uses anything which cannot be searched, may read everything.
"""

from __future__ import annotations

import dis
import re
import sys
from enum import Enum, EnumType
from functools import partial
from itertools import pairwise
from numbers import Number
from types import CodeType, FunctionType, ModuleType
from typing import Any

from django.conf import settings
from django.db import migrations

from peerupgrade.integrations.django.operations import flattened, is_opaque, targets
from peerupgrade.integrations.django.schema import place_of, table_of

_WORD = re.compile(r"[^\W\d_]+")
_HARMLESS = re.compile(r"django\.(conf|db|utils|contrib\.postgres|core\.exceptions)\b|syzygy\b")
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
_MOVES_NO_DATA = re.compile(
    r"\s*(drop\s+\w+|comment\s+on|create\s+(unique\s+|or\s+replace\s+)?(index|view)"
    r"|alter\s+table(?!.*\busing\b))\b",
    re.IGNORECASE | re.DOTALL,
)


class Code:
    """The words in an operation that runs Python or SQL."""

    def __init__(self, operation: Any) -> None:
        self._words: set[str] = set()
        self._drops = ""
        self._seen: list[object] = []
        self._classes: set[type] = set()  # of constants, such as choices and named tuples
        self._is_obscure = False
        for one in filter(is_opaque, flattened(operation)):
            if isinstance(one, migrations.RunPython | migrations.RunSQL):
                self._search(one.code if isinstance(one, migrations.RunPython) else one.sql)
            self._use(type(one).__module__)
        # In code that cannot be searched completely, `_classes` may hold any class, and not only
        # those of constants.
        if not self._is_obscure:
            self._search_methods()

    def mentions(self, *names: str) -> bool:
        """Return whether the code may spell one of these names."""
        return any(self._words.issuperset(_WORD.findall(name.lower())) for name in names if name)

    def may_write(self, names: list[str]) -> bool:
        """Return whether the code may write to one of these columns or models."""
        return any(
            self._is_obscure or self.mentions(one.removesuffix("_id")) for one in names if one
        )

    def may_drop(self, name: str) -> bool:
        """Return whether the code may drop the index or constraint with this name."""
        return self._is_obscure or name.lower() in self._drops or self.mentions(name)

    def may_read(self, model: Any, name: str, *, follows_app: bool) -> bool:
        """Return whether the code may read a field, or without a `name` any part of a model.

        `model` is from Django's state. `follows_app` says whether the code's migration depends on
        one of the model's app.
        """
        names_model = self.mentions(model.name, table_of(model))
        if not (follows_app or names_model):
            return False
        if self._is_obscure or (names_model and (not name or _has_methods(model))):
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
        self._is_obscure |= not _is_harmless(module)  # mutant: helper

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
            self._search_code(value.__code__, value.__globals__)
        elif isinstance(value, Enum | EnumType):
            self._seen.append(value)
            self._search([value.value, type(value)] if isinstance(value, Enum) else [*value])
            self._search([one for name, one in vars(value).items() if not name.startswith("_")])
        elif isinstance(value, ModuleType):
            # A function of that module may copy a column without naming it here.
            self._use(value.__name__)  # mutant: helper module
        else:
            self._use(getattr(value, "__module__", None) or type(value).__module__)
            if not callable(value) and not self._is_obscure:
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
        for statement in text.lower().split(";"):
            if _MOVES_NO_DATA.match(statement):
                self._drops += statement
            else:
                self._words.update(_WORD.findall(statement))
                # A statement such as `SELECT *` can copy a column without naming it.
                self._is_obscure |= bool(_NAMELESS_SQL.search(statement))  # mutant: nameless SQL

    def _search_code(self, code: CodeType, variables: dict[str, Any]) -> None:
        self._search(code.co_names)
        self._search([getattr(settings, name, None) for name in code.co_names if name.isupper()])
        # Code that computes the names of fields can copy a column without naming it.
        self._is_obscure |= any(map(_NAMELESS_PYTHON.fullmatch, code.co_names))  # mutant: nameless
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                self._search_code(constant, variables)
            else:
                self._search(constant)
        for step, following in pairwise(dis.get_instructions(code)):
            if step.opname == "IMPORT_NAME":
                module = sys.modules.get(step.argval) or ModuleType(step.argval)
                # An import inside a function is not among its globals, but may copy a column, too.
                # mutant: import
                self._search(None if following.opname == "IMPORT_FROM" else module)
            elif step.opname == "IMPORT_FROM":
                # The same holds for a single name that the function imports.
                self._search(_constant_or_whole(module, step.argval))  # mutant: import from
            elif step.opname in ("LOAD_GLOBAL", "LOAD_NAME"):
                attribute = following.argval if following.opname == "LOAD_ATTR" else ""
                self._search(_constant_or_whole(variables.get(step.argval), attribute))
            elif step.opcode in dis.hasname and step.argval in ("values", "values_list"):
                # Without the names of fields, these methods return all of them.
                is_named = following.opname == "LOAD_CONST" and isinstance(following.argval, str)
                self._is_obscure |= not is_named  # mutant: all values


def _constant_or_whole(owner: Any, name: str) -> Any:
    """Return the attribute of a module or a class if it is a constant, and otherwise its owner."""
    value = vars(owner).get(name) if isinstance(owner, ModuleType | type) else None
    return value if isinstance(value, (str, Number, EnumType, *_COLLECTIONS)) else owner


def _is_harmless(module: str) -> bool:
    package = module.partition(".")[0]
    return package in sys.stdlib_module_names or bool(_HARMLESS.match(module))


def _has_methods(model: Any) -> bool:
    """Return whether a model keeps code of the project even in a migration."""
    # A method of a base class or a manager may copy a column that the migration never names.
    classes = (*model.bases, *dict(model.managers).values())  # mutant: model method
    return any(not getattr(one, "__module__", "django.").startswith("django.") for one in classes)
