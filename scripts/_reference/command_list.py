"""Collects all commands for `commands.json`, in the order of `--help`."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from importlib import import_module
from inspect import cleandoc
from pkgutil import iter_modules

from peerupgrade.cli.declare import DECLARED, Declared

# The packages with commands. The most used modules come first, and the others by name.
_GROUPS: Mapping[str, tuple[str, ...]] = {
    "run": ("node", "exporter", "init", "demo"),
    "inspect": ("status", "history", "live", "members"),
    "change": (
        *("upgrade_plan", "upgrade", "upgrade_timeline", "upgrade_logs", "rollback", "fleet"),
        *("hold_and_freeze", "exclude_and_slot", "shared_data"),
    ),
    "look_up": ("guide", "man", "templates"),
    "test": ("upgrade_test", "gates", "load_test"),
}


def index() -> bytes:
    """Generate the contents of `commands.json`, which lists every command with its help."""
    groups = {
        group.replace("_", " ").capitalize(): [
            entry for module in _modules(group, first) for entry in _commands(f"{group}.{module}")
        ]
        for group, first in _GROUPS.items()
    }
    return json.dumps(groups, indent=1, ensure_ascii=False).encode() + b"\n"


def _modules(group: str, first: tuple[str, ...]) -> list[str]:
    package = import_module(f"peerupgrade.cli.{group}")
    names = sorted(module.name for module in iter_modules(package.__path__))
    return [*first, *(name for name in names if name not in first)]


def _commands(module: str) -> Iterator[Mapping[str, str]]:
    name = import_module(f"peerupgrade.cli.{module}").__name__
    commands = (entry for entry in DECLARED if entry.run.__module__ == name)
    for declared in sorted(commands, key=lambda entry: entry.run.__code__.co_firstlineno):
        run = f"{module}:{declared.run.__name__}"
        yield {"words": declared.words, "run": run, **_help(declared)}


def _help(declared: Declared) -> Mapping[str, str]:
    text, _, examples = cleandoc(declared.run.__doc__).partition("\n\nExamples:\n")
    summary, _, details = text.partition("\n\n")
    fields = {
        "summary": " ".join(summary.split()),
        "details": details,
        "examples": cleandoc(examples),
        "responds": declared.responds,
        "prints": declared.prints,
        "common": declared.common,
    }
    return {name: text for name, text in fields.items() if text}
