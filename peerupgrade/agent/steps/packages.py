"""Reads which version of a Python package is installed."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from importlib import invalidate_caches
from importlib.metadata import Distribution, distributions
from pathlib import Path

from peerupgrade.base.reading import bounded
from peerupgrade.errors import ConfigError

_PYTHON = re.compile(r"^(?:python|version(?:_info)? *= *)(\d+\.\d+)", re.MULTILINE)


def package_version(package: str, path: Sequence[str] | None = None) -> str | None:
    """Return the version of a package, such as `patroni[etcd3]`, in `path` or `sys.path`; or None.

    If it is unclear which of several versions is current, this raises `ConfigError`.
    """
    name, _, _ = package.partition("[")
    packages = list(installed_packages(path, name.strip()))
    # pip removes the list of files first, and writes it last.
    packages = [dist for dist in packages if dist.read_text("RECORD") is not None] or packages
    versions = list(dict.fromkeys(dist.version for dist in packages))
    if len(versions) > 1:
        places = [str(dist.locate_file(f"{name}-{dist.version}.dist-info")) for dist in packages]
        raise ConfigError(
            f"package {name!r} is installed as {' and as '.join(versions)}: {' and '.join(places)}",
            hint="install it again, and remove the directory that is left",
        )
    return versions[0] if versions else None


def installed_packages(
    path: Sequence[str] | None = None, name: str | None = None
) -> Iterator[Distribution]:
    """Yield all packages, or the one with `name`, from the first directory that has each.

    The default `path` is `sys.path`. Entries without a version, which an interrupted pip can leave
    behind, are skipped.
    """
    invalidate_caches()  # a package may just have been installed
    seen = dict[str, Path]()
    for package in distributions(name=name, path=list(sys.path if path is None else path)):
        try:
            if "Version" not in package.metadata:
                continue
        except FileNotFoundError:  # from Python 3.15 on, missing metadata is an error
            continue
        directory = Path(str(package.locate_file("")))
        if seen.setdefault(package.name, directory) == directory:
            yield package


def packages_of(venv: Path) -> list[str]:
    """Return the site-packages directories that a virtual environment's Python uses.

    A directory left by an older Python is omitted if the current version of Python is known.
    """
    directories = {
        path.parent.name.rstrip("t"): str(path) for path in venv.glob("lib/python3*/site-packages")
    }
    known = (venv / "bin" / "python").resolve().name
    with suppress(OSError):
        known += "\n" + bounded.file_text(venv / "pyvenv.cfg")
    named = _PYTHON.search(known)
    own = directories.get(f"python{named[1]}") if named is not None else None
    return list(directories.values()) if own is None else [own]
