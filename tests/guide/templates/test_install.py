"""The package works where there is no clone of the repository."""

import json
import os
import subprocess
import sys
import tarfile

import pytest

from tests.support.programs import program


def run(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.mark.trial(ci=True)
def test_a_wheel_from_the_sdist_does_the_main_job(tmp_path):
    """It runs on the oldest supported Python, because CI gives all other tests the newest."""
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check")
    run(sys.executable, "-m", "hatchling", "build", "--target", "sdist", "--directory", tmp_path)
    (sdist,) = tmp_path.glob("peerupgrade-*.tar.gz")
    with tarfile.open(sdist) as archive:
        assert [name for name in archive.getnames() if name.endswith(".whl")] == []
    run(*pip, "wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", tmp_path, sdist)
    (wheel,) = tmp_path.glob("peerupgrade-*.whl")
    run(program("oldest-python"), "-m", "venv", "--without-pip", tmp_path / "venv")
    options = ("--no-compile", "--constraint", "scripts/constraints.txt")
    run(*pip, "--python", tmp_path / "venv", "install", *options, wheel)
    found = run(
        tmp_path / "venv/bin/peerupgrade",
        *("demo", "--json"),
        cwd=tmp_path,
        env={**os.environ, "HOME": str(tmp_path), "PYTHONPATH": ""},
    )
    result = json.loads(found)
    assert result["requests"]["failed"] == 0
