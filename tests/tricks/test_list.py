"""Only the modules on the first page of `peerupgrade/tricks` may use a trick."""

import ast
import re
from pathlib import Path

import pytest

import peerupgrade

PACKAGE = Path(peerupgrade.__file__).parent
FRAMES = re.compile(
    r"f_(back|locals|globals|code)|(tb|cr|gi|ag)_frame|currentframe|_getframe|_current_frames"
    r"|walk_(stack|tb)|(get|extract|format)_stack|get(outer|inner)frames"
)
HOOKS = re.compile(
    r"(faulthandler|unittest\.mock)\..*|ctypes\.pythonapi|inspect\.(stack|trace)|gc\.get_\w+"
    r"|sys\.(settrace|setprofile|addaudithook|meta_path)"
    r"|peerupgrade\.tricks\.patching\..*"
)
SIGNALS = re.compile(r"signal\.(signal|set_wakeup_fd)|.*\.add_signal_handler")
# These may handle their signals, and set fields by name.
OWN_PROCESSES = ("agent/", "cli/", "demo/", "loadtest/")
PRIVATE = re.compile(r"_[A-Za-z]\w*")
DOCUMENTED = {"_exit", "_thread", "_meta", "_replace", "_asdict", "_fields", "_value_"}
BY_NAME = ("getattr", "hasattr", "setattr", "delattr")


class Module:
    """Finds the tricks in a source file."""

    def __init__(self, source, *, owns_process=False):
        self.source, self.owns_process = source, owns_process
        self.nodes = [node for node in ast.walk(ast.parse(source)) if hasattr(node, "lineno")]
        self.imported, self.own = {}, set(DOCUMENTED)
        for node in self.nodes:
            match node:
                case ast.Import(names):
                    self.imported |= {_bound(one): one.name for one in names}
                case ast.ImportFrom(module, names):
                    self.imported |= {_bound(one): f"{module}.{one.name}" for one in names}
                case (
                    ast.Attribute(ast.Name("self"), name, ast.Store())
                    | ast.FunctionDef(name)
                    | ast.AsyncFunctionDef(name)
                    | ast.Name(name, ast.Store())
                ):
                    self.own.add(name)

    def tricks(self):
        """Return the numbers of the lines."""
        # Only the type checker knows whether an attribute of a local variable is a method.
        found = {n for n, line in enumerate(self.source.split("\n"), 1) if "method-assign" in line}
        return sorted(found | {n.lineno for n in self.nodes if self.patches(n) or self.peeks(n)})

    def path(self, node):
        """Return the dotted name of something imported. For anything else, it begins with "?"."""
        match node:
            case ast.Name(name):
                return self.imported.get(name, "?")
            case ast.Attribute(value, name):
                return f"{self.path(value)}.{name}"
            case ast.Subscript(value) | ast.Call(ast.Name("vars"), [value]):
                return self.path(value)
        return "?"

    def patches(self, node):
        match node:
            case ast.Attribute() | ast.Subscript() if not isinstance(node.ctx, ast.Load):
                path = self.path(node)
                return not path.startswith(("?", "os.environ")) or path.endswith("__class__")
            case ast.Attribute() | ast.Name():
                path = self.path(node)
                return HOOKS.fullmatch(path) or (not self.owns_process and SIGNALS.fullmatch(path))
            case ast.Call(ast.Name("setattr" | "delattr"), [target, *_]):
                return not self.owns_process or self.path(target)[0] != "?"
        return False

    def peeks(self, node):
        match node:
            case ast.Attribute(ast.Name("self" | "cls")):
                return False
            case ast.ClassDef(_, bases) if any(is_foreign(self.path(base)) for base in bases):
                return self.is_hidden(*(getattr(one, "attr", "") for one in ast.walk(node)))
            case ast.Attribute(_, name):
                return self.is_hidden(name)
            case ast.Call(ast.Name(function), [_, ast.Constant(str(name)), *_]):
                return function in BY_NAME and self.is_hidden(name)
            case ast.alias():
                path = self.imported[_bound(node)]
                return is_foreign(path) and self.is_hidden(*path.split("."))
            case ast.Constant(str(text)):  # the path of a private module
                return re.fullmatch(r"[\w.]+\._[a-z][\w.:]*", text)
        return False

    def is_hidden(self, *names):
        return any(FRAMES.fullmatch(n) or PRIVATE.fullmatch(n) for n in {*names} - self.own)


def _bound(alias):
    return alias.asname or alias.name.split(".")[0]


def is_foreign(path):
    return not path.startswith(("?", "peerupgrade"))


def test_exactly_the_listed_modules_use_tricks():
    sources = {str(path.relative_to(PACKAGE)): path.read_text() for path in PACKAGE.rglob("*.py")}
    found = {}
    for name, source in sources.items():
        module = Module(source, owns_process=name.startswith(OWN_PROCESSES))
        if lines := module.tricks():
            found[name] = lines
    listed = set(re.findall(r"`(?!tests/)([\w/]+\.py)`", sources["tricks/__init__.py"]))
    assert {name: found[name] for name in found.keys() - listed} == {}
    assert listed - found.keys() == set()


@pytest.mark.parametrize(
    "source",
    [
        "import sys as system; system.exit = print",
        "from a import B; B.run, c = 1, 2",
        "import os; vars(os)['kill'] = print",
        "setattr(owner, name, print)",
        "app.__class__ = Other",
        "broker.kick = print  # type: ignore[method-assign]",
        "from signal import signal; signal(15, print)",
        "import faulthandler; faulthandler.register(15)",
        "from peerupgrade.tricks.patching import Patch; Patch()",
        "import inspect; inspect.stack()",
        "error.__traceback__.tb_frame",
        "task._exception",
        "getattr(task, '_exception', None)",
        "from a._internal import b",
        "resolve_name('a._internal.b')",
        "import a\nclass B(a.B):\n def c(self): return self._inherited",
    ],
)
def test_a_trick_is_found(source):
    assert Module(source).tricks()
