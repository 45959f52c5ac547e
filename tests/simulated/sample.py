"""Breaks a random sample of the lines changed since a commit, and shows which tests notice.

It works in a temporary clone of HEAD, so the same commits and seed give the same sample. Each line
first meets the files that most likely test it. The lines that survive are then broken together for
the other tests of continuous integration, so that these run about once, not once for each line. A
test counts only if it fails again with that one line broken, and passes without it.

The simulator and its checks are left out, because they are tests themselves. So are modules that
signal processes or delete directories. Broken code can still do harm, so use a container.
Exit status 1: a line survives.
"""

import argparse
import ast
import os
import re
import subprocess
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from tests.simulated.tags import ROOT, Mutant, with_change
from tests.support import own_group

_DESTRUCTIVE = re.compile(r"kill(pg)?\(|send_signal|rmtree")
_OF_TAGS = "tests/simulated/test_mutants.py"  # it notices a changed text, not a changed behaviour
_PYTEST = (
    *("-m", "pytest", "-q", "-x", "--tb=no", "-rfE", "--color=no", "-p", "no:cacheprovider"),
    *("-m", "not trial or trial(ci=True)", "-o", "faulthandler_timeout=240"),
)
_GROUP = 15
_NO_TESTS = 5  # an exit status of pytest


@dataclass(frozen=True)
class BrokenLine:
    """A statement with another condition or value, or without effect if `becomes` is empty."""

    path: str
    number: int
    function: str
    becomes: str

    def __str__(self):
        return f"{self.path}:{self.number} ({self.function}) -> {self.becomes or 'removed'}"


def _git(root, *words):
    return subprocess.check_output(["git", "-C", root, *words], text=True)


def _changed_lines(root, since, paths):
    """Return the numbers of the new and changed lines, by file."""
    diff = _git(root, "diff", "-U0", "--find-renames", "--no-prefix", "--no-color", since, "HEAD")
    changed = {}
    for line in diff.splitlines():
        if line.startswith("+++ "):
            numbers = changed[line.removeprefix("+++ ")] = set()
        elif hunk := re.match(r"@@ \S+ \+(\d+)(?:,(\d+))?", line):
            numbers.update(range(int(hunk[1]), int(hunk[1]) + int(hunk[2] or 1)))
    return {one: changed[one] for one in changed if one.startswith(paths) and one.endswith(".py")}


def _mistakes(statement):
    """Return what a statement can become. A local name keeps a value, or any run would notice."""
    match statement:
        case (
            ast.If(test=ast.BoolOp(op, values))
            | ast.Return(ast.BoolOp(op, values))
            | ast.Assign(value=ast.BoolOp(op, values))
        ):
            rests = ([one for one in values if one is not dropped] for dropped in values)
            return [ast.unparse(ast.BoolOp(op, rest)) for rest in rests]
        case (
            ast.If(test=test)
            | ast.Return(ast.Compare() as test)
            | ast.Assign(value=ast.Compare() as test)
        ):
            return [f"({ast.unparse(test)}) {rest}" for rest in ("and False", "or True")]
        case ast.Return(ast.Constant(bool(value))):
            return [str(not value)]
        case ast.Return(value) if value and ast.unparse(value) != "None":
            return ["None"]
        case (
            ast.Expr(ast.Call() | ast.Await() | ast.Yield() | ast.YieldFrom())
            | ast.Assign([ast.Attribute() | ast.Subscript()])
            | ast.AugAssign()
            | ast.Raise()
            | ast.Break()
            | ast.Continue()
        ):
            return [""]
    return []


def draw(root, since, paths, seed):
    """Return one mistake for each changed statement of a function, in random order."""
    random, lines = Random(seed), []
    for path, numbers in _changed_lines(root, since, paths).items():
        source = (root / path).read_text()
        if _DESTRUCTIVE.search(source):
            continue
        statements = {
            statement: function.name
            for function in ast.walk(ast.parse(source))
            if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef)
            for statement in ast.walk(function)
            if isinstance(statement, ast.stmt) and statement.lineno in numbers
        }
        for statement, function in statements.items():
            if mistakes := _mistakes(statement):
                lines.append(BrokenLine(path, statement.lineno, function, random.choice(mistakes)))
    random.shuffle(lines)
    return lines


