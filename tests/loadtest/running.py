"""Runs `load-test` as a process, optionally with code that changes its workers."""

import json
import os
import subprocess
import sys

COMMAND = (sys.executable, "-m", "peerupgrade", "load-test")
# Each "host" is a process on this machine that greets and sets a terminal's title, as logins do.
LAUNCHER = """env HOST={host} sh -c 'printf "Welcome\\n\\033]0;10.0.0.1\\007"; exec "$@"' sh"""


def with_code(directory, code):
    """Return an environment in which each Python process runs some code first."""
    (directory / "sitecustomize.py").write_text(code)
    return os.environ | {"PYTHONPATH": str(directory)}


def load_test(words, *more, env=None, status=0):
    """Run the command, and return its JSON."""
    command = [*COMMAND, "--json", *words.split(), *map(str, more)]
    done = subprocess.run(
        command, env=env, capture_output=True, text=True, check=False, timeout=280
    )
    assert done.returncode == status, done.stderr
    return json.loads(done.stdout)
