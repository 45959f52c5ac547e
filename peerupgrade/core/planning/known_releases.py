"""Notices that a cluster is to go back to a release that it has never run, such as a mistyped one.

The history is limited, and a release may be older than the cluster. So this is only a warning,
unless hosts would be taken down for the release; see `rollout/rollback_command.py` (R45).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress

from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import VersionError

_NAMED_MAX = 3


def known_releases(
    snapshot: Snapshot, scheme: Scheme, history: Iterable[Mapping[str, str]] = ()
) -> set[Version]:
    """Return the releases that members have or had, and the acting versions in the `history`."""
    members, record = snapshot.members.values(), snapshot.record
    known: list[Version | None] = [member.installed for member in members]
    known += [member.turn_progress.before for member in members if member.turn_progress]
    texts = {entry.get(moment, "") for entry in history for moment in ("before", "after")}
    if record is not None:
        rollouts = (record.rollout, record.rollout_end)
        known += [record.acting, *(rollout.last_good for rollout in rollouts if rollout)]
        texts.update(one.before for one in (record.upgrade, record.completion) if one)
    for text in filter(None, texts):
        with suppress(VersionError):  # a list of versions may have dropped it since
            known.append(scheme.parse(text))
    return {version for version in known if version is not None}


def unknown_release_warnings(version: Version, known: set[Version]) -> tuple[str, ...]:
    """Return a warning if `version` is not among the `known` releases."""
    if version in known or not known:
        return ()
    latest = ", ".join(map(str, sorted(known)[-_NAMED_MAX:]))
    return (
        f"the cluster has no record of {version}, so nothing shows that this release exists or"
        f" works here; the latest that it has run are {latest}",
    )
