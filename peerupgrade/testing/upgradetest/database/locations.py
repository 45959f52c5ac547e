"""Finds the databases of a test, and keeps it away from one that somebody works with."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from peerupgrade.testing.upgradetest.database.schema import Schema, UnreadableError, is_history
from peerupgrade.testing.upgradetest.database.sqlite import read_sqlite
from peerupgrade.testing.upgradetest.releases import files_in
from peerupgrade.testing.upgradetest.result import NotTestedError

NAME_A_DATABASE = (
    "Name a disposable database, as in --env DATABASE_URL=sqlite:///{data}/db. If the application"
    " reads other variables, give the URL of its database in addition."
)
_SERVER = re.compile(r"(?:jdbc:)?(?:(postg\w+|pg?sql)|mysql\w*|mariadb)(?:\+\w+)?://(.*)")
_FILE = re.compile(r"(?:(?:jdbc:)?sqlite3?(?:\+\w+)?:|file:)?/*(/[^?]*).*")
_FILLED_BY_MIGRATE = ("auth_permission", "django_content_type", "django_site", "spatial_ref_sys")
_SQLITE = b"SQLite format 3\0"


def _is_sqlite(file: Path) -> bool:
    with suppress(OSError):
        if file.is_file():
            with file.open("rb") as opened:
                return opened.read(len(_SQLITE)) == _SQLITE
    return False


def sqlite_files(directory: Path, since_s: float = 0.0) -> Iterator[Path]:
    """Yield the SQLite files in a directory that were written after a time, as relative paths."""
    for name in files_in(directory):
        file, log = directory / name, directory / f"{name}-wal"
        is_of_tool = re.search(r"(^|/)\.(coverage|testmon|\w*cache)", str(name))
        with suppress(OSError):
            is_written = file.stat().st_mtime > since_s or log.exists()
            if is_written and not is_of_tool and not file.is_symlink() and _is_sqlite(file):
                yield name


def named_in(variables: Mapping[str, str]) -> dict[str | Path, str]:
    """Return the URLs and the existing SQLite files in variables, each with a variable's name."""
    found: dict[str | Path, str] = {}
    for name, value in variables.items():
        if _SERVER.fullmatch(value):
            found[value] = name
        elif (file := _FILE.fullmatch(value)) and _is_sqlite(Path(file[1])):
            found[Path(file[1]).resolve()] = name
    return found


def read_database(location: str | Path) -> Schema:
    """Read a database, or raise `UnreadableError`."""
    if isinstance(location, Path):
        return read_sqlite(location)
    url = _SERVER.fullmatch(location)
    assert url is not None
    dialect = "postgresql" if url[1] else "mysql"
    try:
        from peerupgrade.testing.upgradetest.database.servers import read_server

        return read_server(dialect, url[2])
    except ImportError:
        raise UnreadableError(f"peerupgrade is installed without its extra [{dialect}]") from None


def refuse_inherited_data(settings: Mapping[str, str]) -> None:
    """Raise `NotTestedError` if the shell names a database with data, and the settings do not."""
    inherited = {
        name: value
        for name, value in os.environ.items()
        if name not in settings and value not in settings.values()
    }
    for location, name in named_in(inherited).items():
        try:
            problem = next(
                (
                    f"has data in the table {table_name}"
                    for table_name, table in read_database(location).tables.items()
                    if table.rows
                    and not is_history(table_name)
                    and table_name not in _FILLED_BY_MIGRATE
                ),
                "",
            )
        except UnreadableError as error:
            # A pipeline has no developer's database, and need not have a driver for its own.
            problem = "" if os.environ.get("CI") else f"may have data, and cannot be read: {error}"
        if problem:
            raise NotTestedError(
                f"the database in your shell's {name} {problem}",
                f"Nothing has run. Name a disposable database with --env {name}=URL, or hide the"
                f" variable with --env {name}=. If the test may destroy this data, say so with"
                f' --env {name}="${name}", or give --reset.',
            )
