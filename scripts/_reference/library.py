"""Writes the guide's reference of the Python library from its signatures and docstrings.

It imports every integration, so it needs the development dependencies.
"""

from __future__ import annotations

import dataclasses
import inspect
import re
import sys
import textwrap
from collections.abc import Iterator
from importlib import import_module
from typing import Any

from docstring_parser import Docstring, DocstringMeta, DocstringStyle, parse

from peerupgrade.api.declare import Endpoint, Stream
from peerupgrade.api.tokens import Scope
from peerupgrade.guide import heading_id

# Module -> the names that its users import, in the order of the page.
IMPORTED = {
    "peerupgrade": (
        *("Node", "NodeStatus", "Operations", "Settings", "Collection", "WriteBatch", "Record"),
        *("StepContext", "TurnContext", "Check", "Probing", "Peer", "PeerUpdate", "Notification"),
        *("BuiltInSteps", "Client"),
    ),
    "peerupgrade.integrations.aiohttp": ("add_node",),
    "peerupgrade.integrations.asgi": ("NodeMiddleware",),
    "peerupgrade.integrations.wsgi": ("NodeMiddleware",),
    "peerupgrade.integrations.django": ("node_middleware", "migrate_after_deploy", "with_database"),
    "peerupgrade.integrations.prefork": ("worker_settings",),
    "peerupgrade.integrations.backlog": ("Backlog",),
    "peerupgrade.integrations.taskiq": ("NodeMiddleware",),
    "peerupgrade.integrations.celery": ("add_node",),
    "peerupgrade.integrations.arq": ("NodeJobs",),
    "peerupgrade.integrations.faststream": ("node_middleware", "watch_queues"),
    "peerupgrade.integrations.alembic": ("Schema", "replace_column", "remove_column"),
    "peerupgrade.testing": (
        "stand_alone",
        "acting_at",
        "Cluster",
        "rolling",
        "Installed",
        "VirtualTimeLoop",
    ),
}
_NOT_CREATED_BY_USERS = {
    *("Collection", "Record", "StepContext", "TurnContext", "Notification", "BuiltInSteps"),
    *("NodeStatus", "Operations", "Peer", "PeerUpdate", "WriteBatch"),
}
_CALLED_BY_FRAMEWORKS = {"NodeMiddleware", "VirtualTimeLoop"}  # their methods are left out
# Other modules of the package call these; programs do not.
_INTERNAL = {
    *("Collection.write", "Probing.failures_tolerated"),
    *("Operations.measurements", "Operations.call_roll", "Operations.read_scheme"),
    *("Operations.failing_commands", "Operations.lowest_supported_by"),
    *("Backlog.add_schedule", "Backlog.forget", "Backlog.forget_schedules"),
}
_SECTION = re.compile(r"^(?:Args|Attributes|Returns|Yields|Raises):$", re.MULTILINE)
_COLUMNS = 88


def library() -> str:
    """Return the reference of the Python library as Markdown, for the guide."""
    return "\n\n".join(paragraph for paragraph in _paragraphs() if paragraph)


def _paragraphs() -> Iterator[str]:
    for module, names in IMPORTED.items():
        prefix = "" if module == "peerupgrade" else f"{module.rpartition('.')[2]}."
        for name in names:
            yield f"## `{prefix}{name}`"
            yield from _public(
                getattr(import_module(module), name), f"from {module} import {name}\n\n"
            )


def _public(thing: Any, import_line: str) -> Iterator[str]:
    """Yield the Markdown paragraphs that document a function, or a class with its methods.

    `import_line` is the import statement that is shown above the signature.
    """
    name = thing.__name__
    if name == "Settings":
        yield from _settings(thing, import_line)
        return
    signature = "" if name in _NOT_CREATED_BY_USERS else _signature(name, thing)
    yield _code(import_line + signature)
    yield from _described(thing)
    if name == "Client":
        yield _endpoints(thing)
    elif inspect.isclass(thing) and name not in _CALLED_BY_FRAMEWORKS:
        for member_name, member in _members(thing):
            yield f"### `{name}.{member_name}`"
            yield _code(_signature(member_name, member))
            yield from _described(member)


def _members(kind: type) -> Iterator[tuple[str, Any]]:
    """Yield the name and object of each public method and property of the class `kind`.

    Those inherited from other libraries are left out.
    """
    members = {name: value for base in reversed(kind.__mro__) for name, value in vars(base).items()}
    for name, member in members.items():
        function = member.fget if isinstance(member, property) else member
        is_public = not name.startswith("_") and f"{kind.__name__}.{name}" not in _INTERNAL
        is_own = inspect.isfunction(function) and function.__module__.startswith("peerupgrade.")
        if is_public and is_own:
            yield name, member


