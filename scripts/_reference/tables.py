"""Generates the reference tables of the guide from the code, for `scripts/reference`.

A page has a mark `<!-- table: NAME -->` where a table of `TABLES` belongs. Everything from there to
`<!-- end -->` is replaced.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from inspect import getdoc
from itertools import groupby
from pathlib import Path
from typing import Any

from peerupgrade import errors
from peerupgrade.agent.config.configuration import DECLARED
from peerupgrade.api.metrics import MetricName
from peerupgrade.api.openapi import document
from peerupgrade.base.reading.declarations import Declaration, expected
from peerupgrade.base.reading.sources import variable_name
from peerupgrade.base.wording.described import Described
from peerupgrade.cli import _app
from peerupgrade.cli.commands import GROUPS
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.reasons import every_code
from scripts._reference.library import library
from tests.sim.checks.coverage import INVARIANTS

_TABLE = re.compile(r"(<!-- table: (\S+) -->\n).*?(<!-- end -->\n)", re.DOTALL)
_ERROR = re.compile(r"When: (.*?)\s+State after: (.*?)\s+What to do: (.*)", re.DOTALL)


def with_tables(text: str) -> str:
    """Return the text of a guide page with its generated tables brought up to date.

    Each such table lies between the comments `<!-- table: NAME -->` and `<!-- end -->`.
    """
    return _TABLE.sub(lambda match: f"{match[1]}\n{TABLES[match[2]]()}\n\n{match[3]}", text)


def write(package: Path) -> None:
    """Regenerate the reference tables in all pages of the guide, in place.

    `package` is the directory of the package `peerupgrade`, which contains the guide.
    """
    for path in (package / "guide").glob("*.md"):
        path.write_text(with_tables(path.read_text("utf-8")), "utf-8")


def _rows(heads: Iterable[str], rows: Iterable[Iterable[object]]) -> str:
    heads = list(heads)
    lines = [heads, ["---"] * len(heads), *rows]
    return "\n".join(f"| {' | '.join(str(cell) for cell in line)} |" for line in lines)


def _described(kinds: type[Described]) -> str:
    return _rows(("name", "meaning"), ((f"`{kind}`", kind.meaning) for kind in kinds))


# --- settings and commands ------------------------------------------------------------------------


def _settings() -> str:
    def paragraphs() -> Iterator[str]:
        for group, of_group in groupby(DECLARED.values(), lambda declared: declared.group):
            yield f"## {group}"
            for declared in of_group:
                yield f"### `{declared.name}`"
                yield declared.description
                yield _setting_facts(declared)

    return "\n\n".join(paragraphs())


def _setting_facts(declared: Declaration) -> str:
    facts = [f"Value: {expected(declared.kind)}."]
    if declared.default_text:
        facts.append(f"Default: {declared.default_text}.")
    if declared.instead_of:
        facts.append(f"An alternative to `{declared.instead_of}`.")
    if declared.is_table:
        return f"{' '.join(facts)} Only in a TOML file."
    option = "" if declared.secret else f" Option: `--{declared.name.replace('_', '-')}`."
    return f"{' '.join(facts)}\\\nEnvironment: `{variable_name(declared.name)}`.{option}"


def _commands() -> str:
    _, heading, shared = _help("status").partition("**Node to ask**:")
    shared = heading + shared

    def paragraphs() -> Iterator[str]:
        for title, commands in GROUPS.items():
            yield f"## {title}"
            for command in commands:
                yield f"### {command.words}"
                yield _help(command.words).removesuffix(shared).strip()
        yield "## Options of commands that ask a node"
        yield shared

    return "\n\n".join(paragraphs())


def _help(words: str) -> str:
    app = _app()
    for word in words.split():
        app = app[word]
    text = app.generate_docs(recursive=False, usage_name=f"peerupgrade {words}")
    _, _, text = text.partition("\n")  # without its heading
    return text.replace("```console", "```text").strip()


def _exit_codes() -> str:
    codes = ((f"`{code.value}`", code.meaning) for code in errors.ExitCode)
    return _rows(("exit code", "meaning"), codes)


# --- HTTP -----------------------------------------------------------------------------------------


def _http() -> str:
    schemas = document()["components"]["schemas"]

    def paragraphs() -> Iterator[str]:
        for path, operations in document()["paths"].items():
            for method, operation in operations.items():
                yield f"### `{method.upper()} {path}`"
                yield f"{operation['summary']} {operation['description']}"
                yield from _parameters(operation, schemas)
                yield f"Response: {_response(operation['responses']['200'])}."
        yield "## Types"
        for name, schema in schemas.items():
            if schema.get("properties"):
                yield f"### `{name}`"
                yield _fields(schema)

    return "\n\n".join(paragraphs())


def _parameters(operation: Mapping[str, Any], schemas: Mapping[str, Any]) -> Iterator[str]:
    if "requestBody" in operation:
        (content,) = operation["requestBody"]["content"].values()
        schema = schemas[content["schema"]["$ref"].rpartition("/")[2]]
        if schema["properties"]:
            yield _fields(schema, schema["required"])
    elif operation["parameters"]:
        properties = {
            parameter["name"]: parameter["schema"] for parameter in operation["parameters"]
        }
        required = [
            parameter["name"] for parameter in operation["parameters"] if parameter["required"]
        ]
        yield _fields({"properties": properties}, required)


def _response(response: Mapping[str, Any]) -> str:
    ((media_type, content),) = response["content"].items()
    schema = content["schema"]
    if "data" in schema.get("properties", {}):
        schema = schema["properties"]["data"]["contentSchema"]
        return f"a stream of server-sent events, each a {_type(schema)}"
    return _type(schema) if media_type == "application/json" else f"`{media_type}`"


def _fields(schema: Mapping[str, Any], required: Iterable[str] = ()) -> str:
    return _rows(
        ("field", "type", ""),
        (
            (
                f"`{name}`",
                _type(field) + (", required" if name in required else ""),
                field.get("description", ""),
            )
            for name, field in schema["properties"].items()
        ),
    )


def _type(schema: Mapping[str, Any]) -> str:
    """Describe the type that a JSON schema allows, such as "array of string", in Markdown."""
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        target = document()["components"]["schemas"][name]
        return _type(target) if "enum" in target else f"[{name}](#{name.lower()})"
    if "anyOf" in schema:
        null_last = sorted(schema["anyOf"], key=lambda choice: choice.get("type") == "null")
        return " or ".join(map(_type, null_last))
    if "enum" in schema:
        return " or ".join(f"`{value}`" for value in schema["enum"])
    kind = schema.get("type", "anything")
    if kind == "array":
        return f"array of {_type(schema['items'])}"
    return str(kind)


# --- errors ---------------------------------------------------------------------------------------


def _errors() -> str:
    kinds = [errors.PeerUpgradeError]
    for kind in kinds:
        # Others are internal, and exist only once their module is imported.
        kinds += [
            subclass for subclass in kind.__subclasses__() if subclass.__module__ == errors.__name__
        ]

    def rows() -> Iterator[tuple[str, ...]]:
        for kind in dict.fromkeys(kinds[1:]):  # a class may have two bases
            match = _ERROR.match(getdoc(kind) or "")
            assert match, f"{kind.__name__} does not say when it is raised"
            yield f"`{kind.__name__}`", *(" ".join(part.split()) for part in match.groups())

    return _rows(("error", "when", "state after", "what to do"), rows())


def _metrics() -> str:
    return _rows(
        ("metric", "labels", "meaning"),
        (
            (
                f"`peerupgrade_{metric}`",
                ", ".join(f"`{name}`" for name in metric.labels),
                metric.meaning,
            )
            for metric in MetricName
        ),
    )


def _blockers() -> str:
    rows = (
        (f"`{code}`", (getdoc(reason.describe) or "").partition("\n")[0], reason.remedy)
        for code, reason in every_code().items()
    )
    return _rows(("code", "meaning", "what to do"), rows)


def _invariants() -> str:
    rows = ((name.partition(" ")[0], violation) for name, violation in INVARIANTS.items())
    return _rows(("", "violation"), rows)


TABLES: Mapping[str, Callable[[], str]] = {
    "settings": _settings,
    "commands": _commands,
    "exit-codes": _exit_codes,
    "http": _http,
    "library": library,
    "metrics": _metrics,
    "blockers": _blockers,
    "errors": _errors,
    "rules": lambda: _described(Rule),
    "packets": lambda: _described(errors.FrameFault),
    "events": lambda: _described(EventName),
    "decisions": lambda: _described(DecisionKind),
    "history": lambda: _described(HistoryKind),
    "invariants": _invariants,
}
