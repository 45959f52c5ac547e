"""What operators are told without asking: changes of the cluster, and an upgrade that waits.

Theory of operation: the master sends the notifications, based on the history and on its blockers.
It notes in the store what it has sent, so the next master neither repeats nor forgets anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any

import msgspec
from msgspec import Struct

from peerupgrade.core.explain.several_nodes import VARIANTS_MAX, grouping_key, shared_words
from peerupgrade.core.model.history import HistoryKind, change_text
from peerupgrade.core.model.notes import RollbackScope
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.reasons.codes import Blocker, Trait

BLOCKED = "blocked"
# Names of events, which are words of settings, by the kinds in the history.
_NAMES = {str(kind): kind.rstrip(":").replace(" ", "-") for kind in (*HistoryKind, *DecisionKind)}
EVENTS = (BLOCKED, *dict.fromkeys(_NAMES.values()))
USUAL_EVENTS = (
    BLOCKED,
    *(
        _NAMES[kind]
        for kind in (
            HistoryKind.MASTER,
            HistoryKind.UNVERIFIED,
            HistoryKind.ROLLOUT_TO,
            HistoryKind.TASK,
            HistoryKind.DOWNGRADE_TO,
            HistoryKind.ROLLOUT_PAUSED,
            HistoryKind.ROLLOUT_ABORTED,
            HistoryKind.ROLLED_BACK,
            DecisionKind.ROLLOUT_ENDED,
            DecisionKind.DOWNGRADE_REFUSED,
            DecisionKind.RAISED,
            DecisionKind.COMPLETED,
        )
    ),
)

BOOKS = ("told", "told-url")  # the names under which masters note what each receiver was sent
POSITION = "history"  # the key of the newest history entry that was sent, or has failed
_FAILED = "failed:"  # the prefix of the keys of notifications that must be repeated
_RECENT_MS = 60_000  # the first master sends nothing older
_ELECTED_AGAIN_MS = 300_000  # a master that is elected again within this time is no news

# The notes in the store: a history id under `POSITION`, a time for the code and subject of each
# blocker that was sent, and the notifications that have failed.
Notified = dict[str, str]


class Notification(Struct, frozen=True, kw_only=True):
    """Something that has happened in the cluster.

    Attributes:
        id: An identifier that stays the same if the notification is repeated.
        event: `blocked`, or the kind of the change with hyphens, such as `rollout-paused`.
        text: What has happened, in words.
        by: The node or operator that caused it.
        at_ms: When it happened, by the store's clock.
    """

    id: str
    event: str
    text: str
    by: str
    at_ms: int


def new_changes(
    history: Sequence[Mapping[str, str]], notified: Notified, events: Collection[str], now_ms: int
) -> list[Notification]:
    """Return notifications for the history entries that were not sent yet, oldest first.

    `history` has the newest entry first, and only the kinds in `events` are included. If `notified`
    names no history entry yet, only the entries of the last minute count.
    """
    position, unsent = notified.get(POSITION), []
    for entry, earlier in zip_longest(history, history[1:]):
        at_ms = int(entry["at_ms"])
        if entry["id"] == position or (position is None and at_ms < now_ms - _RECENT_MS):
            break
        event = _event_of(entry["kind"])
        if event not in events and _begins_rollback(entry):
            event = _NAMES[HistoryKind.ROLLED_BACK]
        if event in events and not (earlier and _is_same_master(entry, earlier)):
            text = change_text(entry["kind"], entry["before"], entry["after"], entry["inputs"])
            unsent.append(
                Notification(id=entry["id"], event=event, text=text, by=entry["by"], at_ms=at_ms)
            )
    return unsent[::-1]


def _begins_rollback(entry: Mapping[str, str]) -> bool:
    """True for the start of an automatic rollback, which the history has as an adjustment."""
    is_adjustment = entry["kind"] == DecisionKind.ROLLOUT_ADJUSTED
    return is_adjustment and entry["inputs"].endswith(tuple(RollbackScope))


def _is_same_master(entry: Mapping[str, str], earlier: Mapping[str, str]) -> bool:
    """True if the same node was elected twice in a short time, as when no other can take over."""
    return (
        entry["kind"] == earlier["kind"] == HistoryKind.MASTER
        and entry["by"] == earlier["by"]
        and int(entry["at_ms"]) < int(earlier["at_ms"]) + _ELECTED_AGAIN_MS
    )


def _event_of(kind: str) -> str:
    """Return the name of the notification for a history entry such as "rollout to 2.0"."""
    known = [name for name in _NAMES if f"{kind} ".startswith(f"{name} ")]
    return _NAMES[max(known, key=len)] if known else kind


def new_blockers(
    blockers: Iterable[Blocker], notified: Notified, blocked_s: float, now_ms: int
) -> Iterator[tuple[Notification, Notified]]:
    """Yield a notification for each new blocker that has lasted for `blocked_s`, or is an outage.

    `notified` is the store's notes on which notifications were sent. Each notification is paired
    with the entries to add to those notes once it has been delivered. Blockers that differ only in
    their node share one notification. So do all blockers of one kind, if they have too many
    different texts. Blockers that should end by themselves are left out, unless they are overdue.
    """
    waiting = sorted(_waiting(blockers).items(), key=lambda item: item[1].since_ms)
    new = {key: blocker for key, blocker in waiting if key not in notified}
    texts = {key: grouping_key(blocker) for key, blocker in new.items()}
    variants = Counter(
        code for code, _ in {(blocker.code, texts[key]) for key, blocker in new.items()}
    )
    groups: dict[tuple[str, str], dict[str, Blocker]] = {}
    for key, blocker in new.items():
        text = texts[key] if variants[blocker.code] <= VARIANTS_MAX else ""
        groups.setdefault((blocker.code, text), {})[key] = blocker
    for (_, same_text), equal in groups.items():
        key, first = next(iter(equal.items()))
        if first.is_outage or now_ms - first.since_ms >= blocked_s * 1000:
            evidence, remedy = shared_words(list(equal.values()), are_equal=bool(same_text))
            text, at_ms = f"{evidence}; to do: {remedy}", first.since_ms
            notification = Notification(
                id=f"{key} {at_ms}", event=BLOCKED, text=text, by="", at_ms=at_ms
            )
            yield notification, dict.fromkeys(equal, str(at_ms))


def ended_blockers(blockers: Iterable[Blocker], notified: Notified) -> set[str]:
    """Return the keys in `notified` of ended blockers, so that they can be notified again."""
    gone = notified.keys() - _waiting(blockers).keys() - {POSITION}
    return {key for key in gone if not key.startswith(_FAILED)}


def failure_note(notification: Notification, why: str = "") -> Notified:
    """Return the note for the store that a notification has failed and must be repeated."""
    failed = {**msgspec.structs.asdict(notification), "why": why}
    return {f"{_FAILED}{notification.id}": msgspec.json.encode(failed).decode()}


def failed_notifications(notified: Notified) -> list[Notification]:
    """Return the notifications that could not be delivered and must be repeated, oldest first."""
    failed = (text for key, text in notified.items() if key.startswith(_FAILED))
    notifications = [msgspec.json.decode(text, type=Notification) for text in failed]
    return sorted(notifications, key=lambda notification: notification.at_ms)


def refusals(notified: Notified) -> list[str]:
    """Return the reason that the receiver gave for each notification that was not delivered."""
    failed = (text for key, text in notified.items() if key.startswith(_FAILED))
    return [msgspec.json.decode(text, type=dict[str, Any]).get("why", "") for text in failed]


def _waiting(blockers: Iterable[Blocker]) -> dict[str, Blocker]:
    return {
        f"{blocker.code} {blocker.subject}": blocker
        for blocker in blockers
        if blocker.is_overdue or not blocker.code.has(Trait.IN_PROGRESS)
    }
