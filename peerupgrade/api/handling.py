"""What the handlers of several endpoints need to read a request, or to answer it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from peerupgrade.api import responses
from peerupgrade.api.guard import HttpError
from peerupgrade.api.structs import requests, status
from peerupgrade.api.structs.strategy import StrategyChanges, changes_in
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.messages.replies import Done, Reply
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY, Changes, Strategy
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.rollout.commands import ForRollout, OperatorCommand
from peerupgrade.core.rollout.named_rollout import NamedRollout
from peerupgrade.errors import ConfigError, UnavailableError

HISTORY_PARTS = (1000, 10_000)  # entries to read; the second is all that the store keeps


@contextmanager
def unusable() -> Iterator[None]:
    """Turn a `ConfigError` in the block into status 422, because the client sent a bad value."""
    try:
        yield
    except ConfigError as error:
        raise HttpError(422, error.message, error.hint) from None


def changes_of_request(options: StrategyChanges | None) -> Changes:
    """Return the options of a rollout that a request sets."""
    if options is None:
        return {}
    with unusable():
        return changes_in(options)


def strategy_of_request(options: StrategyChanges | None) -> Strategy:
    """Return the default strategy with the options that a request sets."""
    return replace(DEFAULT_STRATEGY, **changes_of_request(options))


def live_snapshot(report: ClusterReport) -> Snapshot:
    """Return the report's snapshot of the store, provided that it is current.

    Raises:
        UnavailableError: The store does not answer.
    """
    if not report.live or report.snapshot is None:
        raise UnavailableError("the store does not answer", hint=report.note)
    return report.snapshot


def changed(reply: Reply) -> status.ClusterRecord:
    """Return the record after a change, or raise `UnavailableError` if a failover may lose it."""
    assert isinstance(reply, Done)  # any other reply was raised as an error
    # mutant: API durable
    if not reply.durable:  # a change is acknowledged only once it would survive a failover (R23)
        raise UnavailableError(
            "the change was written, but too few replicas have confirmed it, so a failover"
            " could lose it",
            hint="check the replicas, then repeat the command",
        )
    return responses.cluster_record(reply.view.record)


def only_for(named: requests.NamedRollout | None, command: OperatorCommand) -> OperatorCommand:
    """Tie a command to the rollout that its request names, if it names one."""
    if named is None:
        return command
    return ForRollout(NamedRollout(named.id, named.state), command)
