"""Decides what follows an interrupted installation that has no check of its own (R66).

The version alone proves nothing: `git checkout && npm ci` changes it first, and dpkg does so before
it configures a package. So the step is repeated. But a step may itself end the node's process, for
example by a reboot, and repeating that would never end. So it is repeated only once.
"""

from __future__ import annotations

from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.versions import Version


def was_install_completed(
    progress: TurnProgress, installed: Version, *, is_running: bool = False
) -> bool | None:
    """Return False if an interrupted installation must run again, or None if an operator decides.

    `is_running` says that `installed` is the release of the process that asks, as in an embedded
    node. Its callback may install by replacing that process, which is complete once it has done so
    twice and the release has started both times.
    """
    was_repeated = progress.repeated_attempt == progress.attempt  # mutant: R66
    if not (was_repeated and progress.is_installed(installed)):
        return False
    return True if is_running and not progress.before.is_same_build(progress.version) else None
