"""The last good release of a cluster, and the releases that it has rejected (R40).

Theory of operation: a rollback has one target, whatever each member had before, and it ends when
every member runs that release. A rollout notes the target when it begins, because by the time it is
needed, no member may have it any longer. `core/rollout/rollback.py` chooses it.

A release is rejected when its rollout is aborted or rolled back, or a downgrade has removed it. The
cluster never installs or recommends such a release, and does not rise to it by itself. That ends
when an operator starts a rollout of it again, or lets the acting version reach it.
"""

from __future__ import annotations

from peerupgrade.core.model.record import ClusterRecord, FormedRecord
from peerupgrade.core.model.rollout import EndedRollout, Rollout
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


def is_build_of(version: Version, release: Version) -> bool:
    """True if `version` is that release, and also its build if the release names one."""
    return version == release and version.satisfies(release)
