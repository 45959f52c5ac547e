"""Maps the old names of settings and of importable classes to today's names."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator, MutableMapping, Sequence
from functools import cache
from types import new_class
from typing import Any

SETTINGS = {"look_command": "is_done_command"}
EXPORTS = {"ReadyMade": "BuiltInSteps"}  # of the package `peerupgrade`
# Of the objects that the entry points `peerupgrade.steps` make, by today's name.
_STEP_METHODS = {"is_done": "look"}


def deprecation(old: str, new: str) -> str:
    """Return the text of the warning that the name `old` is deprecated in favour of `new`."""
    return f"{old} is deprecated: use {new}"


def warn(old: str, new: str, *, stacklevel: int = 3) -> None:
    """Issue a `DeprecationWarning` that the name `old` has been replaced by `new`."""
    warnings.warn(deprecation(old, new), DeprecationWarning, stacklevel=stacklevel)


def export(old: str, new: type) -> type:
    """Return a renamed base class under its old name, and warn that the name is deprecated.

    Subclasses of the result may still define methods under their old names.
    """
    warn(f"peerupgrade.{old}", EXPORTS[old], stacklevel=4)
    return _with_old_methods(old, new)


@cache
def _with_old_methods(old: str, new: type) -> type:
    def calling(method: str) -> Any:
        return lambda self, *args: getattr(self, method)(*args)

    methods = dict[str, Any]()
    for name, before in _STEP_METHODS.items():
        methods |= {before: getattr(new, name), name: calling(before)}
    return new_class(old, (new,), exec_body=lambda names: names.update(methods))


def step_method(steps: object, name: str) -> Any:
    """Return a plug-in's method `name`, also under its name in older releases; or None."""
    method = getattr(steps, name, None)
    if method is None and (old := _STEP_METHODS.get(name)):
        method = getattr(steps, old, None)
        if method is not None:
            warn(f"{type(steps).__name__}.{old}", name)
    return method


# --- settings -------------------------------------------------------------------------------------


def option_aliases(setting: str) -> list[str]:
    """Return the deprecated command-line options that still set a setting."""
    return [option_name(old) for old, new in SETTINGS.items() if new == setting]


def option_warnings(words: Sequence[str]) -> Iterator[str]:
    """Yield a warning for each old option on a command line."""
    given = {word.partition("=")[0] for word in words}
    for old, new in SETTINGS.items():
        if option_name(old) in given:
            yield deprecation(option_name(old), option_name(new))


def option_name(setting: str) -> str:
    """Return the name that a setting has on the command line."""
    return f"--{setting.replace('_', '-')}"


def rename_settings(
    given: MutableMapping[str, Any], name: Callable[[str], str] = str
) -> Iterator[str]:
    """Rename deprecated settings in place, and yield a warning that calls each by its `name`."""
    for old, new in SETTINGS.items():
        if name(old) in given:
            given.setdefault(name(new), given.pop(name(old)))
            yield deprecation(name(old), name(new))
