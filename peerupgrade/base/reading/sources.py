"""Turns what a variable, an option or a file gives for a setting into its checked value.

The agent and `Settings.from_env` both read their variables here, so these mean the same to both.
"""

from __future__ import annotations

import logging
import os
import re
import socket
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, get_origin

from peerupgrade.base.reading import texts
from peerupgrade.base.reading.declarations import Declaration, check
from peerupgrade.base.reading.guesses import closest_name
from peerupgrade.errors import ConfigError

_log = logging.getLogger(__name__)

HOST = "{host}"  # in the setting `name`, so that one value serves all hosts
# Variables that are not settings: other commands read them, or programs receive them.
_OTHER_VARIABLES = frozenset(
    f"PEERUPGRADE_{name}"
    for name in (
        *("CLIENT_CERTIFICATE", "CONFIG", "DEBUG", "REDIS_SERVER", "SERVER"),
        *("ACTING", "ACTING_FILE", "BEFORE", "PREVIOUS", "STARTED_AS", "STEP", "URL", "VERSION"),
        *("BY", "EVENT", "ID", "TEXT"),
    )
)
_OURS = re.compile(r"PEER_?UPGRADE_", re.IGNORECASE)
# Kubernetes sets such variables in all pods for each service, also one named peerupgrade.
_OF_KUBERNETES = re.compile(r"_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_[A-Z]+(_\w+)?)?)$")


def host_name() -> str:
    """Return the name of this host without its domain."""
    return socket.gethostname().partition(".")[0]


def variable_name(setting: str) -> str:
    """Return the environment variable of a setting."""
    return f"PEERUPGRADE_{setting.upper()}"


def variables(settings: Iterable[str]) -> dict[str, str]:
    """Return the variables that are set for these settings, by the names of the variables."""
    names = map(variable_name, settings)
    return {name: texts.variable(name) for name in names if name in os.environ}


def unknown_variables(
    known: Collection[str], tolerated: Iterable[str] = ()
) -> Iterator[tuple[str, str]]:
    """Yield each variable that is meant for peerupgrade but is not `known`, with a hint."""
    for variable in sorted(os.environ.keys() - {*known, *tolerated, *_OTHER_VARIABLES}):
        if _OURS.match(variable) and not _OF_KUBERNETES.search(variable):
            close = closest_name(variable.upper(), known, variable_name("store"), cutoff=0.8)
            yield variable, f"did you mean {close}?" if close else "see peerupgrade settings"


def from_variables(
    declarations: Mapping[str, Declaration],
    environment: Mapping[str, str],
    split_pairs: Callable[[str, str], Iterable[str]] = lambda _variable, text: texts.items(text),
) -> dict[str, Any]:
    """Return by name the settings in the variables of `environment`, or raise `ConfigError`.

    `split_pairs` takes the name and the text of a variable, and returns its KEY=VALUE words.
    """
    values = {}
    for name, declared in declarations.items():
        variable = variable_name(name)
        text = environment.get(variable)
        if declared.is_table or text is None or not declared.is_given(text):
            continue
        value: Any = text
        if get_origin(declared.plain) is tuple:
            value = [texts.plain(item) for item in texts.items(text)]
        elif get_origin(declared.plain) is Mapping:
            words = split_pairs(variable, text)
            by_key = pairs(words, variable, hidden=declared.hidden)
            value = {key: texts.plain(word) for key, word in by_key.items()}
        values[name] = checked(declared, value, variable, strict=False)
    return values


def pairs(words: Iterable[str], where: str, *, hidden: bool = False) -> dict[str, str]:
    """Convert KEY=VALUE words to a dictionary.

    An error names their source by `where`, and the wrong word unless the words are `hidden`.
    """
    by_key = {}
    for word in words:
        key, equals, value = word.partition("=")
        if not key or not equals:
            if hidden:
                hint = 'give KEY=VALUE, or KEY="VALUE" if the value has spaces'
                raise ConfigError(f"{where} has a word that is not a pair", hint=hint)
            raise ConfigError(f"{where} is {word!r}", hint="give KEY=VALUE")
        by_key[key] = value
    return by_key


def checked(declared: Declaration, value: object, where: str, *, strict: bool = True) -> Any:
    """Validate a value as `check` does, expand its paths, and warn if the setting is deprecated."""
    if declared.deprecated:
        _log.warning(declared.deprecation(where))
    converted = check(where, value, declared.kind, hidden=declared.hidden, strict=strict)
    if not declared.is_path:
        return converted
    if isinstance(converted, tuple):
        return tuple(texts.whole_path(where, path) for path in converted)
    return texts.whole_path(where, converted)
