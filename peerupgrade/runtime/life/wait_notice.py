"""Logs the reason when a node has been waiting for a few seconds.

The notice is a warning, because Python prints those even if the program has not set up logging.
"""

from __future__ import annotations

import logging

from peerupgrade.core.explain.waiting import waiting_text
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import NodeCore
from peerupgrade.core.raising.blockers import all_blockers, highest_installed
from peerupgrade.core.refusals import VERSION_RULES

_log = logging.getLogger("peerupgrade")

PATIENCE_S = 3.0  # before a wait is logged, and between two checks of its reason
_REPEAT_S = 30.0  # before a changed reason is logged
# In other states the node operates, is down on purpose, or has ended with an error.
_WAITING = (NodeState.STARTING, NodeState.STANDBY, NodeState.SUSPENDED)


class WaitNotice:
    """Logs why a node is not serving yet, and logs again only if the reason changes."""

    def __init__(self, core: NodeCore, cluster: str) -> None:
        self._core, self._cluster = core, cluster
        self._due_s: float | None = None
        self._told = ""

    def end(self) -> None:
        """Log no warning about the wait, because it is over or has been explained otherwise."""
        self._due_s, self._told = None, ""

    def check(self, now_s: float) -> None:
        """Log why the node waits, if it has waited long enough.

        Call this after each event that the node handles, as long as it is not serving.
        """
        membership = self._core.membership
        # A version that does not fit is already logged as an event, if the log shows those.
        is_told = membership.rule in VERSION_RULES and _log.isEnabledFor(logging.INFO)
        if membership.state not in _WAITING or membership.is_unconfirmed or is_told:
            self.end()
        elif self._due_s is None:
            self._due_s = now_s + PATIENCE_S
        elif now_s >= self._due_s:
            text = waiting_text(self._core, now_s, self._cluster)
            is_new = text not in ("", self._told)
            self._due_s = now_s + (_REPEAT_S if is_new else PATIENCE_S)
            if is_new:
                self._told = text
                _log.warning("%s: %s", membership.config.id, text)

    def tell_awaited(self, goal: str, wanted: Version, snapshot: Snapshot | None) -> None:
        """Log that the program still waits for the version `wanted`, and what holds that back.

        `goal` completes "The program waits until ...". Without a snapshot, the store is down.
        """
        membership = self._core.membership
        record = membership.newest_record
        if record is None or record.acting is None:
            return  # the node itself waits, and says so
        causes = _causes(snapshot, wanted) if snapshot else "the store does not answer"
        _log.warning(
            "%s: The program waits until %s. The cluster acts at %s, and its data is at %s.%s"
            " `peerupgrade why` shows what to do.",
            *(membership.config.id, goal, record.acting, record.data),
            f" It waits because {causes}." if causes else "",
        )


def _causes(snapshot: Snapshot, wanted: Version) -> str:
    """Say what keeps the cluster from a version, with one example for each kind of blocker."""
    highest = highest_installed(snapshot)
    if highest is not None and highest < wanted:
        return f"no member has {wanted} yet"
    blockers = all_blockers(snapshot, snapshot.now_ms)
    examples = {blocker.code: blocker.evidence for blocker in blockers}
    return "; ".join(examples.values())
