"""Keeps a program's conversion functions from changing a value that is still in use.

`price["euros"] = price.pop("cents") // 100; return price` is ordinary Python. But the caller of
`put` still has that dictionary, and so do we, because a write is repeated if a raise overtakes it.
So such a function gets a copy.

`copy.deepcopy` would break programs that work. It fails on a lock. It duplicates an object that
closes a file when it is collected. And after it, `price.currency is EURO` is false without any
error. So `copier` makes the copies, and this module uses them by four rules:

- Containers and the attributes of objects are copied. Immutable values and locks are shared.
- A function may depend on the identity of an object. So the first call on copied objects is only a
  trial. The function is called again, and gets the originals of those that it has left unchanged.
- A container that occurs twice has one copy, because `pickle` preserves that. But a function that
  changes this copy would convert it twice. So it is then called again, with separate copies.
- A value with a resource, such as a file, a generator or a connection, allows no trial, because the
  trial could use the resource up. Only its containers are copied, and the caller is told that the
  rest was exposed.

A write that needs no conversion is treated like the last case. Its only function is `encode`, which
runs for every write, also without an upgrade. A trial would multiply its cost, and programs rely on
what it does to their objects, such as giving them an id.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple, TypeAlias

from peerupgrade.runtime.collections.copier import Copier

_Function: TypeAlias = Callable[[Any], Any]


class Outcome(NamedTuple):
    """What a function has returned, and whether it may have changed the original value."""

    result: Any
    was_exposed: bool = False


def call_on_copy(function: _Function, value: Any, *, separates: bool = False) -> Outcome:
    """Call a function once or more, so that it cannot change `value` as far as that is possible."""
    trial = Copier(separates=separates)
    try:
        copied = trial.copy(value)
    except Exception:  # noqa: BLE001, S110 - a class may refuse its copy with any error
        pass  # not called here, or the program's own errors would be chained to this one
    else:
        return _call_after_trial(function, value, trial, copied, separates=separates)
    return _call_exposed(function, value, separates=True)


def call_once(function: _Function, value: Any) -> Outcome:
    """Call a function with copies of the containers of `value`, and with its other objects.

    If a container occurs twice, a trial must show first whether the function changes it.
    """
    copier = Copier(copies_objects=False)
    try:
        copied = copier.copy(value)
    except Exception:  # noqa: BLE001 - a class may refuse its copy with any error
        copied = value
    if not copier.has_repeats:
        return Outcome(function(copied), was_exposed=True)
    if not copier.has_objects:
        return Outcome(call_on_copy(function, value).result, was_exposed=True)
    return _call_exposed(function, value, separates=_may_change_repeats(function, value))


def _call_exposed(function: _Function, value: Any, *, separates: bool) -> Outcome:
    with suppress(Exception):
        value = Copier(copies_objects=False, separates=separates).copy(value)
    return Outcome(function(value), was_exposed=True)


def _may_change_repeats(function: _Function, value: Any) -> bool:
    trial = Copier()
    with suppress(Exception):
        copied = trial.copy(value)
        trial.watch()
        function(copied)
        trial.find_changes()
        return trial.has_changed_repeats
    return True


def _call_after_trial(
    function: _Function, value: Any, trial: Copier, copied: Any, *, separates: bool
) -> Outcome:
    if not (trial.has_objects or trial.has_repeats):
        return Outcome(function(copied))
    trial.watch()
    try:
        result, has_failed = function(copied), False
    except Exception:
        # The copies may be the cause, for example as the keys of a dictionary.
        trial.find_changes()
        if not (trial.unchanged_objects() or trial.has_changed_repeats):
            raise
        result, has_failed = None, True
    else:
        trial.find_changes()
    # A failed trial has not shown all that the function changes.
    # An object that occurs twice in the value would be converted twice, unless it is separated.
    if trial.has_changed_repeats or (has_failed and trial.has_repeats):  # mutant: repeated part
        return call_on_copy(function, value, separates=True)
    if not (unchanged := trial.unchanged_objects()):
        return Outcome(result)
    if id(value) not in unchanged:
        shared = unchanged | trial.unchanged_repeats()  # an unchanged object may have them, too
        value = Copier(separates=separates, shared=shared).copy(value)
    return Outcome(function(value), was_exposed=has_failed)
