"""Keeps the master's knowledge of who is alive as fresh as its decisions need it.

Check-ins are not broadcast, so the master has to read them. At rest it does so rarely, only for its
metrics and notifications. Before it takes a member down, it calls the roll.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from peerupgrade.core.liveness.roll_call import RollCall, has_check_ins, least_pause_s
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.rollout.members import names_in_maintenance

_WATCHFUL_S, _AT_REST_S = 1.0, 15.0  # between two reads


@dataclass(slots=True)
class Attendance:
    """The master's latest roll call, and when it must read the check-ins again."""

    read_due_s: float = inf  # infinite if a read would show nothing new
    _call: RollCall | None = None
    _ended_s: float | None = -inf  # None while answers are awaited

    @property
    def called_ms(self) -> int:
        """The time of the latest roll call on the store's clock, or 0."""
        return self._call.at_ms if self._call is not None else 0

    @property
    def is_calling(self) -> bool:
        """True while members still have time to answer, so that being suspected means little."""
        return self._ended_s is None

    def called(self, now: float, snapshot: Snapshot) -> None:
        """Begin to wait for answers. `snapshot` is the store's reply to the roll call."""
        self._call, self._ended_s = RollCall(snapshot.now_ms, now), None

    def needs_call(self, now: float, snapshot: Snapshot) -> bool:
        """True if the latest roll call is too old to rely on."""
        if self._ended_s is None or not has_check_ins(snapshot):
            return False
        return now > self._ended_s + least_pause_s(snapshot)

    def plan_read(self, now: float, snapshot: Snapshot, liveness: Liveness, read_s: float) -> None:
        """End the roll call if it is over, and plan the read after the one at `read_s`."""
        self.read_due_s = self._next_read_s(now, snapshot, liveness, read_s)

    def _next_read_s(
        self, now: float, snapshot: Snapshot, liveness: Liveness, read_s: float
    ) -> float:
        if self._call is not None and self.is_calling:
            answers_s = self._call.next_read_s(snapshot, liveness, read_s)
            if answers_s is not None:
                return answers_s
            self._ended_s = now
        # The return of an operator's slot is not broadcast either.
        awaits_slot = has_rollout(snapshot) and names_in_maintenance(snapshot)
        if not (has_check_ins(snapshot) or awaits_slot):
            return inf
        is_watchful = has_rollout(snapshot) or liveness.names(Verdict.SUSPECTED)
        return read_s + max(_WATCHFUL_S if is_watchful else _AT_REST_S, least_pause_s(snapshot))
