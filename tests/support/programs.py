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
from pathlib import Path

import pytest

from tests.support.environment import for_downloads

DIRECTORY = Path(__file__).parents[2] / ".programs"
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
    "newest-python": ("python=3.14.8", "python"),
    "rabbitmq": ("rabbitmq-server=4.1.3", "rabbitmq-server"),
    "redis-6.2": ("redis-server=6.2.5", "redis-server"),
    "redis-7.4": ("redis-server=7.4.7", "redis-server"),
    "redis-8.8": ("redis-server=8.8.0", "redis-server"),
    "valkey-9.0": ("valkey-server=9.0.3", "valkey-server"),
}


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
    return location(name).parents[1] / "complete"


def _fetch(name):
    package, prefix = PROGRAMS[name][0], location(name).parents[1]
    shutil.rmtree(prefix, ignore_errors=True)  # left by an interrupted attempt
    options = ["--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]
    done = subprocess.run(
        ["micromamba", "create", *options, "--prefix", prefix, package],
        env=for_downloads(),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode or not location(name).exists():
        pytest.fail(f"micromamba could not fetch {package}:\n{done.stdout}{done.stderr}")
    _complete(name).touch()


if __name__ == "__main__":  # fetches the named programs, or all, before the tests begin
    for _name in sys.argv[1:] or PROGRAMS:
        if not missing(_name):
            program(_name)
