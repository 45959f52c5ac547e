"""Finds the databases whose URLs are written in the files of a release, as in `alembic.ini`."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit

from peerupgrade.base.reading import bounded
from peerupgrade.testing.upgradetest.releases import files_in

# Only a complete URL counts. One with a placeholder gets its parts from elsewhere.
_URL = re.compile(
    rb"(?<![\w+:])(?:(?:jdbc:)?(?:postg\w+|mysql\w*|mariadb)(?:\+\w+)?://"
    rb"(?:[^\s\"'`/]*@)?[\w.:\[\]-]*/[\w.-]+|sqlite3?(?:\+\w+)?:////[\w./-]*\w)"
    rb"(?:\?[\w=&/.%-]+)?(?=[\s;,]|$|[\"'`](?!\s*[+%]))"
)
# The URLs in the files of containers and pipelines are those of other networks.
_NOT_READ = re.compile(r"\.(md|rst|lock)$|compose|Dockerfile|(^|/)\.git")
_BYTES_MAX = 1 << 20
_PORTS = ("5432", "3306")


def written_urls(top: Path) -> Iterator[tuple[Path, set[str]]]:
    """Yield each file of a copy that has URLs of databases, with those URLs."""
    for name in files_in(top):
        file, text = top / name, b""
        with suppress(OSError):
            is_own = file.is_file() and not file.is_symlink() and not _NOT_READ.search(str(name))
            text = bounded.file_bytes(file, _BYTES_MAX) if is_own else b""
        if b"\0" not in text and (urls := {one.decode("latin-1") for one in _URL.findall(text)}):
            yield file, urls


def replace_urls(file: Path, stand_ins: Mapping[str, str]) -> None:
    """Replace URLs in a file of a copy."""

    def replace(found: re.Match[bytes]) -> bytes:
        stand_in = stand_ins.get(found[0].decode("latin-1"))
        return found[0] if stand_in is None else stand_in.encode()

    file.chmod(file.stat().st_mode | 0o200)
    file.write_bytes(_URL.sub(replace, bounded.file_bytes(file, _BYTES_MAX)))


def is_given(url: str, given: Iterable[str]) -> bool:
    """Return True if one of some values names the same database, perhaps with another driver."""
    return any(_place(url) == _place(one) for one in given)


def _place(url: str) -> tuple[str, str, str] | str:
    """Return the host, the port and the name of a database; for SQLite, its file."""
    if url.startswith(("sqlite", "file:", "/")):
        return "/" + re.sub(r"^[\w+]+:", "", url).partition("?")[0].lstrip("/")
    with suppress(ValueError):
        parts = urlsplit(f"//{url.partition('://')[2]}")
        options = dict(parse_qsl(parts.query))
        host = options.get("host") or unquote(parts.hostname or "")
        is_local = host in ("localhost", "127.0.0.1", "::1") or host.startswith("/")
        port = options.get("port") or str(parts.port or "")
        return "" if is_local else host, "" if port in _PORTS else port, unquote(parts.path)
    return url
