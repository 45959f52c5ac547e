"""Finds the databases of a test, and keeps it away from one that somebody works with."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import parse_qsl, quote, unquote, urlencode, urlsplit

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
_OF_PSQL = re.compile(r"host|port|user|dbname|options|ssl(mode|cert|key|rootcert)")
_PSQL_S = 20
_FILLED_TABLES = r"""
    SELECT format('SELECT %L FROM %I.%I LIMIT 1', tablename, schemaname, tablename) FROM pg_tables
    WHERE schemaname !~ '^(pg_|information_schema$)' \gexec
"""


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


def with_file(value: str, file: Path) -> str:
    """Return a variable's value that names an SQLite file, with another file in its place."""
    found = _FILE.fullmatch(value)
    assert found is not None
    return f"{value[: found.start(1)]}{file}{value[found.end(1) :]}"


def inherited_variables(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the shell's variables that the settings neither replace nor repeat."""
    return {
        name: value
        for name, value in os.environ.items()
        if name not in settings and value not in settings.values()
    }


def data_in(location: str | Path) -> str:
    """Say why a database may be one that somebody works with; "" if it is empty."""
    try:
        filled = [name for name, table in read_database(location).tables.items() if table.rows]
    except UnreadableError as error:
        # A pipeline has no developer's database, and need not have a driver for its own.
        if os.environ.get("CI"):
            return ""
        if (listed := _filled_by_psql(location)) is None:
            return f"may have data, and cannot be read: {error}"
        filled = listed
    own = (name for name in filled if not is_history(name) and name not in _FILLED_BY_MIGRATE)
    return next((f"has data in the table {name}" for name in own), "")


def _filled_by_psql(location: str | Path) -> list[str] | None:
    """Return the tables that have rows without a driver; None unless `psql` can read them."""
    found = _SERVER.fullmatch(str(location))
    if not found or not found[1]:
        return None
    with suppress(OSError, ValueError, subprocess.SubprocessError):
        url = urlsplit(f"postgresql://{found[2]}")
        # Other users can read the arguments of a process, so the password goes into a variable.
        options = dict(parse_qsl(url.query))
        password = options.pop("password", unquote(url.password or ""))
        known = {name: value for name, value in options.items() if _OF_PSQL.fullmatch(name)}
        netloc = re.sub(r"^([^:@]*):.*@", r"\1@", url.netloc)
        plain = f"postgresql://{netloc}{url.path}?{urlencode(known, quote_via=quote)}"
        done = subprocess.run(
            ["psql", "-XAtw", "--set=ON_ERROR_STOP=1", plain],
            input=_FILLED_TABLES,
            env=os.environ | {"LC_ALL": "C"} | ({"PGPASSWORD": password} if password else {}),
            capture_output=True,
            text=True,
            timeout=_PSQL_S,
            check=False,
        )
        if done.returncode == 0 or re.search(r'database ".*" does not exist', done.stderr):
            return done.stdout.splitlines()
    return None


def refusal(name: str, problem: str) -> NotTestedError:
    """Return the error about the database in a variable of the shell."""
    return NotTestedError(
        f"the database in your shell's {name} {problem}",
        f"The test has not changed it. Name a disposable database with --env {name}=URL, or hide"
        f" the variable with --env {name}=. If the test may destroy this data, say so with"
        f' --env {name}="${name}", or give --reset.',
    )


def refuse_inherited_data(settings: Mapping[str, str], used: Container[str] | None = None) -> None:
    """Raise `NotTestedError` if the shell names a database with data, and the settings do not.

    With `used`, only these variables count.
    """
    for name, value in inherited_variables(settings).items():
        for location in named_in({name: value}) if used is None or name in used else ():
            if problem := data_in(location):
                raise refusal(name, problem)
