"""What the commands `hold` and `release` do to the holds of a cluster (R97).

Theory of operation: nobody's order may undo another's by accident. So a hold replaces only its
owner's earlier one, and `release` ends only the caller's holds. A script that releases after its
hold has expired must not end the others' either, so the record remembers recent owners. Any other
caller cannot mean a hold of their own, and ends them all.
"""

from __future__ import annotations

from peerupgrade.core.messages.requests import ReleaseHold, SetHold, SetHolds
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holders import (
    holds_of,
    is_of_operator,
    recent_owners,
    with_holds,
)
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import Refusal, look
from peerupgrade.core.refusals import unverified_error

SHOW_HOLDS = look("peerupgrade status shows the cluster")


def change_holds(snapshot: Snapshot, order: SetHold | ReleaseHold) -> SetHolds | None:
    """Return the request that carries out an order, or None if there is nothing to change.

    Raises:
        RefusedError: The store is not verified, or there is no hold to release.
    """
    record, now_ms = snapshot.record, snapshot.now_ms
    if record is None or not snapshot.verified:
        raise unverified_error()
    holds = holds_of(record)
    if isinstance(order, SetHold):
        new = Hold(order.by, order.reason, now_ms, order.until_ms)
        kept, kind = [*(one for one in holds if not _is_replaced(one, new)), new], HistoryKind.HELD
    else:
        owner, kind = order.owner or order.by, HistoryKind.RELEASED
        # The holds of others stay, because their owners rely on the version not rising (R97).
        kept = [one for one in holds if one.by != owner]  # mutant: R97 own
        if len(kept) == len(holds):
            # The caller's own hold has just ended, so this release must not end those of others.
            if owner in recent_owners(record, now_ms):  # mutant: R97 recent
                return None
            if order.owner or not (holds or record.hold_lapsed):
                raise _no_hold(order.owner, holds)
            kept = []
    # Expired holds end with this order, so that the store no longer enforces them.
    lasting = (one for one in kept if not one.has_expired(now_ms))
    changed = with_holds(record, lasting, now_ms)
    return SetHolds.of(changed, kind, order.by, order.reason)


def _is_replaced(earlier: Hold, new: Hold) -> bool:
    """True for the owner's earlier hold, also if a CI runner with another host name has set it."""
    # A backup that the same user runs must not end the hold of their downgrade.
    if not is_of_operator(earlier):  # mutant: R97 kind
        return False
    user, at, _ = new.by.partition("@")
    is_same_job = bool(at) and earlier.by.startswith(user + at) and earlier.reason == new.reason
    # Otherwise a short hold could replace another operator's longer one (R97).
    return earlier.by == new.by or is_same_job  # mutant: R97 replaces


def _no_hold(owner: str, holds: tuple[Hold, ...]) -> Refusal:
    if not holds:
        return Refusal("no hold is set", Rule.NO_HOLD, SHOW_HOLDS)
    owners = names_in_prose({hold.by for hold in holds})
    return Refusal(f"{owner} has no hold; the owners are {owners}", Rule.NO_HOLD, SHOW_HOLDS)
