"""Explains a host that is catching up with the cluster by itself (R84, R100)."""

from __future__ import annotations

from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.good_release import is_removed_release
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import CATCH_UP_TURN
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import older_version
from peerupgrade.core.reasons.rollout_reasons import catching_up
from peerupgrade.core.rollout.members import names_in_turn

_TOLD_MS = 3_600_000  # whoever has deployed the release by hand looks within this time


def with_late_hosts(
    blockers: list[Blocker], snapshot: Snapshot, liveness: Liveness
) -> list[Blocker]:
    """Return the blockers with a single one for each host that is catching up.

    Such a host is also too old, drained and away, but the advice for those would be wrong.
    """
    if not is_formed(snapshot):
        return blockers
    record = snapshot.record
    names = groups.names_where(snapshot, _is_late, record.acting) - names_in_turn(snapshot)
    if not (late := frozenset(filter(liveness.is_alive, names))):
        return blockers
    freeze = record.freeze_at(snapshot.now_ms)
    shown = [catching_up(one, record.acting, freeze) for one in groups.by_name(snapshot, late)]
    kept = [one for one in blockers if one.subject not in late]
    releases = groups.by_installed(snapshot)
    if all(names <= late for release, names in releases if release > record.acting):
        # The newer release is about to go, so the other members need no upgrade.
        kept = [one for one in kept if one.code != older_version.code]
    return [*shown, *kept]


def taken_back_by_hosts(snapshot: Snapshot) -> dict[Version, list[str]]:
    """Name the hosts that have lately replaced a removed release by themselves, by that release."""
    found: dict[Version, list[str]] = {}
    for member in groups.members_where(snapshot, _has_gone_back_alone):
        assert member.turn_progress is not None
        release, is_recent = (
            member.turn_progress.before,
            snapshot.now_ms < member.changed_at_ms + _TOLD_MS,
        )
        if is_recent and is_removed_release(snapshot.record, release):
            found.setdefault(release, []).append(member.id)
    return found


def _has_gone_back_alone(member: Member) -> bool:
    progress = member.turn_progress
    if progress is None or not (progress.turn.startswith(CATCH_UP_TURN) and progress.is_over):
        return False
    return progress.restores and progress.is_installed(member.installed)


def _is_late(acting: Version, member: Member) -> bool:
    has_begun = member.turn_progress is not None and member.turn_progress.catches_up
    return has_begun or (member.catches_up and member.installed < acting)
