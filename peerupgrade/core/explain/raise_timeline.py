"""How long each phase of a raise of the acting version took, as the master saw it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec import Struct

from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord

_POINTS_MAX = 200  # points of one curve; more could not be seen
_SLOWEST = 10


class RaiseTimeline(Struct, frozen=True, kw_only=True):
    """How long each phase took when the acting version rose once (a "raise").

    The master first announces a raise by lifting the admission floor. Times are in milliseconds
    since the master learned that the floor had risen.

    Attributes:
        version, before: The acting version after and before the raise.
        master: The node that led the raise.
        at_ms: The time on the store's clock when the floor rose.
        nodes: The number of members that have confirmed the raise.
        acknowledged_ms: When members acknowledged the floor, in ascending order. In a large
            cluster, it has only some of the times, evenly spaced.
        raised_ms: When the acting version rose.
        persisted_ms: When members had the new version on disk. This list and the next two are also
            sorted and thinned out.
        switched_ms: When their programs had switched, so that they operated at it.
        confirmed_ms: When they had confirmed that to the store.
        settled_ms: When the last one had confirmed.
        slowest: The last members to confirm, with their times, the last one first.
    """

    version: str
    before: str
    master: str
    at_ms: int
    nodes: int
    acknowledged_ms: tuple[float, ...]
    raised_ms: float
    confirmed_ms: tuple[float, ...]
    settled_ms: float
    slowest: tuple[tuple[str, float], ...]
    persisted_ms: tuple[float, ...] = ()
    switched_ms: tuple[float, ...] = ()


@dataclass(slots=True)
class RaiseWatch:
    """Measures the phases of each raise on the master, which alone hears of members' changes."""

    _floor: ClusterRecord | None = None  # the record that began the raise
    _began_s: float = 0.0
    _raised_s: float = 0.0
    _acknowledged_s: dict[str, float] = field(default_factory=dict)
    _persisted_s: dict[str, float] = field(default_factory=dict)
    _switched_s: dict[str, float] = field(default_factory=dict)
    _confirmed_s: dict[str, float] = field(default_factory=dict)

    def record_changed(self, now_s: float, record: ClusterRecord) -> RaiseTimeline | None:
        """Note the times of a raise, and return its timeline once all members have confirmed."""
        floor = self._floor
        if record.is_raising:
            if floor is None or record.floor_revision != floor.floor_revision:
                self._floor, self._began_s, self._raised_s = record, now_s, 0.0
                self._acknowledged_s, self._confirmed_s = {}, {}
                self._persisted_s, self._switched_s = {}, {}
            return None
        if floor is None or record.acting != floor.floor:  # the raise was withdrawn
            self._floor = None
            return None
        self._raised_s = self._raised_s or now_s
        if not record.is_settled:
            return None
        self._floor = None
        return self._timeline(now_s, floor) if self._confirmed_s else None

    def floor_acknowledged(self, now_s: float, name: str, revision: int) -> None:
        """Note when a member has acknowledged that the acting version is about to rise."""
        if self._floor is not None and revision >= self._floor.floor_revision:
            # If the raise was sent ahead, the master hears of it before the last acknowledgement.
            self._acknowledged_s.setdefault(name, self._raised_s or now_s)

    def member_changed(self, now_s: float, member: Member) -> None:
        """Note when a member has acknowledged the coming acting version, or has switched to it."""
        if self._floor is None:
            return
        self.floor_acknowledged(now_s, member.id, member.acknowledged_revision)
        if member.operating == self._floor.floor and member.id not in self._confirmed_s:
            persisted_ms, switched_ms = member.delays_ms
            self._persisted_s[member.id] = max(self._raised_s, now_s - persisted_ms / 1000)
            self._switched_s[member.id] = max(self._raised_s, now_s - switched_ms / 1000)
            self._confirmed_s[member.id] = now_s

    def _timeline(self, now_s: float, floor: ClusterRecord) -> RaiseTimeline:
        confirmed = self._since_floor(self._confirmed_s)
        last_first = sorted(confirmed.items(), key=lambda entry: -entry[1])
        return RaiseTimeline(
            version=str(floor.floor),
            before=str(floor.acting),
            master=floor.master,
            at_ms=floor.floor_at_ms,
            nodes=len(confirmed),
            acknowledged_ms=_curve(self._since_floor(self._acknowledged_s)),
            raised_ms=self._ms(self._raised_s),
            persisted_ms=_curve(self._since_floor(self._persisted_s)),
            switched_ms=_curve(self._since_floor(self._switched_s)),
            confirmed_ms=_curve(confirmed),
            settled_ms=self._ms(now_s),
            slowest=tuple(last_first[:_SLOWEST]),
        )

    def _since_floor(self, times_s: Mapping[str, float]) -> dict[str, float]:
        return {name: self._ms(at_s) for name, at_s in times_s.items()}

    def _ms(self, at_s: float) -> float:
        return round((at_s - self._began_s) * 1000, 2)


def _curve(times_ms: Mapping[str, float]) -> tuple[float, ...]:
    """Return the times in ascending order, thinned evenly if there are too many to draw."""
    ordered = sorted(times_ms.values())
    count, last = min(len(ordered), _POINTS_MAX), len(ordered) - 1
    return tuple(ordered[round(at * last / max(1, count - 1))] for at in range(count))
