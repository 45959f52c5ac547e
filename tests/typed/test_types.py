"""A user's program passes a strict type checker, which also finds the mistakes in it.

mypy checks the same programs together with the package, see `pyproject.toml`.
"""

import ast
import dataclasses
import inspect
import json
import pickle
import runpy
import subprocess
import sys
from pathlib import Path
from typing import Any, Generic, TypeVar, get_args, get_type_hints

import pytest

from peerupgrade import Collection, ConfigError, Node, Record, Settings, WriteBatch
from peerupgrade.runtime.program.turn_callbacks import StepName
from tests.support.guide import programs

PROGRAM = Path(__file__).parent / "user_project.py"
RELEASED = PROGRAM.with_name("released_project.py")

# Programs with these words use libraries that are untyped, or only partly typed.
_UNTYPED = ("django", "celery", "import Redis", "monkeypatch", "TestClient")


@pytest.mark.trial
def test_pyright(tmp_path):
    """The checker is basedpyright, which brings everything that pyright would download."""
    settings = {
        "typeCheckingMode": "strict",
        "reportUnnecessaryTypeIgnoreComment": "error",
        "reportDeprecated": "none",  # of Python's own types
    }
    (tmp_path / "pyrightconfig.json").write_text(json.dumps(settings))
    (tmp_path / "program.py").write_text(PROGRAM.read_text())
    (tmp_path / "released.py").write_text(RELEASED.read_text())
    (tmp_path / "app.py").write_text("from flask import Flask\napp = Flask(__name__)\n")
    for name, text in programs().items():
        if not any(word in text for word in _UNTYPED):
            (tmp_path / f"{name}.py").write_text(text)
    command = [sys.executable, "-m", "basedpyright", "--pythonpath", sys.executable]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_from_env_shows_every_setting_with_its_default():
    tree = ast.parse(inspect.getsource(Settings))
    shown, _real = (one.args for one in ast.walk(tree) if getattr(one, "name", "") == "from_env")
    defaults = zip(shown.kwonlyargs, map(ast.literal_eval, shown.kw_defaults), strict=True)
    assert {argument.arg: default for argument, default in defaults} == {
        field.name: ... if field.default is dataclasses.MISSING else field.default
        for field in dataclasses.fields(Settings)
    }


def test_on_turn_shows_the_steps_that_it_accepts():
    names, _text = get_args(StepName)
    node = Node(Settings(standalone=True, installed="1.0"))
    with pytest.raises(ConfigError) as refusal:
        node.on_turn("no such step")(print)
    assert refusal.value.hint == f"the steps are {', '.join(get_args(names))}"


def test_the_annotations_of_values_work_at_run_time():
    for kind in (Collection, Record, WriteBatch):
        assert get_args(kind[int]) == (int,)
    record = Record[int]("a", 1, "1.0", 1)
    assert pickle.loads(pickle.dumps(record)) == Record("a", 1, "1.0", 1)
    assert not hasattr(record, "__dict__")
    assert get_type_hints(Record)["value"] is Any  # pydantic and msgspec read this


def test_released_subclasses_can_still_be_defined():
    runpy.run_path(str(RELEASED))
    T = TypeVar("T")

    class Notes(Generic[T], Collection):  # noqa: PYI059 - this order is the point
        pass

    assert get_args(Notes[int]) == (int,)
