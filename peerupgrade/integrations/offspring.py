"""Decides the version of a job that another job sends.

A job that sends itself again with its own arguments keeps its version, because they still have the
form of that version. For other jobs, `offspring_version` has the rule.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import ContextVar
from inspect import signature
from typing import Any, NamedTuple, TypeAlias

from peerupgrade.core.data.put_back import offspring_version
from peerupgrade.runtime.node import Node, internals_of

Arguments: TypeAlias = tuple[Sequence[Any], Mapping[str, Any]]


class RunningJob(NamedTuple):
    """A job that has begun, with the version under which it was sent."""

    name: str
    function: Callable[..., Any]
    arguments: Arguments
    version: str


running_job: ContextVar[RunningJob | None] = ContextVar("peerupgrade_running_job", default=None)
# The version of the running job, or of each job of a running batch.
parent_versions: ContextVar[Sequence[str]] = ContextVar("peerupgrade_parent_versions", default=())


def version_of_offspring(node: Node, present: str, parents: Sequence[str] | None = None) -> str:
    """Return the version of a new job. `parents` defaults to `parent_versions`."""
    parents = parent_versions.get() if parents is None else parents
    if not parents:
        return present
    return offspring_version(node.scheme.text, present, parents, internals_of(node).installed)


def version_to_keep(name: str, sent: Arguments) -> str | None:
    """Return the version of `running_job` if that is being sent again, or else None."""
    job = running_job.get()
    if job is not None and job.name == name and are_passed_on(job.function, job.arguments, sent):
        return job.version
    return None


def are_passed_on(function: Callable[..., Any], own: Arguments, sent: Arguments) -> bool:
    """True if a job's function gets the same arguments again, by position or by name."""
    # Without arguments there is no old form to keep, so such a loop holds no upgrade back.
    if not any(own):
        return False
    with suppress(TypeError, ValueError):  # some values cannot be compared, such as arrays
        bind = signature(function).bind_partial
        before, again = bind(*own[0], **own[1]), bind(*sent[0], **sent[1])
        before.apply_defaults()
        again.apply_defaults()
        return before.arguments == again.arguments
    return False
