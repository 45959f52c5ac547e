"""The plug-in, in a pytest of its own."""

import sys

import pytest

from tests.support.packages import install

pytest_plugins = ["pytester"]

PROGRAM = """
def greet(node):
    return "hello" if node.is_active("2.0") else "hi"


def leave(node):
    return "goodbye" if node.is_active("2.0") else "bye"
"""
TESTS = """
import program


async def test_both(cluster):
    await cluster.start("n1", "1.0")
    assert program.greet(cluster.nodes["n1"]) == "hi"
    assert program.leave(cluster.nodes["n1"]) == "bye"
    await cluster.install("n1", "2.0")
    await cluster.nodes["n1"].wait_migrated("2.0")
    assert program.greet(cluster.nodes["n1"]) == "hello"
"""


@pytest.fixture
def project(pytester):
    pytester.makepyfile(program=PROGRAM, test_program=TESTS)
    return pytester


def test_an_asynchronous_test_needs_no_other_plugin(project):
    result = project.runpytest_subprocess("-p", "no:asyncio")
    result.assert_outcomes(passed=1)


@pytest.fixture
def alone(monkeypatch):
    """Without the other plug-ins of this environment, which take seconds to load."""
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "peerupgrade.testing.plugin")


def test_a_gate_that_was_never_true_fails_the_run(project, alone):
    result = project.runpytest_subprocess("--gate-coverage", "program.py")
    assert result.ret == pytest.ExitCode.TESTS_FAILED
    result.stdout.fnmatch_lines(
        ["1 of 2 gates", "program.py:6 is_active('2.0'): always false", "*1 passed*"]
    )


def test_all_gates_are_enough(project, alone):
    (project.path / "program.py").write_text(PROGRAM.partition("\n\n\n")[0] + "\nleave = greet\n")
    text = TESTS.replace('== "bye"', '== "hi"')
    (project.path / "test_program.py").write_text(text)
    result = project.runpytest_subprocess("--gate-coverage", "program.py")
    assert result.ret == pytest.ExitCode.OK


def test_a_run_without_warnings_may_follow_an_import_of_the_package(pytester, alone):
    """Alembic imports it in any project, and pytest wants to be the first to import a plugin."""
    pytester.makepyfile("def test_nothing(): pass")
    run = "import peerupgrade, pytest; pytest.main(['-Werror'])"
    pytester.makeconftest("import pytest; pytest.register_assert_rewrite('peerupgrade')")
    pytester.run(sys.executable, "-c", run).assert_outcomes(passed=1, warnings=0)


@pytest.mark.trial
@pytest.mark.skipif(sys.version_info >= (3, 14), reason="scripts/floors runs it on an older Python")
def test_pytest_6(project, alone, tmp_path, monkeypatch):
    monkeypatch.setenv("PYTHONPATH", install(tmp_path / "old", "pytest==6.2.5"))
    result = project.runpytest_subprocess("--gate-coverage", "program.py")
    result.stdout.fnmatch_lines(["*pytest-6.2.5*", "1 of 2 gates", "*1 passed*"])


def test_coverage_without_any_gate_is_no_silent_success(project, alone):
    project.makepyfile(empty="", test_nothing="def test_it(): pass")
    result = project.runpytest_subprocess("--gate-coverage", "empty.py", "test_nothing.py")
    result.stdout.fnmatch_lines(["warning: no gate was found*"])
