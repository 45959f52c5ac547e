"""Searches the code of a release for names, in any language.

A name that is found may not be in use, and one that is not found may be computed. So the answers
only weigh what other parts of the test observe.
"""

from __future__ import annotations

import mmap
import re
from collections.abc import Iterable, Sequence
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
        self._home = home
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

    def topmost(self, name: str, pattern: str) -> list[Path]:
        """Return the least nested of the release's files that match a glob and have a pattern."""
        named = (one for one in self._files if one.match(name) and one.is_relative_to(self._home))
        found = [one for one in named if _any_matches([one], pattern)]
        return [one for one in found if len(one.parts) == min(len(one.parts) for one in found)]

    def names_column(self, column: str) -> bool:
        """Return True if a column is named, also as an ORM would: `faxNumber`, or `owner`."""
        parts = re.sub(r"(?<=.)(_id|Id)$", "", column).split("_")
        return self.has(rf"(?<!\w){'_?'.join(map(re.escape, parts))}(_?id)?(?!\w)")

    def names_table(self, table: str) -> bool:
        """Return True if a table may be named. An ORM adds prefixes, and forms plurals."""
        return self.has(_stem(table))

    def upserts_on(self, table: str, columns: Sequence[str]) -> bool:
        """Return True if an upsert into a table has exactly these columns as its target."""
        names = "|".join(re.escape(column.removesuffix("_id")) for column in columns)
        column = rf"""[\s\\"'`]*(\w+\.)*({names})(_id)?\b[\s\\"'`]*,?"""
        target = r"(on\s*conflict|index_elements|unique_fields|conflict_target)[\s=:]*[(\[]+"
        nearby = r"(?s:(?!insert\s+into).){0,600}?"
        return self.has(rf"{_stem(table)}{nearby}{target}({column}){{{len(columns)}}}\s*[)\]]")

    def deletes_only(self, parent: str, child: str) -> bool:
        """Return True if a statement deletes from `parent`, and none clears `child` for it."""
        deletes = self.has(rf"\bdelete\s+from\W+(\w+\.)?{re.escape(parent)}\b")
        return deletes and not self.has(rf"\b(delete(\s+from)?|update)\W+[\w.]*{_stem(child)}")

    def may_migrate(self) -> bool:
        """Return True if the application itself, and not only a script, speaks of migrating."""
        others = (file for file in self._files if "migrat" not in "/".join(file.parts[-2:]).lower())
        return _any_matches(others, r"migrat|\bupgrade\(")


def _stem(table: str) -> str:
    last_word = re.split(r"[._]", table.rstrip("_"))[-1]
    return re.escape(re.sub(r"(ies|es|s|y)$", "", last_word))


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
