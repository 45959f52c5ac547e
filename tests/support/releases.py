"""Other releases of peerupgrade, which run beside this one.

`tests/releases` has a directory for each release, with samples of what it has stored. Only the
last release must run beside this one, so only its wheel is kept. `scripts/release` adds a release.
"""

import subprocess
import zipfile
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from packaging.version import Version

from tests.support.fork_server import install

DIRECTORY = Path(__file__).parents[1] / "releases"
RELEASES = sorted(
    (path.parent for path in DIRECTORY.glob("*/SHA256SUMS")), key=lambda path: Version(path.name)
)


@dataclass(frozen=True)
class Release:
    """A release that can be run.

    Attributes:
        directory: its packages, for PYTHONPATH.
        home: where its program `peerupgrade` and the socket of its fork server are.
    """

    directory: Path
    home: Path

    @property
    def forks(self):
        """Address of a fork server that runs its commands."""
        return str(self.home / "fork-server")

    def run(self, *words, **options):
        """Run one command."""
        command = [str(self.home / "peerupgrade"), *words]
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@contextmanager
def running(directory, home):
    """Run the fork server of the release whose packages are in a directory."""
    home.mkdir()
    server = install(home, directory)
    try:
        yield Release(directory, home)
    finally:
        server.kill()
        server.wait()


def last_wheel():
    """Return the wheel of the last release; its directory has the name of the version."""
    (wheel,) = RELEASES[-1].glob("*.whl")
    return wheel


def unpack(wheel, directory):
    """Unpack a wheel, and return the directory."""
    with zipfile.ZipFile(wheel) as packed:
        packed.extractall(directory)
    return directory
