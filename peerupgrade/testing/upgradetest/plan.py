"""What an upgrade test runs. The command line overrides `[tool.peerupgrade.test-upgrade]`."""

from __future__ import annotations

import json
from collections.abc import Mapping
from difflib import get_close_matches
from pathlib import Path
from typing import Annotated, Any

import msgspec

from peerupgrade.base.reading.texts import read_file
from peerupgrade.base.reading.toml_file import parse_toml
from peerupgrade.errors import ConfigError

_TABLE = "tool.peerupgrade.test-upgrade"
IF_HARMLESS = f"If this is harmless, write under [{_TABLE}] in pyproject.toml:"
_EXAMPLES = {
    "from": "main",
    "run": "'uvicorn app:app --port {port}'",
    "prepare": "'alembic upgrade head'",
}


class Plan(
    msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"old": "from", "new": "to"}
):
    """The options of `test-upgrade`, which describes them, and the accepted findings."""

    old: str = ""
    new: str = ""
    run: str = ""
    check: str = ""
    install: str = ""
    prepare: str = ""
    reset: str = ""
    worker: str | tuple[str, ...] = ()
    ready: str = ""
    env: dict[str, str] = {}
    timeout_s: Annotated[float, msgspec.Meta(gt=0)] = 600.0
    accept: tuple[str, ...] = ()

    @property
    def workers(self) -> tuple[str, ...]:
        """The commands of the workers."""
        return tuple(filter(None, (self.worker,) if isinstance(self.worker, str) else self.worker))


def read_plan(file: Path, options: Mapping[str, Any]) -> Plan:
    """Combine any `pyproject.toml` with the options that are not None, or raise `ConfigError`."""
    table: Any = parse_toml(file, read_file(file)) if file.exists() else {}
    for name in _TABLE.split("."):
        if name == "test-upgrade" and isinstance(table, dict):
            _refuse_misspelt(file, table)
        table = table.get(name, {}) if isinstance(table, dict) else table
    try:
        saved = msgspec.convert(table, Plan)
    except msgspec.ValidationError as error:
        keys = ", ".join(field.encode_name for field in msgspec.structs.fields(Plan))
        raise ConfigError(f"{file}, [{_TABLE}]: {error}", hint=f"its keys are {keys}") from None
    given = table | {name: value for name, value in options.items() if value is not None}
    given |= {name: "" for name in (*_EXAMPLES, "check") if not given.get(name, "").strip()}
    needs_server = given["check"] or given["run"] or given.get("worker")
    for name in ("from", "run" if needs_server else "prepare"):
        if not given[name]:
            example = _EXAMPLES[name]
            hint = f"give it, as in --{name} {example}, or write it under [{_TABLE}] in {file}"
            raise ConfigError(f"--{name} is missing", hint=hint)
    return msgspec.convert(given | {"env": saved.env | given.get("env", {})}, Plan)


def _refuse_misspelt(file: Path, tables: Mapping[str, Any]) -> None:
    """Refuse what was meant for this command. An application may keep its own settings there."""
    keys = {field.encode_name for field in msgspec.structs.fields(Plan)}
    for name, value in tables.items():
        has_our_keys = name in keys or (isinstance(value, dict) and not keys.isdisjoint(value))
        if name != "test-upgrade" and (has_our_keys or get_close_matches(name, ["test-upgrade"])):
            raise ConfigError(
                f"{file}: tool.peerupgrade.{name} is unknown",
                hint=f"write the settings under [{_TABLE}]",
            )


def how_to_accept(*names: str) -> str:
    """Return the sentence that says how to accept findings."""
    listed = json.dumps(list(dict.fromkeys(names)), ensure_ascii=False)
    # JSON leaves some control characters as they are, which TOML and terminals do not take.
    escaped = "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in listed)
    return f"{IF_HARMLESS} accept = {escaped}"
