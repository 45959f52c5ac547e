"""Finds every place in a program's source that depends on the acting version.

The search only parses the source, and runs nothing. It finds `is_active`, `on_acting`, `before`,
`migration`, the `format` of a collection, and the revisions of a database schema that belong to a
release. A version may be a constant of the same module or of one that is imported.
"""

from __future__ import annotations

import ast
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from pathlib import Path

from peerupgrade.base.reading.footprint import read_footprint
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.errors import ConfigError, NotFoundError, VersionError
from peerupgrade.testing.revisions import assigned, unlabelled

_CALLS = ("is_active", "on_acting", "before", "migration", "format")
_LASTING = ("format", "expand", "contract")  # old data and new databases need them
_IGNORED = frozenset({"node_modules", "site-packages", "__pycache__"})


class Problem(StrEnum):
    """The mistakes that can be found in a gate in a program's source, each with its message."""

    DEAD = "always true: no node can have an older version"
    FUTURE = "never true: the installed version is older"
    UNKNOWN = "there is no such version"
    CACHED = "asked once and kept, but the answer changes when the last node is upgraded"
    BREAKS = "programs of the previous release fail after it: move it to a contract revision"
    UNLABELLED = (
        "it runs at once, beside the previous release: give the revision a release and a phase, or"
        " phase = None if that is safe"
    )


@dataclass(frozen=True, slots=True)
class Gate:
    """One place in a program's source that depends on the acting version.

    Attributes:
        call: The name of the method that is called, such as `is_active`. For an Alembic revision it
            is the phase: `expand` adds to the schema, and `contract` removes what only older
            releases need. It can also be the name of an operation that breaks older programs.
        version: The version as it is written; "" if there is none, or if only running the program
            would tell.
        problem: What is wrong with the gate; None if nothing is.
    """

    path: Path
    line: int
    call: str
    version: str
    problem: Problem | None = None


@dataclass(frozen=True, slots=True)
class Releases:
    """What is known about a program's versions, to find gates that name an impossible version.

    An empty attribute means that the fact is unknown.

    Attributes:
        scheme: The rules by which versions are compared.
        installed: The version that is being built.
        lowest_supported: The oldest version that the installed version can run beside.
        known: All versions that exist.
    """

    scheme: Scheme
    installed: str = ""
    lowest_supported: str = ""
    known: tuple[str, ...] = ()

    def judge(self, gate: Gate) -> Problem | None:
        """Return what is wrong with a gate, such as a version that is always active, or None."""
        if not gate.version or gate.problem is Problem.BREAKS:
            return gate.problem
        try:
            version = self.scheme.parse(gate.version)
        except VersionError:
            return Problem.UNKNOWN
        if self.known and version not in map(self.scheme.parse, self.known):
            return Problem.UNKNOWN
        if self.installed and version > self.scheme.parse(self.installed):
            return Problem.FUTURE
        may_be_dead = self.lowest_supported and gate.call not in _LASTING
        if may_be_dead and version <= self.scheme.parse(self.lowest_supported):
            return Problem.DEAD
        return gate.problem


def find_gates(paths: Iterable[Path], releases: Releases) -> list[Gate]:
    """Find the gates in Python files and directories, and note the problem of each, if any.

    Raises:
        NotFoundError: A path does not exist.
        ConfigError: A file is not valid Python.
    """
    modules = {path: _parse(path) for path in sorted(set(_files(paths)))}
    constants: defaultdict[str, dict[Path, Mapping[str, str]]] = defaultdict(dict)
    for path, tree in modules.items():
        module = path.resolve().with_suffix("")
        module = module.parent if module.name == "__init__" else module
        constants[module.name][module] = _constants(tree)
    collections = {name for tree in modules.values() for name in _collections(tree)}
    judged, forgotten = [], unlabelled(modules)
    for path, tree in modules.items():
        gates = sorted(
            _Finder(path, tree, constants, collections).gates(), key=lambda gate: gate.line
        )
        judged += [replace(gate, problem=releases.judge(gate)) for gate in gates]
        if path in forgotten:
            found = sorted(read_footprint(tree, {}).breaking)
            judged += [Gate(path, line, name, "", Problem.UNLABELLED) for line, name in found]
    return judged


def _files(paths: Iterable[Path]) -> Iterator[Path]:
    for path in paths:
        if not path.exists():
            raise NotFoundError(f"there is no {path}")
        if path.is_file():
            yield path
            continue
        for file in path.rglob("*.py"):
            segments = file.relative_to(path).parts
            if not any(segment in _IGNORED or segment.startswith(".") for segment in segments):
                yield file


def _parse(path: Path) -> ast.Module:
    try:
        return ast.parse(path.read_bytes(), str(path))
    except SyntaxError as error:
        raise ConfigError(f"{path}:{error.lineno} is not valid Python: {error.msg}") from error


def _constants(tree: ast.Module) -> Mapping[str, str]:
    """Return the string constants that a module assigns at its top level, by name."""
    return {name: value for name, value in assigned(tree).items() if isinstance(value, str)}


def _collections(tree: ast.Module) -> Iterator[str]:
    """Yield the names that are assigned the result of a call such as `node.collection(...)`."""
    for node in ast.walk(tree):
        match node:
            case ast.Assign([target], ast.Call(func)) | ast.AnnAssign(target, _, ast.Call(func)):
                if isinstance(func, ast.Attribute) and func.attr == "collection":
                    yield _name(target)
            case _:
                pass


def _name(target: ast.expr) -> str:
    return target.id if isinstance(target, ast.Name) else getattr(target, "attr", "")


