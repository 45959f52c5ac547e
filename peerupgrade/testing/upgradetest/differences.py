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
    r"(.*/)?(?!__init__\.|env\.)[^/]*\.(sql|py|[cm]?[jt]s|rb|go|php|exs|java|kt|cs|rs|xml|ya?ml)",
    re.IGNORECASE,
)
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
    return is_of_alembic or bool(_MIGRATION.fullmatch(name))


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
