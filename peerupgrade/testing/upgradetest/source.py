"""Searches the code of a release for names, in any language.

A name that is found may not be in use, and one that is not found may be computed. So the answers
only weigh what other parts of the test observe.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from peerupgrade.testing.upgradetest.differences import NOT_DEPLOYED, is_migration
from peerupgrade.testing.upgradetest.releases import Release, files_in

_NO_CODE = re.compile(r".*(\.(md|rst|css|lock)|-lock\.(json|yaml))|\.git")
_PEEK_BYTES = 1024


class Source:
    """The code of a release as it was copied, without migrations, tests and documents."""

    def __init__(self, release: Release) -> None:
        top, home = release.top, release.directory
        self._files = [
            file
            for file in (top / name for name in files_in(top))
            for name in [str(file.relative_to(home if file.is_relative_to(home) else top))]
            if not (NOT_DEPLOYED.search(name) or _NO_CODE.fullmatch(file.name))
            if not is_migration(name, file)
        ]

    def has(self, pattern: str) -> bool:
        """Return True if any file matches a regular expression, in upper or lower case."""
        return _any_matches(self._files, pattern)

    def names_column(self, column: str) -> bool:
        """Return True if a column is named, also as an ORM would: `faxNumber`, or `owner`."""
        parts = re.sub(r"(?<=.)(_id|Id)$", "", column).split("_")
        return self.has(rf"(?<!\w){'_?'.join(map(re.escape, parts))}(_?id)?(?!\w)")

    def names_table(self, table: str) -> bool:
        """Return True if a table may be named. An ORM adds prefixes, and forms plurals."""
        last_word = re.split(r"[._]", table.rstrip("_"))[-1]
        return self.has(re.escape(re.sub(r"(ies|es|s|y)$", "", last_word)))

    def may_migrate(self) -> bool:
        """Return True if the application itself, and not only a script, speaks of migrating."""
        others = (file for file in self._files if "migrat" not in file.name.lower())
        return _any_matches(others, r"migrat|\bupgrade\(")


def _any_matches(files: Iterable[Path], pattern: str) -> bool:
    wanted = re.compile(pattern.encode(errors="replace"), re.IGNORECASE)
    for file in filter(Path.is_file, files):
        with (
            suppress(OSError, ValueError),  # an empty file cannot be mapped
            file.open("rb") as opened,
            mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ) as text,
        ):
            if b"\0" not in text[:_PEEK_BYTES] and wanted.search(text):
                return True
    return False
