"""Logs once per outage that a server refuses writes, however many requests it refuses."""

from __future__ import annotations

import logging

from peerupgrade.core.messages.replies import Failed

_log = logging.getLogger("peerupgrade")


class RefusalLog:
    """The refusals of one server, which the messages call `subject`.

    A server that is full or read-only still answers reads, and even some writes. So an outage ends
    only when a kind of request succeeds that has been refused.
    """

    def __init__(self, subject: str = "The store") -> None:
        self._subject = subject
        self._kinds = set[object]()  # of the requests that were refused in this outage
        self._hints = set[str]()  # one for each cause, whereas the reason also names the request

    def refused(self, kind: object, failure: Failed) -> None:
        """Note that a request of this kind was refused, and log the cause unless it is known."""
        self._kinds.add(kind)
        if failure.hint not in self._hints:
            self._hints.add(failure.hint)
            _log.warning("%s refuses writes: %s", self._subject, failure)

    def succeeded(self, kind: object) -> None:
        """Note that a request of this kind was carried out."""
        if kind in self._kinds:
            self._kinds.clear()
            self._hints.clear()
            _log.info("%s accepts writes again.", self._subject)
