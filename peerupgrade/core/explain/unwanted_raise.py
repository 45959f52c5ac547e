"""Keeps `why` from promising or advising a raise that would undo a downgrade, or cannot happen."""

from __future__ import annotations

from functools import cache, partial

from msgspec.structs import replace

from peerupgrade.core.data.progress import format_version
from peerupgrade.core.model import groups
from peerupgrade.core.model.holders import holds_of, is_of_downgrade
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.service import fails_with
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import SEE_OTHERS, If, Way, install
from peerupgrade.core.raising.blockers import has_raise_ahead, highest_installed, lowest_installed
from peerupgrade.core.reasons.cluster_reasons import bake_time, is_blocker_of, release_remedy
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.data_reasons import format_missing
from peerupgrade.core.reasons.member_reasons import older_version


def without_unwanted_raise(blockers: list[Blocker], snapshot: Snapshot) -> list[Blocker]:
    """Return the blockers, with advice that goes on in the direction of a downgrade's hold."""
    if not is_formed(snapshot):
        return blockers
    record = snapshot.record
    held = next(filter(is_of_downgrade, holds_of(record)), None)
    left = held and held.downgraded_from
    # A later change may have been baking at the downgrade. Its release is no correction either.
    is_uncorrected = held is not None and has_raise_ahead(snapshot) and _predates(snapshot, held)
    would_return = left is not None and (left == str(lowest_installed(snapshot)) or is_uncorrected)
    newest = highest_installed(snapshot)
    abandoned = format_version(record.scheme, left) if left else None
    # A release above the abandoned one is a correction, so its deploy should go on.
    is_halfway = abandoned is not None and newest == abandoned and not would_return
    is_halfway = is_halfway and record.rollout is None  # which has a direction of its own
    remedy_for = cache(partial(_deploy_of_older, snapshot))
    is_barred = held is None and any(one.code is format_missing.code for one in blockers)

    def corrected(blocker: Blocker) -> Blocker:
        if held and would_return and is_blocker_of(held, blocker):
            release = release_remedy([held])
            deploy = install(record.acting, words=f"deploy {record.acting} or a corrected release")
            finish = deploy.only(If.AT_FAULT).before(release)
            return replace(blocker, ways=(finish, release.to(f"return to {left}")))
        if held and is_halfway and is_blocker_of(held, blocker):
            release = release_remedy([held])
            return replace(blocker, ways=(SEE_OTHERS, release.only(If.DEPLOYED)))
        if newest and is_halfway and blocker.code is older_version.code:
            direction = f"the cluster was downgraded from {left}"
            back = remedy_for(snapshot.members[blocker.subject].installed, newest)
            ways = (back, blocker.ways[0].only(If.TRUSTED)) if back else blocker.ways
            return replace(blocker.noting(direction, direction), ways=ways)
        if blocker.code is bake_time.code and is_barred and not blocker.is_urgent:
            evidence = "a bake time runs, but its end alone will not raise the acting version"
            return replace(blocker, evidence=evidence, ways=(SEE_OTHERS,))
        return blocker

    return list(map(corrected, blockers))


def _predates(snapshot: Snapshot, hold: Hold) -> bool:
    """True if some member has been running since before the hold was set."""
    return any(0 < member.joined_at_ms < hold.at_ms for member in snapshot.members.values())


def _deploy_of_older(snapshot: FormedSnapshot, older: Version, abandoned: Version) -> Way | None:
    """Return the remedy that replaces the abandoned release; None if the older one fails."""
    if groups.names_where(snapshot, fails_with, older):
        return None
    names = groups.names_where(snapshot, _has, abandoned)
    is_platform = all(snapshot.members[name].ephemeral for name in names)
    words = f"let the platform finish its deploy of {older}" if is_platform else ""
    return install(older, *sorted(names), words=words)


def _has(release: Version, member: Member) -> bool:
    return member.installed == release