class _Finder:
    """Finds the gates in the syntax tree of one module.

    `constants` has the string constants of all modules, by module name and path. `collections` has
    the names of all variables and attributes that hold a collection of shared data, whose `format`
    calls count as gates. They come from all modules, because a class may inherit such an attribute.
    """

    def __init__(
        self,
        path: Path,
        tree: ast.Module,
        constants: Mapping[str, Mapping[Path, Mapping[str, str]]],
        collections: Collection[str],
    ) -> None:
        self._path = path
        self._directory = path.resolve().parent
        self._tree = tree
        self._constants = constants
        self._texts = dict(_constants(tree))
        self._modules: dict[str, Mapping[str, str]] = {}  # constants of the imported ones
        self._collections = collections
        self._asked: set[str] = set()  # names of bound `is_active`
        self._kept: set[int] = set()  # calls whose answer is kept
        for node in ast.walk(tree):
            self._learn(node)

    def gates(self) -> Iterator[Gate]:
        """Yield each place in the module that depends on the acting version, in no fixed order."""
        for call in ast.walk(self._tree):
            name = self._name(call) if isinstance(call, ast.Call) else None
            if name is None or not isinstance(call, ast.Call):
                continue
            version = self._version(call)
            if name == "on_acting" or (version is not None and self._is_gate(name, call)):
                problem = Problem.CACHED if id(call) in self._kept else None
                yield Gate(self._path, call.lineno, name, version or "", problem)
        for node in ast.walk(self._tree):  # decorators without a call
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                for decorator in node.decorator_list:
                    if isinstance(decorator, ast.Attribute) and decorator.attr == "on_acting":
                        yield Gate(self._path, decorator.lineno, decorator.attr, "")
        yield from self._revision()

    def _revision(self) -> Iterator[Gate]:
        """Yield a `Gate` for this module if it is an Alembic revision that belongs to a release.

        A revision of the phase `expand` should only add to the schema. For such a revision, also
        yield a `Gate` for each operation that would break the previous release.
        """
        release, phase = (self._texts.get(name, "") for name in ("release", "phase"))
        if "revision" not in self._texts or phase not in ("expand", "contract"):
            return
        yield Gate(self._path, 1, phase, release)
        if phase == "expand":
            for line, name in sorted(read_footprint(self._tree, {}).breaking):
                yield Gate(self._path, line, name, release, Problem.BREAKS)

    def _name(self, call: ast.Call) -> str | None:
        match call.func:
            case ast.Attribute(attr=name) if name in _CALLS:
                return name
            case ast.Name(name) if name in self._asked:
                return "is_active"
        return None

    def _is_gate(self, name: str, call: ast.Call) -> bool:
        """True unless the call is a `format` of something else than a collection, such as text."""
        if name != "format":
            return True
        assert isinstance(call.func, ast.Attribute)
        match call.func.value:
            case ast.Call(func=ast.Attribute(attr="collection")):
                return True
            case ast.Name(target) | ast.Attribute(attr=target):
                return target in self._collections
            case _:
                return False

    def _version(self, call: ast.Call) -> str | None:
        """Return the version that a call has as its first argument.

        Return "" if it is computed at run time, and None if the call has no positional argument.
        """
        match call.args:
            case [ast.Constant(str(text)), *_]:
                return text
            case [ast.Name(name), *_]:
                return self._texts.get(name, "")
            case [ast.Attribute(ast.Name(module), name), *_]:
                return self._modules.get(module, {}).get(name, "")
            case []:
                return None
            case _:
                return ""

    def _learn(self, node: ast.AST) -> None:
        match node:
            case ast.ImportFrom(module=module, names=names, level=level):
                segments = module.split(".") if module else []
                source = self._imported(segments, level)
                for alias in names:
                    self._modules[alias.asname or alias.name] = self._imported(
                        [*segments, alias.name], level
                    )
                    if alias.name in source:
                        self._texts[alias.asname or alias.name] = source[alias.name]
            case ast.Import(names=names):
                for alias in names:
                    self._modules[alias.asname or alias.name] = self._imported(
                        alias.name.split("."), 0
                    )
            case ast.Assign([target], value) | ast.AnnAssign(target, value=ast.expr() as value):
                self._learn_assignment(target, value)
            case ast.FunctionDef() if any(
                _is_cache(decorator) for decorator in node.decorator_list
            ):
                self._keep(node)

    def _imported(self, segments: Sequence[str], level: int) -> Mapping[str, str]:
        """Return the string constants of an imported module, by name.

        `segments` are the parts of the module's dotted name, and `level` is the number of its
        leading dots. The result is empty if the module is unknown, or if several modules match.
        """
        directory = self._directory
        for _ in range(level - 1):
            directory = directory.parent
        nearest = directory.joinpath(*segments)
        named = self._constants.get(nearest.name, {})
        if level or nearest in named:
            return named.get(nearest, {})
        matches = [
            texts
            for path, texts in named.items()
            if path.parts[-len(segments) :] == tuple(segments)
        ]
        return matches[0] if len(matches) == 1 else {}

    def _learn_assignment(self, target: ast.expr, value: ast.expr) -> None:
        if isinstance(value, ast.Attribute) and value.attr == "is_active":
            self._asked.add(_name(target))
        # A local variable lives for one call; an attribute or a constant of the module lives on.
        if isinstance(target, ast.Attribute) or any(
            value is getattr(statement, "value", None) for statement in self._tree.body
        ):
            self._keep(value)

    def _keep(self, node: ast.AST) -> None:
        for child in ast.walk(node):
            if isinstance(child, ast.Call) and self._name(child) == "is_active":
                self._kept.add(id(child))


def _is_cache(decorator: ast.expr) -> bool:
    function = decorator.func if isinstance(decorator, ast.Call) else decorator
    return _name(function) in ("cache", "lru_cache", "cached_property")
