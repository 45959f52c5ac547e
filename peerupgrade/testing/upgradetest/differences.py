"""Tells from the files of two releases what a test must cover: migrations and dependencies."""

from __future__ import annotations

import filecmp
import json
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from peerupgrade.base.reading.texts import read_file
from peerupgrade.errors import ConfigError
from peerupgrade.testing.upgradetest.releases import files_in

NOT_DEPLOYED = re.compile(r"(^|/)(\.\w+|docs?|examples?|tests?|__tests__|spec)/")
_MIGRATION = re.compile(
    r"(.*/)?((\w+[_-])?migrations?|migrate|drizzle|db/changelog)/"
    r"(?P<inner>(.*/)?(?!__init__\.|env\.)[^/]*)"
    r"\.(sql|py|[cm]?[jt]s|rb|go|php|exs|java|kt|cs|rs|xml|ya?ml)",
    re.IGNORECASE,
)
# Importers and the like live in folders of the same names, so a file needs a sign of its own.
_NUMBERED = re.compile(
    r"(^|/)(\d+([_./-]|$)|V\d[\d._]*__|[mv]?_?\d{3}|[a-z_]*(0\d\d|\d{8}))", re.IGNORECASE
)
_DEFINES_MIGRATION = re.compile(
    r"\b(down_revision|MigrationInterface|databaseChangeLog|yoyo)\b|\bclass Migration\(.*Migration"
    r"|\b(def|function|func|fn|async|void|const|exports)[ .](?i:up|upgrade)\b|\bup *[:(]"
    r"|(?i:\b(create|alter|drop|add|remove|rename)[ _]?(table|column)\b|\bcreate (unique )?index)"
)
_WRITES = re.compile(r"\b(create|alter|drop|rename|insert|update|delete|truncate)\b", re.IGNORECASE)
_CODE_BYTES_MAX = 1_000_000
_FOR_DEVELOPERS = re.compile(r"(?<![a-z])(dev|development|docs?|lint|local|tests?)(?![a-z])")
OF_PYTHON = re.compile(
    r"(.*/)?((requirements|constraints).*\.txt|pyproject\.toml|setup\.(py|cfg)"
    r"|(uv|poetry|pdm|Pipfile)\.lock)"
)
OF_NODE = re.compile(r"(.*/)?(package(-lock)?\.json|yarn\.lock|pnpm-lock\.yaml|bun\.lock)")


def changed_files(old: Path, new: Path) -> list[str]:
    """Return the files that the new release has added or changed, apart from tests and docs."""
    return [
        str(name)
        for name in files_in(new)
        if (new / name).is_file() and not NOT_DEPLOYED.search(str(name))
        if not (old / name).is_file() or not filecmp.cmp(old / name, new / name, shallow=False)
    ]


def changed_migrations(old: Path, new: Path) -> tuple[list[str], list[str]]:
    """Return the migrations that the new release has added, and those that it has edited."""
    changed = [name for name in changed_files(old, new) if is_migration(name, new / name)]
    # A migration that has merely moved keeps its name.
    gone = {name.name for name in files_in(old) if not (new / name).exists()}
    added = [one for one in changed if not (old / one).exists() and Path(one).name not in gone]
    return added, [name for name in changed if name not in added]


def is_migration(name: str, file: Path) -> bool:
    """Return True if a file, which has the path `name` in its release, is a migration."""
    is_of_alembic = file.match("versions/[!_]*.py") and (file.parents[1] / "env.py").exists()
    if is_of_alembic or not (found := _MIGRATION.fullmatch(name)):
        return is_of_alembic
    sign = _WRITES if file.suffix.lower() == ".sql" else _DEFINES_MIGRATION
    return bool(_NUMBERED.search(found["inner"]) or sign.search(code_in(file)))


def code_in(file: Path) -> str:
    """Return the first megabyte of a file in any encoding, or "" if there is no such file."""
    if not file.is_file():
        return ""
    with file.open("rb") as opened:
        return opened.read(_CODE_BYTES_MAX).decode(errors="replace")


def changes_dependencies(old: Path, new: Path) -> bool:
    """Return True if the new manifest lacks a requirement of the old one. It may add others."""
    if not old.is_file() or _FOR_DEVELOPERS.search(old.name):
        return False
    try:
        return not set(_requirements(old)) <= set(_requirements(new))
    except (ConfigError, ValueError, LookupError, AttributeError, TypeError):
        return True  # the files differ, and nothing shows that this is harmless


def _requirements(file: Path) -> Iterator[object]:
    """Yield what a manifest requires, without the project's own version and other settings."""
    text = read_file(file)
    data: Any
    match file.name:
        case "pyproject.toml":
            data = tomllib.loads(text)
            project, poetry = data.get("project", {}), data.get("tool", {}).get("poetry", {})
            yield from project.get("dependencies", ())
            yield from map(str, poetry.get("dependencies", {}).items())
            for extra, needed in project.get("optional-dependencies", {}).items():
                yield from () if _FOR_DEVELOPERS.search(extra) else needed
        case "uv.lock" | "poetry.lock" | "pdm.lock":
            for data in tomllib.loads(text).get("package", ()):
                if {"editable", "virtual"}.isdisjoint(source := data.get("source", {})):
                    yield data["name"], data.get("version"), str(source)
        case "package.json":
            yield from json.loads(text).get("dependencies", {}).items()
        case "package-lock.json":
            for path, data in json.loads(text)["packages"].items():
                if "node_modules/" in path and not data.get("dev"):
                    yield path, data.get("version")
        case "setup.py" | "setup.cfg":
            yield from re.findall(r"[\w.\]-]+ *(?:[=~!<>]=|[<>]) *\d[\w.*]*", text)
        case _:
            yield from re.sub(r"(?m)(^|\s)#.*", "", text).replace(" ", "").split()
