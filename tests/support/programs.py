"""Programs from conda-forge, which micromamba fetches into .programs when a test first needs them.

    subprocess.run([program("helm"), "version"])

Without micromamba such a test is skipped, and the reason names the program. Continuous integration
sets TESTS_REQUIRE_PROGRAMS, which makes it fail instead.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import zlib
from pathlib import Path

import pytest

from tests.support.environment import for_downloads

_ROOT = Path(__file__).parents[2]
_PINS = _ROOT / "scripts" / "constraints.txt"
DIRECTORY = _ROOT / ".programs"
# Name -> package with its exact version, and the program in it.
PROGRAMS = {
    "actionlint": ("actionlint=1.7.12", "actionlint"),
    "docker-compose": ("docker-compose=5.5.1", "docker-compose"),
    "etcd-3.4": ("etcd=3.4.16", "etcd"),
    "helm": ("kubernetes-helm=3.19.0", "helm"),
    "kube-apiserver": ("kubernetes-server=1.34.3", "kube-apiserver"),
    "kube-controller-manager": ("kubernetes-server=1.34.3", "kube-controller-manager"),
    "kubectl": ("kubernetes-client=1.34.3", "kubectl"),
    "kvrocks": ("kvrocks=2.14.0", "kvrocks"),
    "mongodb-7.0": ("mongodb=7.0.34", "mongod"),
    "mongodb-8.0": ("mongodb=8.0.23", "mongod"),
    "mysql": ("mysql-server=9.6.0", "mysqld"),
    "oldest-python": ("python=3.11.17", "python"),
    "rabbitmq": ("rabbitmq-server=4.1.3", "rabbitmq-server"),
    "redis-6.2": ("redis-server=6.2.5", "redis-server"),
    "redis-7.4": ("redis-server=7.4.7", "redis-server"),
    "redis-8.8": ("redis-server=8.8.0", "redis-server"),
    "uwsgi": ("uwsgi=2.0.31", "uwsgi"),
    "valkey-9.0": ("valkey-server=9.0.3", "valkey-server"),
}
# Programs that contain a Python, and crash with the standard library of any other release. They get
# this checkout and Django, which the applications of the tests import.
_EMBEDDED = {"uwsgi": ["python=3.13.11"]}


def location(name):
    """Return the path that a program has once it is fetched, beside the rest of its package."""
    package, file = PROGRAMS[name]
    return DIRECTORY / package.replace("=", "-") / "bin" / file


def missing(name):
    """Return why a program cannot be had; "" if it can."""
    if _complete(name).exists() or shutil.which("micromamba"):
        return ""
    return f"needs {PROGRAMS[name][0]} from conda-forge: install micromamba, which fetches it"


def program(name):
    """Return the path of a program, fetching it if necessary, or end the test that asks for it."""
    if reason := missing(name):
        (pytest.fail if os.environ.get("TESTS_REQUIRE_PROGRAMS") else pytest.skip)(reason)
    if not _complete(name).exists():
        DIRECTORY.mkdir(exist_ok=True)
        with (DIRECTORY / "lock").open("w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)  # another worker may be fetching it
            if not _complete(name).exists():
                _fetch(name)
    return location(name)


def _complete(name):
    pins = f"-{zlib.crc32(bytes(_ROOT) + _PINS.read_bytes())}" if name in _EMBEDDED else ""
    return location(name).parents[1] / f"complete{pins}"


def _fetch(name):
    package, prefix = PROGRAMS[name][0], location(name).parents[1]
    shutil.rmtree(prefix, ignore_errors=True)  # left by an interrupted attempt
    options = ["--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
    packages = (package, *_EMBEDDED.get(name, ()))
    _download(package, "micromamba", "create", *options, "--prefix", prefix, *packages)
    assert location(name).exists(), f"{package} lacks {location(name).name}"
    if name in _EMBEDDED:
        pip = (sys.executable, "-m", "pip", "--python", prefix / "bin" / "python", "install")
        _download(package, *pip, "--constraint", _PINS, "--editable", _ROOT, "django")
    _complete(name).touch()


def _download(package, *command):
    done = subprocess.run(
        command,
        env=for_downloads(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        pytest.fail(f"{package} could not be installed:\n{done.stdout}{done.stderr}")


if __name__ == "__main__":  # fetches the named programs, or all, before the tests begin
    for _name in sys.argv[1:] or PROGRAMS:
        if not missing(_name):
            program(_name)
