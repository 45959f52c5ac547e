"""The last good release of a cluster, and the releases that it has rejected (R40).

Theory of operation: a rollback has one target, whatever each member had before, and it ends when
every member runs that release. A rollout notes the target when it begins, because by the time it is
needed, no member may have it any longer. `core/rollout/rollback.py` chooses it.

A release is rejected when its rollout is aborted or rolled back, or a downgrade has removed it. The
cluster never installs or recommends such a release, and does not rise to it by itself. That ends
when an operator starts a rollout of it again, or lets the acting version reach it.

A rejected release is also removed, once a rollback has taken it off the hosts. A host that turns up
with it later installs the last good release before it serves (R100).
"""

from __future__ import annotations

from peerupgrade.core.model.record import ClusterRecord, FormedRecord
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.versions import Version


def good_release(record: FormedRecord, rollout: Rollout | EndedRollout) -> Version:
    """Return the release that a rollback of this rollout installs.

    It is never below the acting version, because no member could serve with it then.
    """
    return max(rollout.last_good or record.acting, record.acting)


def is_too_late(record: FormedRecord, rollout: Rollout) -> bool:
    """True if the acting version has reached the release of a rollout, so that it must stay."""
    return good_release(record, rollout).satisfies(rollout.version)  # mutant: health risen


def release_to_restore(record: FormedRecord, rollout: Rollout, had: Version) -> Version:
    """Return what a rollback installs on a node that `had` this release before the rollout.

    Machines may need different builds of the good release, so a node keeps its own.
    """
    good = good_release(record, rollout)
    is_bad = had.satisfies(rollout.version) or is_rejected_release(record, had)
    # What the node had may itself be a bad release, left there by an earlier rollout (R40).
    return had if had == good and not is_bad else good  # mutant: R40 good


def rejected_releases(record: ClusterRecord) -> tuple[Version, ...]:
    """Return the releases that earlier rollouts have rejected, the latest last."""
    last, rollout = record.rollout_end, record.rollout
    if last is None or record.acting is None:
        return ()
    is_named = rollout is not None and rollout.phase.goes_forward and not rollout.task
    return tuple(
        release
        for release in last.given_up
        if not record.acting.satisfies(release)
        and not (is_named and rollout is not None and is_build_of(rollout.version, release))
    )


def is_rejected_release(record: ClusterRecord, version: Version) -> bool:
    """True if an earlier rollout has rejected this release."""
    return any(is_build_of(version, release) for release in rejected_releases(record))


def removed_releases(record: ClusterRecord) -> tuple[Version, ...]:
    """Return the rejected releases that no host may come back with (R100)."""
    removed = ever_removed(record)
    return tuple(release for release in rejected_releases(record) if release in removed)


def ever_removed(record: ClusterRecord) -> tuple[Version, ...]:
    """Return the latest removed releases, including those that the acting version has passed."""
    last, rollout = record.rollout_end, record.rollout
    if last is None:
        return ()
    removed = removed_by(last) if last.removed is None else last.removed
    # A new rollout of the release ends its removal, even if that rollout is aborted.
    tried = rollout.version if rollout and rollout.kind is RolloutKind.UPGRADE else None
    return tuple(release for release in removed if not (tried and is_build_of(tried, release)))


def removed_by(end: EndedRollout) -> tuple[Version, ...]:
    """Return the rejected releases that a rollout has taken off the hosts, by going back."""
    is_downgrade = end.kind is RolloutKind.DOWNGRADE and end.has_succeeded
    # A plain abort leaves the release where it is, so hosts may start with it.
    if not (is_downgrade or end.phase is RolloutPhase.ROLLING_BACK):  # mutant: R100 abort
        return ()
    return tuple(one for one in end.given_up if not is_downgrade or one > end.version)


def is_removed_release(record: ClusterRecord | None, version: Version) -> bool:
    """True if a rollback has removed this release, and no operator has asked for it since."""
    removed = () if record is None else removed_releases(record)
    return any(is_build_of(version, release) for release in removed)


def is_build_of(version: Version, release: Version) -> bool:
    """True if `version` is that release, and also its build if the release names one."""
    return version == release and version.satisfies(release)
