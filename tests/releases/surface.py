"""The public surface of a release: the changelog announces every change and every removal.

A surface is a tree of mappings. Its leaves say what a name means. Additions are always allowed,
except for something that callers must now give. `python -m tests.releases.surface` prints that of
the release whose packages it finds.
"""

import inspect
import json
import re
import sys
from importlib import import_module

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.agent.config.configuration import DECLARED, variable_name
from peerupgrade.api.metrics import MetricName
from peerupgrade.api.openapi import _subclasses, document
from peerupgrade.api.structs.base import Response
from peerupgrade.base.reading.declarations import expected
from peerupgrade.base.reading.sources import _OTHER_VARIABLES
from peerupgrade.base.wording.foreign_text import to_json
from peerupgrade.cli import _app
from peerupgrade.cli.commands import GROUPS
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import HealthState, MembershipState
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.reasons import every_code
from peerupgrade.errors import ExitCode
from scripts._reference.tables import _response, _type
from tests.support.formats import released_name

REQUIRED, OPTIONAL = "required", "optional"
_MODULES = (
    "peerupgrade",
    "peerupgrade.testing",
    *(f"peerupgrade.integrations.{name}" for name in ("aiohttp", "alembic", "asgi")),
    *(f"peerupgrade.integrations.{name}" for name in ("arq", "faststream", "prefork", "taskiq")),
)
# What stands in the store, in packets and on disk; a release that does not know one cannot read it.
_WORDS = (MembershipState, HealthState, TurnStep, TurnState, HookPhase, OnUnhealthy, Condition)
_SHOWN = (EventName, HistoryKind, DecisionKind, Rule)


def surface():
    """Return the surface of this release."""
    return {
        "settings": {name: _setting(declared) for name, declared in DECLARED.items()},
        "commands": {
            command.words: _options(command.words)
            for commands in GROUPS.values()
            for command in commands
        },
        "http": dict(_operations()),
        "types": {
            name: {field: _type(kind) for field, kind in schema.get("properties", {}).items()}
            for name, schema in document()["components"]["schemas"].items()
        },
        "answers": {kind.__name__: _answer(kind) for kind in _subclasses(Response)},
        "metrics": {str(one): dict.fromkeys(one.labels, "label") for one in MetricName},
        "variables": dict.fromkeys(_OTHER_VARIABLES, ""),
        "exit codes": {code.name: code.value for code in ExitCode},
        "words": {released_name(kind): _words(kind) for kind in (*_WORDS, *_SHOWN)}
        | {"Code": _words(every_code())},
        "keys in the store": _keys(),
        "python": {name: _module(import_module(name)) for name in _MODULES},
    }


def _setting(declared):
    return {
        "value": expected(declared.kind),
        "default": declared.default_text,
        "variable": variable_name(declared.name),
    }


def _answer(kind):
    """Return the fields of a part of a response; the type is in "types"."""
    return dict.fromkeys(json.loads(to_json(kind())), "")


def _options(words):
    app = _app()
    for word in words.split():
        app = app[word]
    return {
        name: {
            "needs": REQUIRED if argument.required else OPTIONAL,
            "default": str(argument.show_default),
        }
        for argument in app.assemble_argument_collection()
        if argument.show
        for name in argument.names
    }


def _operations():
    schemas = document()["components"]["schemas"]
    for path, operations in document()["paths"].items():
        for method, operation in operations.items():
            found = {
                one["name"]: REQUIRED if one["required"] else OPTIONAL
                for one in operation.get("parameters", ())
            }
            if "requestBody" in operation:
                (content,) = operation["requestBody"]["content"].values()
                schema = schemas[content["schema"]["$ref"].rpartition("/")[2]]
                found = {
                    name: REQUIRED if name in schema["required"] else OPTIONAL
                    for name in schema["properties"]
                }
            response = _response(operation["responses"]["200"])
            yield f"{method.upper()} {path}", {"parameters": found, "response": response}


def _words(names):
    return {str(name): "" for name in names}


def _keys():
    keys = Keys("c")
    named = [name for name, value in vars(Keys).items() if isinstance(value, property)]
    plain = {name: getattr(keys, name) for name in named if isinstance(getattr(keys, name), str)}
    return {**plain, "node_channel": keys.node_channel("n"), "data": list(keys.data("notes"))}


def _module(module):
    names = getattr(module, "__all__", None) or [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__
    ]
    return {name: _described(getattr(module, name)) for name in names if name != "__version__"}


def _described(value):
    if isinstance(value, type):
        members = {
            name: _described(inspect.getattr_static(value, name))
            for kind in reversed(value.__mro__)
            if kind.__module__.startswith("peerupgrade")
            for name in vars(kind)
            if not name.startswith("_")
        }
        bases = {base.__name__: "" for base in value.__mro__}
        return {"()": _parameters(value), "bases": bases, **members}
    value = getattr(value, "__func__", value)  # of a static or class method
    return _parameters(value) if inspect.isfunction(value) else "value"


def _parameters(function):
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:  # of a built-in
        return {}
    return {one.name: _parameter(one) for one in parameters}


def _parameter(one):
    needs = one.default is one.empty and one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD)
    found = {"needs": REQUIRED if needs else OPTIONAL}
    if one.kind is not one.KEYWORD_ONLY:
        found["position"] = ""
    if one.default == sys.executable:
        found["default"] = "sys.executable"
    elif isinstance(one.default, str | int | float | None | tuple):
        found["default"] = repr(one.default)
    return found


# --- changes --------------------------------------------------------------------------------------


def breaks(before, now, path=()):
    """Yield the path of everything that was removed, has changed, or must be given now."""
    for name, what in before.items():
        here = (*path, name)
        if name not in now:
            yield here, "removed"
        elif isinstance(what, dict) and isinstance(now[name], dict):
            yield from breaks(what, now[name], here)
        elif what != now[name] and now[name] != OPTIONAL:
            yield here, "changed"
    for name in now.keys() - before.keys():
        if REQUIRED in (now[name], isinstance(now[name], dict) and now[name].get("needs")):
            yield (*path, name), "changed"


def unannounced(before, now, changelog, since):
    """List the changes and removals that the changelog does not announce.

    A section "Check before you upgrade" of a release after `since` must name each of them, as code.
    """
    later, _ = changelog.split(f"\n## {since} - ")
    parts = re.split(r"^###? ", later, flags=re.MULTILINE)
    changed = "".join(part for part in parts if part.startswith("Check before you upgrade\n"))
    announced = set(re.findall(r"`([^`]+)`", changed))
    return [
        f"{' > '.join(path)} is {how}"
        for path, how in breaks(before, now)
        if not announced & set(path[-1:] if how == "removed" else path)
    ]


if __name__ == "__main__":
    json.dump(surface(), sys.stdout, indent=1, sort_keys=True)
