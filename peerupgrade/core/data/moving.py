"""How the master moves shared data when the number of its partitions changes (R39).

Theory of operation: each request moves some documents, which never pass through this module. It
only remembers how far each old partition has been emptied. A new master starts again at the
beginning, and finds only the documents that are left. After each request there is a pause, so that
the application is not slowed down much, unless the setting `conversion_pace` is `full`.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.messages.replies import Moved
from peerupgrade.core.messages.requests import MoveDocuments
from peerupgrade.core.model.snapshot import Snapshot

_PARTS_MAX = 16  # parts of collections in one request
_DOCUMENTS = 500  # about how many documents of each part one request moves
_PAUSE_SHARE = 2.0  # the pause after a request, as a multiple of its duration


@dataclass(slots=True)
class MoveWatch:
    """The master's progress in redistributing shared data over a new number of partitions.

    With `full`, it makes none of the pauses that keep the application fast. `not_before_s` is when
    the next request is due, by the node's clock.
    """

    full: bool = False
    not_before_s: float = 0.0
    _layout: int = 0  # to which the documents are moved
    _cursors: dict[str, str] = field(default_factory=dict)  # by part of the old layout
    _empty: frozenset[str] = frozenset()
    _asked_s: float = 0.0

    def next_request(self, now: float, snapshot: Snapshot) -> MoveDocuments | None:
        """Return the next request to move documents; None if none is known to be left."""
        assert snapshot.record is not None
        if self._layout != snapshot.record.layout:
            self._layout, self._cursors, self._empty = snapshot.record.layout, {}, frozenset()
        rest = sorted((snapshot.unmoved or {}).keys() - self._empty)
        if not rest:
            return None
        self._asked_s = now
        parts = tuple((part, self._cursors.get(part, "0")) for part in rest[:_PARTS_MAX])
        return MoveDocuments(parts, _DOCUMENTS)

    def moved(self, now: float, reply: Moved) -> None:
        """Note how far the shared data has moved to its new partitions, and when to move more."""
        self._cursors = self._cursors | {part: cursor for part, (cursor, _) in reply.parts.items()}
        # The move ends when all parts are empty, and a document left behind would then vanish.
        # mutant: R39 emptied
        self._empty |= {part for part, (_, left) in reply.parts.items() if not left}
        pause_s = 0.0 if self.full else (now - self._asked_s) * _PAUSE_SHARE
        self.not_before_s = now + pause_s

    def is_complete(self, snapshot: Snapshot) -> bool:
        """True once all documents have been moved to new partitions, so the old ones are empty."""
        record = snapshot.record
        if record is None or not record.is_moving or snapshot.unmoved is None:
            return False
        empty = self._empty if self._layout == record.layout else frozenset()
        return snapshot.unmoved.keys() <= empty
