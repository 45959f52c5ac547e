"""The simulator's own record of the releases that were rejected.

The checks of advice must not ask the core which releases it has rejected, because a wrong answer
would then excuse the very advice that it causes. So this record follows only what an operator sees
on the screen: how each rollout has ended, and which release was named next.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version


@dataclass(slots=True)
class Rejections:
    """The releases whose rollout was aborted or rolled back, or that a downgrade has removed."""

    releases: set[Version] = field(default_factory=set)
    _last: ClusterRecord | None = None
    _removed: set[Version] = field(default_factory=set)  # by the downgrade in progress

    def follow(self, record: ClusterRecord | None, members: Iterable[Member]) -> None:
        """Note the store's record after a request."""
        last, self._last = self._last, record
        if record is last:
            return
        if record is None or last is None or record.identity != last.identity:
            # A store that may have lost writes cannot be expected to know.
            self.releases, self._removed = set(), set()
            return
        rollout, ended = record.rollout, last.rollout if record.rollout is None else None
        if rollout is not None and rollout.downgrade:
            # Note the releases that the downgrade takes away from the members.
            going = (member.turn_progress for member in members)
            self._removed |= {
                progress.before
                for progress in going
                if progress and progress.version == rollout.version
            }
            self._removed = {release for release in self._removed if release > rollout.version}
        elif rollout is not None and not rollout.task:
            # A new rollout gives the release another chance, and its end decides again.
            self.releases.discard(rollout.version)
        if ended is not None and ended.downgrade:
            self.releases |= set() if ended.aborted else self._removed
            self._removed = set()
        elif ended is not None and not ended.task and (ended.aborted or ended.rollback):
            self.releases.add(ended.version)
        # A release that the acting version has reached no longer counts as rejected.
        if record.acting is not None:
            self.releases = {release for release in self.releases if release > record.acting}
