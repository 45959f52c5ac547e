"""Tells whether the tasks of this release can take what a message asks of them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from celery import Celery, Task

from peerupgrade.integrations.misfits import can_take

# The numbers of arguments that Celery may put before those of a later task.
_RESULT, _ERROR = (1,), (1, 3)
_MAPS = ("celery.map", "celery.starmap")  # they call another task for each item, as for chunks


def name_and_id(message: Any) -> tuple[str, str]:
    """Return the name and the id of a message's task. Protocol 1 has them in the body."""
    try:
        fields = message.headers if "task" in message.headers else message.decode()
        return str(fields["task"]), str(fields["id"])
    except Exception:  # noqa: BLE001 - a serializer may raise anything
        return "unreadable", str(message.properties.get("correlation_id"))


def called_name(name: str, kwargs: Mapping[str, Any] | None) -> str:
    """Return the name of the task whose code runs for a message with this name and keywords."""
    match kwargs:
        case {"task": {"task": str(called)}} if name in _MAPS:
            return called
        case _:
            return name


def fits(app: Celery, message: Any) -> bool:
    """True if the application can run the task of a message, and send the tasks that follow it."""
    try:
        body = message.decode()
        if isinstance(body, Mapping):  # protocol 1
            args, kwargs, later = body.get("args", ()), body.get("kwargs", {}), body
        else:
            args, kwargs, later = body
        return _can_run(app, name_and_id(message)[0], args, kwargs) and _can_send_all(app, later)
    except Exception:  # noqa: BLE001 - the other release may have other classes or serializers
        return False


def _can_run(app: Celery, name: str, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bool:
    if (task := app.tasks.get(name)) is None:
        return False
    if name in _MAPS:
        calls = kwargs["it"] if name == "celery.starmap" else ([item] for item in kwargs["it"])
        return all(_can_run(app, called_name(name, kwargs), call, {}) for call in calls)
    if name == "celery.chord_unlock":
        return _can_send(app, kwargs.get("callback") or args[1], _RESULT)
    return has_own_strategy(task) or can_take(task.run, args, kwargs)


def has_own_strategy(task: Task) -> bool:
    """True for a task that hands its messages to `run` in its own way, as celery-batches does."""
    return bool(task.Strategy != Task.Strategy)


def _can_send_all(app: Celery, later: Mapping[str, Any] | None) -> bool:
    """Check the later tasks in the body of a message, or in the options of a signature."""
    return later is None or all(
        _can_send(app, later.get(key), added)
        for keys, added in (
            (("chain", "chord", "callbacks", "link"), _RESULT),
            (("errbacks", "link_error"), _ERROR),
        )
        for key in keys
    )


def _can_send(app: Celery, signature: Any, added: tuple[int, ...]) -> bool:
    """True unless sending a later task would fail here, which would end its chain for good.

    Celery checks the arguments of a task that it knows before it sends it. It sends any other task
    by name, and the worker that receives that message decides about it.
    """
    if not isinstance(signature, Mapping):
        return all(_can_send(app, one, added) for one in signature or ())
    if not _can_send_all(app, signature.get("options")):
        return False
    args, kwargs = signature.get("args") or (), signature.get("kwargs") or {}
    if signature.get("subtask_type"):  # a chain, group or chord
        parts = (kwargs.get(key) for key in ("tasks", "header", "body"))
        return all(_can_send(app, part, added) for part in parts)
    if (task := app.tasks.get(signature["task"])) is None:
        # An error handler that Celery cannot inspect gets only the task's id, whatever it takes.
        return added != _ERROR or bool(signature.get("immutable"))
    # An error handler is called at once, so that nothing puts it back later.
    if not (task.typing or added == _ERROR):
        return True
    numbers = (0,) if signature.get("immutable") else added
    return any(can_take(task.run, [*[None] * number, *args], kwargs) for number in numbers)
