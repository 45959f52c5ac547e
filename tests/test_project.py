"""The files that contributors rely on: the workflow, the pinned versions, the check for leaks."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from tests.support.programs import program

ROOT = Path(__file__).parents[1]


@pytest.mark.parametrize(("name", "script"), [("ci", ".ci/run"), ("nightly", "scripts/nightly")])
def test_a_workflow_is_valid_and_runs_its_script(name, script):
    workflow = ROOT / f".github/workflows/{name}.yml"
    done = subprocess.run(
        [program("actionlint"), workflow], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"- run: {script}\n" in workflow.read_text()
    assert os.access(ROOT / script, os.X_OK)


def test_every_dependency_is_pinned_within_its_range():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    lines = (ROOT / "scripts/constraints.txt").read_text().splitlines()
    pins = dict(line.partition(";")[0].split("==") for line in lines if not line.startswith("#"))
    pins = {canonicalize_name(name): version for name, version in pins.items()}
    for group in (project["project"]["dependencies"], *project["dependency-groups"].values()):
        for wanted in (Requirement(line) for line in group if isinstance(line, str)):
            pinned = pins.get(canonicalize_name(wanted.name))
            assert pinned is not None, f"{wanted} is not pinned: run scripts/lock"
            assert pinned in wanted.specifier, f"{wanted} is pinned to {pinned}: run scripts/lock"


@pytest.mark.parametrize("holder", ["KEPT", "cycle"])
def test_a_socket_that_is_left_open_fails_its_own_test(tmp_path, holder):
    (tmp_path / "test_leak.py").write_text(
        "import socket, tests.support.leaks\n"
        "tests.support.leaks._GRACE_S, KEPT = 0.1, []\n"
        f"def test_guilty():\n    cycle = []\n    {holder}.extend([cycle, socket.socket()])\n"
        "def test_innocent():\n    import gc\n    gc.collect()\n"
    )
    options = ["-p", "tests.conftest", "-p", "no:cacheprovider", "-c", ROOT / "pyproject.toml"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, tmp_path],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    failures = [line for line in done.stdout.splitlines() if line.startswith(("ERROR", "FAILED"))]
    assert len(failures) == 1, done.stdout
    assert "test_guilty" in failures[0]


def test_temporary_files_that_another_run_removes_do_not_fail_the_tests(tmp_path):
    """Runs that end together all remove the same old directories, and get in each other's way."""
    (tmp_path / "test_late.py").write_text(
        "import errno, os\n"
        "def not_empty(*_, **__):\n    raise OSError(errno.ENOTEMPTY, 'Directory not empty')\n"
        "def test_passes(tmp_path_factory):\n"
        "    (tmp_path_factory.getbasetemp().parent / 'garbage-of-another-run').mkdir()\n"
        "    os.rmdir = not_empty\n"
    )
    options = ["-p", "no:cacheprovider", "-c", ROOT / "pyproject.toml"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *options, tmp_path / "test_late.py"],
        env={**os.environ, "PYTEST_DEBUG_TEMPROOT": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
