"""Other releases of Python packages, for trials."""

import subprocess
import sys


def install(directory, *requirements):
    """Install packages into a directory, and return it as a value for PYTHONPATH."""
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--no-compile", "--target", directory]
    subprocess.run([*pip, *requirements], check=True)
    return str(directory)
