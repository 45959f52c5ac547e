"""The log events that a node reports when the cluster's state in the store has changed."""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.base.wording.sentences import explained
from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.record import ClusterRecord


def record_events(before: ClusterRecord | None, after: ClusterRecord | None) -> list[Emit]:
    """Return the events for the log that describe the change between two cluster records."""
    if after is None or before is None or after.order <= before.order:
        return []
    return [*_before_the_switch(before, after), *_from_the_switch_on(before, after)]


def _before_the_switch(before: ClusterRecord, after: ClusterRecord) -> Iterator[Emit]:
    if after.master != before.master:
        detail = f"{after.master}, epoch {after.epoch}"
        yield Emit(EventName.NEW_MASTER, detail, f"The master of the cluster is {after.master}.")
    if after.upgrade is not None and before.upgrade is None:
        old = after.upgrade.before
        sentence = f"An upgrade from {old} has begun, because a member has a newer release."
        yield Emit(EventName.UPGRADE_BEGAN, f"from {old}", sentence)
    earlier, holds = holds_of(before), holds_of(after)
    if earlier and not holds:
        yield Emit(EventName.RELEASED, "", "The hold has ended, so the acting version may rise.")
    for hold in holds:
        if hold not in earlier:
            sentence = explained(f"{hold.by} holds the acting version", hold.reason)
            yield Emit(EventName.HELD, f"by {hold.by}: {hold.reason}", sentence)
    if after.floor != before.floor and after.is_raising:
        yield Emit(
            EventName.FLOOR,
            f"{after.floor}: older nodes are no longer admitted",
            f"The cluster is about to act at {after.floor}, so older releases can no longer join.",
        )
    if (after.probation is None) != (before.probation is None) and after.acting == before.acting:
        if after.probation is None:
            sentence = "The probation was taken back, so its provisional behaviour ends."
            yield Emit(EventName.PROBATION_WITHDRAWN, "the provisional behaviour ends", sentence)
        else:
            what = f"the provisional behaviour of {after.probation.version}"
            sentence = f"A probation has begun, so {what} is on. It can still be taken back."
            yield Emit(EventName.PROBATION, what, sentence)


def _from_the_switch_on(before: ClusterRecord, after: ClusterRecord) -> Iterator[Emit]:
    acting = after.acting
    if acting != before.acting:
        instead = "" if before.acting is None else f" instead of {before.acting}"
        sentence = f"The cluster now acts at {acting}{instead}."
        yield Emit(EventName.ACTING, f"{acting}, was {before.acting}", sentence)
    if after.is_settled and not before.is_settled:
        detail = f"every member operates at {acting}"
        yield Emit(EventName.SETTLED, detail, f"Every member has switched to {acting}.")
    if after.verification != before.verification:
        yield Emit(
            EventName.VERIFIED,
            "the store was compared with the members' persisted state",
            "The store was compared with what the members had saved, and is trusted again.",
        )
    done = after.completion
    if done is not None and done != before.completion:
        yield Emit(
            EventName.COMPLETED,
            f"{done.version} after {done.duration_s:.1f} s",
            f"The upgrade to {done.version} is complete. It took {done.duration_s:.1f} s.",
        )