class Sample:
    """Broken lines in a clone. They are written to its files, so that child processes have them."""

    def __init__(self, root, lines):
        self.noticed = {}  # line -> test
        self._root = root
        self._sources = {line.path: (root / line.path).read_text() for line in lines}
        files = sorted(_git(root, "ls-files", ":(glob)tests/**/test_*.py").split())
        self._tests = {file: (root / file).read_text() for file in files if file != _OF_TAGS}
        self._unreliable = []

    def likely_tests(self, line):
        """Return the files that may test a line, the best first. A rare clue counts for more."""
        path = Path(line.path)
        blame = _git(self._root, "blame", "-p", f"-L{line.number},+1", "HEAD", "--", path)
        committed = _git(self._root, "show", "--name-only", "--format=", blame.split()[0]).split()
        clues = (
            lambda file: file in committed,
            lambda file: path.stem in Path(file).stem,
            lambda file: file.startswith(f"tests/{path.parts[1]}/"),
            lambda file: ".".join(path.with_suffix("").parts) in self._tests[file],
            lambda file: f"{line.function}(" in self._tests[file],
        )
        scores = Counter()
        for clue in clues:
            files = list(filter(clue, self._tests))
            scores.update({file: len(files) ** -0.5 for file in files})
        return [file for file, _ in scores.most_common()]

    def all_tests(self):
        """Return all files of tests, in groups. A group runs again after each failure."""
        listed = self._pytest("--collect-only", broken=[])
        listed.check_returncode()
        files = sorted(file for file in self._tests if f"{file}::" in listed.stdout)
        return [files[at : at + _GROUP] for at in range(0, len(files), _GROUP)]

    def judge(self, lines, files):
        """Run some files until they pass with all of these lines that no test has noticed yet."""
        while files and (left := [line for line in lines if line not in self.noticed]):
            if not (test := self._first_failure(files, left)):
                return
            guilty = [line for line in left if self._first_failure([test], [line])]
            if guilty and not self._first_failure([test], []):
                for line in guilty:
                    self.noticed[line] = test
                    print(f"noticed   {line}\n          by {test}", flush=True)
            else:
                print(f"ignored   {test}, whose failure no single line explains", flush=True)
                if test in self._unreliable:
                    return
                self._unreliable.append(test)
                files = [file for file in files if file != test]

    def _first_failure(self, tests, broken):
        # Even one file needs a worker, so that a test which hangs or crashes is named.
        workers = f"--numprocesses={min(len(tests), 2 + len(tests) // 5)}"
        ignored = (f"--deselect={test}" for test in self._unreliable)
        done = self._pytest(workers, *ignored, *tests, broken=broken)
        if done.returncode in (0, _NO_TESTS):
            return ""
        named = re.search(
            r"(?m)^(?:FAILED|ERROR) (tests/[^\s[]+(?:\[.*?\])?)(?: - |$)", done.stdout
        )
        return named[1] if named else tests[0]  # pytest has failed before its first test

    def _pytest(self, *words, broken):
        for path, source in self._sources.items():
            tree = ast.parse(source)
            for line in broken:
                if line.path == path:
                    tree = with_change(tree, line.number, Mutant(str(line), "", line.becomes))
            file = self._root / path
            file.write_text(ast.unparse(tree))
            # Python would miss a change within the same second that keeps the size.
            for compiled in file.parent.glob(f"__pycache__/{file.stem}.*"):
                compiled.unlink()
        root = str(self._root)
        variables = {"TESTS_WAIT_S": "30", **os.environ, "PYTHONPATH": root}
        variables |= {"PYTHONDONTWRITEBYTECODE": "", "PYTHONPYCACHEPREFIX": ""}
        # A failed test may leave servers and agents behind.
        return subprocess.run(
            [sys.executable, "-P", own_group.__file__, sys.executable, *_PYTEST, *words],
            cwd=root,
            env=variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
            check=False,
        )


def main():
    parser = argparse.ArgumentParser(prog="scripts/sample", description=__doc__)
    parser.add_argument("since", help="a commit; only lines changed after it are broken")
    parser.add_argument("paths", nargs="*", default=["peerupgrade/"], help="only lines in these")
    parser.add_argument("--seed", type=int, required=True, help="chooses the sample")
    parser.add_argument("--lines", type=int, default=30, help="the size of the sample (default 30)")
    parser.add_argument("--list", action="store_true", help="show the sample, and run nothing")
    parser.add_argument("--likely", action="store_true", help="run only the likely tests")
    given = parser.parse_args()
    since = _git(ROOT, "rev-parse", "--verify", given.since).strip()
    with TemporaryDirectory(prefix="sample-") as directory:
        root = Path(directory)
        _git(ROOT, "clone", "--quiet", "--shared", ".", root)
        for name in (".venv", ".programs"):
            if (ROOT / name).exists():
                (root / name).symlink_to(ROOT / name)
        lines = draw(root, since, tuple(given.paths), given.seed)[: given.lines]
        if not lines:
            parser.error(f"no line that can be broken has changed since {given.since}")
        if given.list:
            print(*lines, sep="\n")
            return 0
        sample = Sample(root, lines)
        for line in lines:
            files = sample.likely_tests(line)
            sample.judge([line], files[:2])
            sample.judge([line], files[2:6])
            if line not in sample.noticed:
                print(f"not yet   {line}", flush=True)
        if not given.likely and len(sample.noticed) < len(lines):
            for files in sample.all_tests():
                sample.judge(lines, files)
    survivors = [line for line in lines if line not in sample.noticed]
    for line in survivors:
        print(f"SURVIVES  {line}")
    tests = "likely tests" if given.likely else "tests"
    print(f"The {tests} noticed {len(sample.noticed)} of {len(lines)} lines (seed {given.seed}).")
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
