"""What the commands `hold` and `release` do to the holds of a cluster (R97).

Theory of operation: nobody's order may undo another's by accident. Several people can work as
`root@web1`, so a hold replaces only one with the same owner and the same reason. `release` ends
only the holds of one owner, who is the caller unless the order names another.

`release` also lets hosts start again with a release that a rollback has removed (R100). A pipeline
that ends its own hold after a rollback does not mean that, and may repeat its command. So the order
must either end the hold that is for this very release, or ask for it while there is no hold.
"""

from __future__ import annotations

from msgspec.structs import replace

from peerupgrade.core.messages.requests import ReleaseHold, SetHold, SetHolds
from peerupgrade.core.model.good_release import ever_removed, removed_releases
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holders import holds_of, is_of_abort, with_holds
from peerupgrade.core.model.holds import Hold, HoldCause, ordered_hold
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.refusals import unverified_error


def change_holds(snapshot: Snapshot, order: SetHold | ReleaseHold) -> SetHolds | None:
    """Return the request that carries out an order, or None if there is nothing to release.

    Raises:
        RefusedError: The store is not verified.
    """
    record, now_ms = snapshot.record, snapshot.now_ms
    if record is None or not snapshot.verified:
        raise unverified_error()
    holds = holds_of(record)
    if isinstance(order, SetHold):
        new = ordered_hold(order.by, order.reason, now_ms, order.until_ms)
        kept, kind = [*(one for one in holds if not _is_replaced(one, new)), new], HistoryKind.HELD
    else:
        ended = released_by(order, record)
        if record.rollout_end is not None and (allowed := allowed_by(order, record)):
            removed = tuple(one for one in ever_removed(record) if one not in allowed)
            record = replace(record, rollout_end=replace(record.rollout_end, removed=removed))
        elif not ended:
            return None
        kept, kind = [one for one in holds if one not in ended], HistoryKind.RELEASED
    # Expired holds end with this order, so that the store no longer enforces them.
    lasting = (one for one in kept if not one.has_expired(now_ms))
    return SetHolds.of(with_holds(record, lasting), kind, order.by, order.reason)


def released_by(order: ReleaseHold, record: ClusterRecord) -> tuple[Hold, ...]:
    """Return the holds that an order ends."""
    owner = order.owner or order.by
    # The holds of others stay, because their owners rely on the version not rising (R97).
    return tuple(one for one in holds_of(record) if one.by == owner)  # mutant: R97 own


def allowed_by(order: ReleaseHold, record: ClusterRecord) -> tuple[Version, ...]:
    """Return the removed releases with which an order lets hosts start again."""
    ended, holds = released_by(order, record), holds_of(record)
    asks = order.allows_removed and not holds
    held = {one.release for one in ended if is_of_abort(one)}
    # Whoever ends an unrelated hold has not decided that a removed release is good.
    # mutant: R100 release
    return tuple(release for release in removed_releases(record) if asks or release in held)


def _is_replaced(earlier: Hold, new: Hold) -> bool:
    """True if the new hold renews the earlier one."""
    # A backup that the same user runs must not end the hold of their downgrade.
    if earlier.cause is not HoldCause.ORDER:  # mutant: R97 kind
        return False
    # Otherwise a short hold could replace another operator's longer one (R97).
    return (earlier.by, earlier.reason) == (new.by, new.reason)  # mutant: R97 replaces
