"""Sends notifications about the cluster to a receiver while this node is the master.

`core.explain.notifications` decides what is worth a notification, and the verdict whether the
cluster is blocked.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field

from peerupgrade.base.backoff import Backoff
from peerupgrade.core.assessment.alarms import Alarms
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.explain.notifications import (
    BLOCKED,
    POSITION,
    Notification,
    Notified,
    ended_blockers,
    failed_notifications,
    failure_note,
    new_blockers,
    new_changes,
)
from peerupgrade.errors import PeerUpgradeError
from peerupgrade.runtime.driving.waiters import finishes_within
from peerupgrade.runtime.operators.operations import Operations
from peerupgrade.runtime.operators.receivers import (
    Notifying,
    ReceiverError,
    failure_text,
    why_not_told,
)

log = logging.getLogger("peerupgrade")

_LOOK_S = 10.0  # between checks of blockers, which become overdue without any change
# A pause after each change. A raise consists of several changes, and must not be slowed down.
_SETTLE_S = 0.2
_AGAIN = Backoff(1.0, 300.0)
_BUSY_MAX_S = 3600.0
_GIVEN_UP_MS = 24 * 3600 * 1000
_PAGE, _ALL = 100, 20_000


@dataclass(slots=True)
class Notifier:
    """Delivers notifications to one webhook, command or function while this node is master."""

    wanted: Notifying
    operations: Operations
    _notified: Notified = field(default_factory=dict)
    _alarms: Alarms = field(default_factory=Alarms)
    _repeat_after_s: float = _AGAIN.first_s
    _repeat_at_s: float = 0.0  # by the clock of the event loop
    _busy_until_s: float = 0.0  # the receiver has asked for a pause
    _busy: str = ""  # the text of that request

    async def run(self) -> None:
        """Send notifications whenever this node is the master, until cancelled."""
        while True:
            await self.operations.waiters.until(self._is_master)
            try:
                self._notified = await self.operations.ports.store.read_notes(self.wanted.book)
                while self._is_master():
                    await self._look()
            except PeerUpgradeError as error:  # the store is down, which `peerupgrade why` reports
                log.debug("cannot look for notifications: %s", error)
                await asyncio.sleep(_AGAIN.first_s)
            except (KeyError, ValueError) as error:  # which would end each master in turn
                log.error(  # noqa: TRY400 - the data is wrong, and not the code
                    "No notification is sent, because the history or the notes %r in the store"
                    " cannot be read (%r). Another program may use the same keys.",
                    *(self.wanted.book, error),
                )
                await asyncio.sleep(_LOOK_S)

    def _is_master(self) -> bool:
        return self.operations.core.master.epoch > 0

    async def _look(self) -> None:
        """Send all notifications that are due, then wait for the cluster's next change."""
        report, before = self.operations.cached_report(), self._revision()
        if report.live and report.snapshot is not None:
            changes = await self._changes(report.now_ms)
            if changes or self._repeat_in_s() <= 0:
                # Older notifications go first, so that an outage does not change their order.
                await self._repeat(report.now_ms)
            for change in changes:
                await self._tell(change, {POSITION: change.id})
            verdict, now_ms = assess(report, self.operations.gossip()).verdict, report.now_ms
            causes = self._alarms.causes(verdict, report.blockers, now_ms)
            gone = ended_blockers(causes, self._notified)
            await self._note(dict.fromkeys(gone, ""))
            if BLOCKED in self.wanted.events and not verdict.state.is_fine:
                overdue = new_blockers(causes, self._notified, self.wanted.blocked_s, now_ms)
                for blocker, note in overdue:
                    await self._tell(blocker, note)
        changed = lambda: self._revision() != before or not self._is_master()  # noqa: E731
        pause_s = min(_LOOK_S, self._repeat_in_s())
        await finishes_within(self.operations.waiters.until(changed), pause_s)
        await asyncio.sleep(_SETTLE_S)

    def _revision(self) -> int:
        """Return the revision of the cluster record; 0 until this master has read the store."""
        core = self.operations.core
        record = core.membership.newest_record
        return 0 if record is None or core.master.snapshot is None else record.revision

    async def _changes(self, now_ms: int) -> list[Notification]:
        store, position = self.operations.ports.store, self._notified.get(POSITION)
        history = await store.history(_PAGE)
        if len(history) == _PAGE and position not in {entry["id"] for entry in history}:
            history = await store.history(_ALL)
        return new_changes(history, self._notified, self.wanted.events, now_ms)

    async def _tell(self, notification: Notification, note: Notified) -> None:
        """Send a notification, and note in the store that it was sent or has failed.

        `note` has the entries to save in the store, which mark the notification as handled. A
        failed notification is repeated later, and does not delay newer ones.
        """
        if not self._is_master():
            return
        why = await self._failure(notification)
        if why:
            note = note | failure_note(notification, why)
            self._repeat_later(_AGAIN.first_s)
        await self._note(note)

    async def _repeat(self, now_ms: int) -> None:
        """Retry the notifications that have failed, and drop those that are older than a day."""
        for notification in failed_notifications(self._notified):
            if now_ms > notification.at_ms + _GIVEN_UP_MS:
                log.error(
                    "The notification %r is dropped, because it could not be sent for a day.",
                    notification.text,
                )
            elif not self._is_master() or await self._failure(notification):
                continue
            await self._note(dict.fromkeys(failure_note(notification), ""))
        self._repeat_later(_AGAIN.after(self._repeat_after_s))

    def _repeat_later(self, after_s: float) -> None:
        self._repeat_after_s = after_s
        now_s = asyncio.get_running_loop().time()
        self._repeat_at_s = max(now_s + after_s, self._busy_until_s)

    def _repeat_in_s(self) -> float:
        return max(0.0, self._repeat_at_s - asyncio.get_running_loop().time())

    async def _failure(self, notification: Notification) -> str:
        """Call the receiver's callback; return the reason if it fails, or "" on success."""
        now_s = asyncio.get_running_loop().time()
        if now_s < self._busy_until_s:
            return self._busy
        error = await why_not_told(self.wanted, notification)
        if error is None:
            return ""
        reason = failure_text(error)
        log.warning("the notification %r failed: %s", notification.text, reason)
        if isinstance(error, ReceiverError):
            self._busy_until_s, self._busy = now_s + min(error.pause_s, _BUSY_MAX_S), reason
        return reason

    async def _note(self, changes: Notified) -> None:
        """Save which notifications were sent or have failed; an empty value removes its entry."""
        if changes:
            await self.operations.ports.store.write_notes(self.wanted.book, changes)
            self._notified = {key: text for key, text in (self._notified | changes).items() if text}
