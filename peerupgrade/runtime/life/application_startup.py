"""The startup of the application in this process, however and whenever its node is started (R33).

A release that fails in its own startup must not raise the acting version. But an application may
wait for the upgrade in its startup, and would then wait for itself. The node is sure of such a wait
only in its own methods. After 20 seconds, it also lets the cluster go on as far as the application
*can* be waiting (R68):

    It still asks for the version, or has an `on_acting` callback.    The version may rise.
    A member has a `before` hook for the new version.                 Those hooks may run.

Nothing is let go beside an older member: no such wait could end then, and a rollout would take the
next node down while this one does not serve yet.
"""

from __future__ import annotations

from mmap import mmap

from peerupgrade.core.data.progress import hook_versions
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.member import StartupNeed
from peerupgrade.core.model.snapshot import FormedSnapshot
from peerupgrade.core.raising.blockers import has_raise_ahead

SLOW_S = 20.0


class ApplicationStartup:
    """What is known of the startup.

    Attributes:
        is_expected: Whether the application reports its startup.
        need: How far the cluster may go meanwhile.
        awaits_migrations: Whether the application waits for the end of the upgrade, so that its
            startup holds nothing back.
        has_asked: Whether the application has asked for the version since this was last cleared.
    """

    def __init__(self) -> None:
        self.is_expected = self.awaits_migrations = self.has_asked = False
        self.need: StartupNeed | None = None
        # A server may start the node before it forks, and report the success in a worker.
        self._has_succeeded = self._inherited = mmap(-1, 1)

    def begin(self) -> None:
        """Expect a startup, whose success no sibling of this process can report."""
        if not self.is_pending:
            self.need, self.awaits_migrations = None, False
        self._inherited = self._has_succeeded
        self.is_expected, self._has_succeeded = True, mmap(-1, 1)

    def succeed(self) -> None:
        """Note that the application has started."""
        self._has_succeeded[0] = self._inherited[0] = 1

    def forget(self) -> None:
        """Expect no startup, because the node has stopped, or the startup is the parent's."""
        self.is_expected = False

    @property
    def is_pending(self) -> bool:
        """True until an expected startup has succeeded."""
        return self.is_expected and not self._has_succeeded[0]

    @property
    def holds_back(self) -> bool:
        """True if the startup holds back any part of an upgrade."""
        return self.is_pending and not self.awaits_migrations


def possible_need(snapshot: FormedSnapshot, *, watches_version: bool) -> StartupNeed | None:
    """Return what a slow startup can be waiting for; None if it is merely slow."""
    if not has_raise_ahead(snapshot):  # mutant: startup limit
        return None
    if watches_version:  # mutant: startup timer
        return StartupNeed.RAISE
    hooks = (hook_versions(member, HookPhase.BEFORE) for member in snapshot.members.values())
    has_hook = any(version > snapshot.record.acting for versions in hooks for version in versions)
    return StartupNeed.HOOKS if has_hook else None
