"""Finds the messages in a call of a task of celery-batches.

Such a task gets many messages in one call, which passes no `before_start`. It sends only the
signals before and after the call, with the list of its requests as the one argument.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from celery import Task

from peerupgrade.integrations.celery.fit import has_own_strategy


def headers_in_batch(task: Task, args: Sequence[Any] | None) -> list[dict[str, Any]]:
    """Return the headers of each message in a call of a task; nothing if the call is no batch."""
    if not (has_own_strategy(task) and args and isinstance(args[0], list)):
        return []
    requests = filter(None, (getattr(request, "request_dict", None) for request in args[0]))
    return [{**request, **(request.get("headers") or {})} for request in requests]