def _settings(kind: Any, import_line: str) -> Iterator[str]:
    yield _code(f'{import_line}Settings(name="web-1", cluster="shop", installed="2.0", ...)')
    links = (f"[`{field.name}`](settings.md#{field.name})" for field in dataclasses.fields(kind))
    yield "The settings of a node, which cannot be changed later. All are keyword arguments:"
    yield f"{', '.join(links)}."


def _endpoints(client: type) -> str:
    rows = ["| method | endpoint | purpose |", "| --- | --- | --- |"]
    for name, endpoint in inspect.getmembers(
        client, lambda endpoint: isinstance(endpoint, Endpoint)
    ):
        if endpoint.scope is not Scope.PAGE:
            use = "async for ... in" if isinstance(endpoint, Stream) else "await"
            route = f"{endpoint.method} {endpoint.path}"
            link = f"[`{route}`](http.md#{heading_id(route)})"
            rows.append(f"| `{use} {name}()` | {link} | {endpoint.text} |")
    return "\n".join(rows)


# --- signatures -----------------------------------------------------------------------------------


def _code(text: str) -> str:
    # Not `python`, because the tests of the guide run such blocks.
    return f"```py\n{text.strip()}\n```" if text else ""


def _signature(name: str, thing: Any) -> str:
    if isinstance(thing, property):
        assert thing.fget is not None
        return f"{name}{_annotation(': ', inspect.signature(thing.fget).return_annotation)}"
    function = inspect.unwrap(thing)
    signature = inspect.signature(function)
    if inspect.isclass(thing):
        start, end = "class", ""
    elif signature.return_annotation == "Guard":
        start, end = "with" if name.endswith("_sync") else "async with", ""
    elif function is not thing and inspect.isasyncgenfunction(function):
        start, end = "async with", ""
    elif function is not thing and inspect.isgeneratorfunction(function):
        start, end = "with", ""
    else:
        is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
        start = "async def" if is_async else "def"
        end = _annotation(" -> ", signature.return_annotation)
    parameters = list(_parameters(signature))
    line = f"{start} {name}({', '.join(parameters)}){end}"
    if len(line) <= _COLUMNS:
        return line
    return "\n".join(
        [f"{start} {name}(", *(f"    {parameter}," for parameter in parameters), f"){end}"]
    )


def _parameters(signature: inspect.Signature) -> Iterator[str]:
    has_star = False
    for arg in signature.parameters.values():
        if arg.kind is arg.KEYWORD_ONLY and not has_star:
            yield "*"
        has_star |= arg.kind in (arg.KEYWORD_ONLY, arg.VAR_POSITIONAL)
        stars = "*" if arg.kind is arg.VAR_POSITIONAL else "**" * (arg.kind is arg.VAR_KEYWORD)
        if arg.name != "self" and not arg.name.startswith("_"):
            yield f"{stars}{arg.name}{_annotation(': ', arg.annotation)}{_default(arg.default)}"


def _annotation(separator: str, annotation: object) -> str:
    """Return a type annotation as text for a signature, preceded by `separator`, such as ": ".

    The result is "" if the annotation is missing or uses private names.
    """
    if annotation is inspect.Signature.empty:
        return ""
    text = annotation if isinstance(annotation, str) else inspect.formatannotation(annotation)
    return "" if re.search(r"\b_|Annotated", text) else f"{separator}{text}"


def _default(value: object) -> str:
    if value is inspect.Signature.empty:
        return ""
    if value == sys.executable:  # the page must be the same on every machine
        return " = sys.executable"
    if isinstance(value, str):
        return f' = "{value}"'
    is_simple = value is None or value == () or isinstance(value, int | float)
    return f" = {value!r}" if is_simple else " = ..."


# --- docstrings -----------------------------------------------------------------------------------


def _described(thing: Any) -> Iterator[str]:
    text = inspect.getdoc(thing) or ""
    # The parser's own description has lost the indentation of an example.
    for paragraph in _SECTION.split(text)[0].strip().split("\n\n"):
        is_example = paragraph.startswith("    ")
        yield _code(textwrap.dedent(paragraph)) if is_example else paragraph
    yield from _sections(parse(text, DocstringStyle.GOOGLE))


def _sections(parsed: Docstring) -> Iterator[str]:
    named: dict[str, list[tuple[str, DocstringMeta]]] = {
        "Arguments": [(item.arg_name, item) for item in parsed.params if item.args[0] == "param"],
        "Attributes": [(item.arg_name, item) for item in parsed.params if item.args[0] != "param"],
        "Raises": [(item.type_name or "", item) for item in parsed.raises],
    }
    for title, items in named.items():
        if title == "Raises":
            for result in parsed.many_returns:
                verb = "Yields" if result.is_generator else "Returns"
                yield f"**{verb}:** {_one_line(result.description)}"
        if items:
            yield f"**{title}:**"
            yield "\n".join(
                f"- `{name.replace(', ', '`, `')}`: {_one_line(item.description)}"
                for name, item in items
            )


def _one_line(text: str | None) -> str:
    return " ".join((text or "").split())
