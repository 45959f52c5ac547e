"""Other releases of Python packages, for trials and for scripts/floors."""

import subprocess
import sys

import pytest


def install(directory, *requirements):
    """Install packages into a directory, and return it as a value for PYTHONPATH."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", directory]
    subprocess.run([*pip, *requirements], check=True)
    return str(directory)


def offered(owner, name):
    """Return a feature of a framework, or skip the test if the installed release is too old."""
    if not hasattr(owner, name):
        pytest.skip(f"the installed release has no {name} yet")
    return getattr(owner, name)
