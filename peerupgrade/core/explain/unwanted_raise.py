"""Keeps `why` from promising or advising a raise that would undo a downgrade, or cannot happen."""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.model.holders import holds_of, is_of_downgrade
from peerupgrade.core.model.notes import read_downgraded
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.ways import SEE_OTHERS, If, install
from peerupgrade.core.raising.blockers import lowest_installed
from peerupgrade.core.reasons.cluster_reasons import bake_time, is_blocker_of, release_remedy
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.data_reasons import format_missing


def without_unwanted_raise(blockers: list[Blocker], snapshot: Snapshot) -> list[Blocker]:
    """Return the blockers, with the deploy that must precede the end of a downgrade's hold."""
    if not is_formed(snapshot):
        return blockers
    record = snapshot.record
    held = next(filter(is_of_downgrade, holds_of(record)), None)
    left = held and read_downgraded(held.reason)
    would_return = left is not None and left == str(lowest_installed(snapshot))
    is_barred = would_return or any(one.code is format_missing.code for one in blockers)

    def corrected(blocker: Blocker) -> Blocker:
        if held and would_return and is_blocker_of(held, blocker):
            release = release_remedy(record, [held], snapshot.now_ms)
            deploy = install(record.acting, words=f"deploy {record.acting} or a corrected release")
            ways = (deploy.only(If.AT_FAULT).before(release), release.to(f"return to {left}"))
            return replace(blocker, ways=ways)
        if blocker.code is bake_time.code and is_barred and not blocker.is_urgent:
            evidence = "a bake time runs, but its end alone will not raise the acting version"
            return replace(blocker, evidence=evidence, ways=(SEE_OTHERS,))
        return blocker

    return list(map(corrected, blockers))
