"""Tells a write to a collection whether a master job or a hook makes it.

Such code may run on after another node has taken over, for example after a blocking call. Its
writes therefore carry its epoch, and the store refuses them once that is outdated (R72).

The epoch is in a context variable, so it reaches the tasks and threads that the code starts. A node
starts its own tasks without it, because they may be caused by a job, but do not belong to it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar, copy_context
from typing import TypeVar

from peerupgrade.core.messages.requests import Author

_Work = TypeVar("_Work")
_Task = TypeVar("_Task")

# The owner is the node's `Application`: a job may also write through a node of another cluster.
authorship: ContextVar[tuple[object, Author] | None] = ContextVar("peerupgrade_job", default=None)


def become_author(owner: object, author: Author) -> None:
    """Let the running task write as `author` through the node that `owner` stands for."""
    authorship.set((owner, author))


def current_author(owner: object) -> Author | None:
    """Return the job or hook of this owner to which the running code belongs, if any."""
    found = authorship.get()
    return found[1] if found is not None and found[0] is owner else None


def without_author(start: Callable[[_Work], _Task], work: _Work) -> _Task:
    """Call a function that starts a task, so that this task belongs to no job or hook."""
    if authorship.get() is None:
        return start(work)
    context = copy_context()
    context.run(authorship.set, None)
    return context.run(start, work)
