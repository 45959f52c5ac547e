"""A user's program passes a strict type checker, which also finds the mistakes in it.

mypy checks the same program together with the package, see `pyproject.toml`.
"""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.guide import programs

PROGRAM = Path(__file__).parent / "user_project.py"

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
    (tmp_path / "app.py").write_text("from flask import Flask\napp = Flask(__name__)\n")
    for name, text in programs().items():
        if not any(word in text for word in _UNTYPED):
            (tmp_path / f"{name}.py").write_text(text)
    command = [sys.executable, "-m", "basedpyright", "--pythonpath", sys.executable]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
