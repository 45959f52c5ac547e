"""Reads which version of a Python package is installed."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import invalidate_caches
from importlib.metadata import Distribution, distributions
from pathlib import Path

from peerupgrade.errors import ConfigError
from peerupgrade.reading import bounded

_PYTHON = re.compile(r"^(?:python|version(?:_info)? *= *)(\d+\.\d+)", re.MULTILINE)


def package_version(package: str, path: Sequence[str] | None = None) -> str | None:
    """Return the installed version of a package; None without one.

    Args:
        package: its name, which may have extras: `patroni[etcd3]`.
        path: directories to search. Default: those of this process.

    Raises:
        ConfigError: there are several, and the metadata of none is a leftover.
    """
    name, _, _ = package.partition("[")
    found = list(installed_packages(path, name.strip()))
    # pip removes the list of files first, and writes it last.
    found = [one for one in found if one.read_text("RECORD") is not None] or found
    versions = list(dict.fromkeys(one.version for one in found))
    if len(versions) > 1:
        places = [str(one.locate_file(f"{name}-{one.version}.dist-info")) for one in found]
        raise ConfigError(
            f"package {name!r} is installed as {' and as '.join(versions)}: {' and '.join(places)}",
            hint="install it again, and remove the directory that is left",
        )
    return versions[0] if versions else None


def installed_packages(
    path: Sequence[str] | None = None, name: str | None = None
) -> Iterator[Distribution]:
    """Yield what is installed; not what an interrupted pip has left without its version.

    Args:
        path: as for `package_version`. The first directory with a package counts.
        name: only of this package.
    """
    invalidate_caches()  # one may just have been installed
    seen = dict[str, Path]()
    for one in distributions(name=name, path=list(sys.path if path is None else path)):
        if "Version" not in one.metadata:
            continue
        directory = Path(str(one.locate_file("")))
        if seen.setdefault(one.name, directory) == directory:
            yield one


def packages_of(venv: Path) -> list[str]:
    """Return where the Python of an environment finds packages: an older one may have left some."""
    found = {
        path.parent.name.rstrip("t"): str(path) for path in venv.glob("lib/python3*/site-packages")
    }
    known = (venv / "bin" / "python").resolve().name
    with suppress(OSError):
        known += "\n" + bounded.file_text(venv / "pyvenv.cfg")
    named = _PYTHON.search(known)
    own = found.get(f"python{named[1]}") if named is not None else None
    return list(found.values()) if own is None else [own]
