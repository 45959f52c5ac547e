"""Makes the OpenAPI document of the API from its declarations.

Types and fields are described by their docstrings, so under `python -OO` they have no description.
"""

from __future__ import annotations

import re
from functools import cache
from importlib.metadata import version
from inspect import cleandoc
from typing import Any

from msgspec import Struct
from msgspec.json import schema_components

from peerupgrade.api.declare import EVENT_STREAM, JSON, Endpoint
from peerupgrade.api.endpoints import ENDPOINTS
from peerupgrade.api.structs.base import Error, Request, Response
from peerupgrade.api.tokens import Scope

# `name: text` below "Attributes:", with its further lines, or "`name`: text" as a whole docstring.
_ATTRIBUTES = re.compile(r"^(?:    (\w+(?:, \w+)*)|`(\w+)`): (.+(?:\n {8,}\S.*)*)", re.MULTILINE)
_REF = "#/components/schemas/{name}"


@cache
def document() -> dict[str, Any]:
    """Build the OpenAPI 3.1 document that describes all endpoints of the HTTP API."""
    kinds = dict.fromkeys([one.request for one in ENDPOINTS] + [one.response for one in ENDPOINTS])
    structs = [kind for kind in kinds if isinstance(kind, type) and issubclass(kind, Struct)]
    schemas, components = schema_components([Error, *structs], ref_template=_REF)
    refs = dict(zip([Error, *structs], schemas, strict=True))
    _describe_fields(components)
    paths: dict[str, dict[str, Any]] = {}
    for endpoint in ENDPOINTS:
        described = _operation(endpoint, refs, components)
        paths.setdefault(endpoint.path, {})[endpoint.method.lower()] = described
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "peerupgrade",
            "version": version("peerupgrade"),
            "description": "API of one node of a cluster. Every node answers for its cluster.",
        },
        "paths": paths,
        "components": {
            "schemas": components,
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _operation(
    endpoint: Endpoint[Any, Any, Any], refs: dict[Any, Any], components: dict[str, Any]
) -> dict[str, Any]:
    described: dict[str, Any] = {
        "operationId": endpoint.name,
        "summary": endpoint.text,
        "description": endpoint.scope.value,
        "responses": _responses(endpoint, refs),
    }
    if endpoint.scope not in (Scope.PAGE, Scope.PUBLIC):
        described["security"] = [{"token": []}, *([{}] if endpoint.scope is Scope.LOCAL else [])]
    schema = components[endpoint.request.__name__]
    if endpoint.method == "POST":
        content = {JSON: {"schema": refs[endpoint.request]}}
        described["requestBody"] = {"content": content, "required": bool(schema["required"])}
    else:
        described["parameters"] = [
            {
                "name": name,
                "in": "path" if f"{{{name}}}" in endpoint.path else "query",
                "schema": kind,
                "required": name in schema["required"],
            }
            for name, kind in schema["properties"].items()
        ]
    return described


def _responses(endpoint: Endpoint[Any, Any, Any], refs: dict[Any, Any]) -> dict[str, Any]:
    media_type = endpoint.media_type.partition(";")[0]
    schema = refs.get(endpoint.response, {"type": "object"})
    if media_type == EVENT_STREAM:
        event = {"type": "string", "contentMediaType": JSON, "contentSchema": schema}
        schema = {"type": "object", "properties": {"data": event}, "required": ["data"]}
    elif media_type != JSON:
        schema = {"type": "string"}
    success = {"description": "Success.", "content": {media_type: {"schema": schema}}}
    failure = {"description": "Failure.", "content": {JSON: {"schema": refs[Error]}}}
    if endpoint.is_probe:
        return {"200": success, "503": success | {"description": "Failed."}, "default": failure}
    return {"200": success, "default": failure}


def _describe_fields(components: dict[str, Any]) -> None:
    """Copy the descriptions of fields from the docstrings of their classes."""
    for kind in _subclasses(Request) | _subclasses(Response):
        properties = components.get(kind.__name__, {}).get("properties", {})
        if issubclass(kind, Response) and kind.__name__ in components:
            components[kind.__name__]["required"] = list(properties)  # a node sends every field
        described = {
            name: text
            for base in reversed(kind.__mro__)
            for names, only, text in _ATTRIBUTES.findall(cleandoc(base.__doc__ or ""))
            for name in (names or only).split(", ")
        }
        for name in described.keys() & properties.keys():
            properties[name]["description"] = " ".join(described[name].split())


def _subclasses(kind: type) -> set[type]:
    direct: list[type] = kind.__subclasses__()
    return set(direct).union(*map(_subclasses, direct))
