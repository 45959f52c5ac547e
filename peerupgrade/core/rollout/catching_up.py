"""Chooses the release for a host that has missed a rollout (R84) or a rollback (R100).

Theory of operation: a node below the acting version is normally refused. With the setting
`catch_up`, it joins on standby instead, so that operators see it. It then gives itself a turn,
which `turn_table` runs like any other. That turn needs no slot, as the node serves nobody yet.
A host that comes with a release which a rollback has removed does the same, without the setting.
"""

from __future__ import annotations

from peerupgrade.core.model.good_release import good_release
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.rollback import last_good_release, with_last_good


def catch_up_release(snapshot: Snapshot, *, goes_back: bool = False) -> Version | None:
    """Return the release that a late host may install now; None if it has to wait.

    `goes_back` says that the host has missed a rollback, which no freeze delays.
    """
    if not is_formed(snapshot) or not snapshot.verified:
        return None
    record, rollout = snapshot.record, snapshot.record.rollout
    # A freeze forbids installations, and no master checks that for a turn that a node gives itself.
    if record.freeze_at(snapshot.now_ms) is not None and not goes_back:  # mutant: R84 freeze
        return None
    if record.downgrade is not None:
        return None  # the acting version is about to be lowered
    if rollout is None or rollout.kind.keeps_versions:
        return last_good_release(snapshot)
    if rollout.kind is RolloutKind.DOWNGRADE:
        return rollout.version if rollout.version >= record.acting else None
    # The release of the running upgrade has not proved itself yet. Installing it here would bypass
    # the canaries and the checks of the rollout.
    return good_release(record, with_last_good(snapshot, rollout))  # mutant: R84 canary
