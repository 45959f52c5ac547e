"""What operators are told without asking: changes of the cluster, and an upgrade that waits.

Theory of operation: the master tells, from the history and from its blockers. It notes in the store
what it has told, so the next master neither repeats nor forgets anything.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import zip_longest
from typing import Any

import msgspec
from msgspec import Struct

from peerupgrade.core.model.history import HistoryKind, change_text
from peerupgrade.core.model.names import join_names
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

BOOKS = ("told", "told-url")  # where masters note what each receiver was told
POSITION = "history"  # key of the newest entry that was told, or has failed
_FAILED = "failed:"  # begins the keys of notifications that are repeated
_RECENT_MS = 60_000  # the first master tells nothing older
_ELECTED_AGAIN_MS = 300_000  # after the last election of the same master
VARIANTS_MAX = 5  # of one kind of blocker; more are combined although their texts differ

# What the store keeps: an id by `POSITION`, a time by code and subject, and failed notifications.
Notified = dict[str, str]


class Notification(Struct, frozen=True, kw_only=True):
    """Something that has happened in the cluster.

    Attributes:
        id: the same if a notification is repeated.
        event: `blocked`, or the kind of the change with hyphens, such as `rollout-paused`.
        text: what has happened, in words.
        by: node or operator that caused it.
        at_ms: when, by the store's clock.
    """

    id: str
    event: str
    text: str
    by: str
    at_ms: int


def new_changes(
    history: Sequence[Mapping[str, str]], notified: Notified, events: Collection[str], now_ms: int
) -> list[Notification]:
    """Return what was not told yet, oldest first; `history`: newest first."""
    position, found = notified.get(POSITION), []
    for entry, earlier in zip_longest(history, history[1:]):
        at_ms = int(entry["at_ms"])
        if entry["id"] == position or (position is None and at_ms < now_ms - _RECENT_MS):
            break
        event = _event_of(entry["kind"])
        if event in events and not (earlier and _is_same_master(entry, earlier)):
            text = change_text(entry["kind"], entry["before"], entry["after"], entry["inputs"])
            found.append(
                Notification(id=entry["id"], event=event, text=text, by=entry["by"], at_ms=at_ms)
            )
    return found[::-1]


def _is_same_master(entry: Mapping[str, str], earlier: Mapping[str, str]) -> bool:
    """True if a master was soon elected again, as happens while no other node can take over."""
    return (
        entry["kind"] == earlier["kind"] == HistoryKind.MASTER
        and entry["by"] == earlier["by"]
        and int(entry["at_ms"]) < int(earlier["at_ms"]) + _ELECTED_AGAIN_MS
    )


def _event_of(kind: str) -> str:
    """Return the name of a kind, which a version or a node may follow."""
    known = [one for one in _NAMES if f"{kind} ".startswith(f"{one} ")]
    return _NAMES[max(known, key=len)] if known else kind


def new_blockers(
    blockers: Iterable[Blocker], notified: Notified, blocked_s: float, now_ms: int
) -> Iterator[tuple[Notification, Notified]]:
    """Yield what has held the upgrade for `blocked_s` and is not in `notified`, with its notes.

    Blockers that differ only in their node are sent as one, and so are all of a kind that has many
    variants. What the cluster works on is left out, unless it is overdue.
    """
    waiting = sorted(_waiting(blockers).items(), key=lambda item: item[1].since_ms)
    new = {key: one for key, one in waiting if key not in notified}
    texts = {key: without_name(one.subject, one.evidence, one.remedy) for key, one in new.items()}
    variants = Counter(code for code, _ in {(one.code, texts[key]) for key, one in new.items()})
    groups: dict[tuple[str, str], dict[str, Blocker]] = {}
    for key, one in new.items():
        text = texts[key] if variants[one.code] <= VARIANTS_MAX else ""
        groups.setdefault((one.code, text), {})[key] = one
    for (_, same_text), equal in groups.items():
        (key, first), *others = equal.items()
        if now_ms - first.since_ms >= blocked_s * 1000:
            also = others_text([one.subject for _, one in others], are_equal=bool(same_text))
            text, at_ms = f"{first.evidence}{also}; to do: {first.remedy}", first.since_ms
            found = Notification(id=f"{key} {at_ms}", event=BLOCKED, text=text, by="", at_ms=at_ms)
            yield found, dict.fromkeys(equal, str(at_ms))


def others_text(names: Collection[str], *, are_equal: bool) -> str:
    """Return the clause that names the other subjects of a combined blocker; "" if it has none."""
    if not names:
        return ""
    if are_equal:
        return f"; the same holds for {join_names(names)}"
    return f"; similar blockers hold for {join_names(names)} (peerupgrade why -o json lists each)"


def without_name(name: str, *texts: str) -> str:
    """Join texts and mask a node's name, as a whole word, to compare them across nodes."""
    text = "\n".join(texts)
    return re.sub(rf"(?<![\w-]){re.escape(name)}(?![\w-])", "\0", text) if name else text


def ended_blockers(blockers: Iterable[Blocker], notified: Notified) -> set[str]:
    """Return the keys in `notified` of those that are gone, and are told again if they return."""
    gone = notified.keys() - _waiting(blockers).keys() - {POSITION}
    return {key for key in gone if not key.startswith(_FAILED)}


def failure_note(notification: Notification, why: str = "") -> Notified:
    """Return what to add to `Notified` for a notification that has failed."""
    failed = {**msgspec.structs.asdict(notification), "why": why}
    return {f"{_FAILED}{notification.id}": msgspec.json.encode(failed).decode()}


def failed_notifications(notified: Notified) -> list[Notification]:
    """Return those to repeat, oldest first."""
    failed = (text for key, text in notified.items() if key.startswith(_FAILED))
    found = [msgspec.json.decode(text, type=Notification) for text in failed]
    return sorted(found, key=lambda one: one.at_ms)


def refusals(notified: Notified) -> list[str]:
    """Return why notifications have failed, in the words of their receiver."""
    failed = (text for key, text in notified.items() if key.startswith(_FAILED))
    return [msgspec.json.decode(text, type=dict[str, Any]).get("why", "") for text in failed]


def _waiting(blockers: Iterable[Blocker]) -> dict[str, Blocker]:
    return {
        f"{one.code} {one.subject}": one
        for one in blockers
        if one.is_overdue or not one.code.has(Trait.IN_PROGRESS)
    }
