"""A sample of broken lines counts only the failures that those lines cause."""

import subprocess

import pytest

from tests.simulated.sample import Sample, draw

OLD = "def old():\n    return True\n"
NEW = "def tested():\n    return True\ndef untested():\n    return True\n"
TESTS = """import subprocess, sys
def test_always_fails():
    assert False
def test_in_a_child():
    subprocess.check_call([sys.executable, "-c", "import app.a; assert app.a.tested()"], cwd="/")
"""


def commit(root, *files):
    git = ["git", "-C", root, "-c", "user.name=a", "-c", "user.email=a@example.org"]
    subprocess.check_call([*git, "init"])
    for name, text in files:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        subprocess.check_call([*git, "add", "."])
        subprocess.check_call([*git, "commit", "-m", name])


def test_lines_of_the_simulator_are_not_drawn(tmp_path):
    rule, simulator = "peerupgrade/core/a.py", "tests/sim/a.py"
    commit(tmp_path, (rule, ""), (rule, NEW), (simulator, NEW))
    assert {line.path for line in draw(tmp_path, "HEAD~2", ("peerupgrade/",), seed=1)} == {rule}


@pytest.mark.trial
def test_only_a_changed_line_with_a_test_is_noticed(tmp_path):
    commit(tmp_path, ("tests/test_a.py", TESTS), ("app/a.py", OLD), ("app/a.py", OLD + NEW))
    lines = draw(tmp_path, "HEAD~", ("app/",), seed=1)
    assert sorted(line.function for line in lines) == ["tested", "untested"]
    sample = Sample(tmp_path, lines)
    sample.judge(lines, *sample.all_tests())
    noticed = {line.function: test for line, test in sample.noticed.items()}
    assert noticed == {"tested": "tests/test_a.py::test_in_a_child"}
