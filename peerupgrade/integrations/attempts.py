"""Counts the attempts of jobs for the bake time, in all job queues (R69)."""

from __future__ import annotations

from enum import IntEnum
from http import HTTPStatus

from peerupgrade.runtime.node import Node, internals_of


class Attempt(IntEnum):
    """How one attempt of a job has ended, with the HTTP status as which it counts."""

    SUCCEEDED = HTTPStatus.OK
    FAILED = HTTPStatus.INTERNAL_SERVER_ERROR
    # A time limit cancels a job, and so does a shutdown, which must not count against the release.
    CANCELLED = HTTPStatus.SERVICE_UNAVAILABLE
    # The job has asked to run later. As a success, it would hide a job that fails at its last try.
    POSTPONED = 0

    @classmethod
    def of(cls, error: BaseException | None) -> Attempt:
        """Judge an attempt by what it has raised; None stands for nothing."""
        if error is None:
            return cls.SUCCEEDED
        return cls.FAILED if isinstance(error, Exception) else cls.CANCELLED

    @classmethod
    def of_retry(cls, signal: BaseException) -> Attempt:
        """Judge an attempt that has raised its queue's signal to retry, perhaps for an error."""
        return cls.FAILED if signal.__cause__ or signal.__context__ else cls.POSTPONED


def count_attempt(node: Node, name: str, attempt: Attempt) -> None:
    """Count an attempt under the name of its job. That can hold a bake time, but no rollout."""
    if attempt is not Attempt.POSTPONED:
        internals_of(node).work.count_job(name, attempt)
