"""Steps of the store's clock, as when a host boots an hour wrong and NTP corrects it (R95, R96).

Theory of operation: a wait is stored as a time on the store's clock, so a step would change its
length. The two directions need different remedies.

    back     Stored times now lie in the future, which anybody can see. They are pulled back to
             the present, so each wait has at most its own length left. The store does that for
             what it has stamped itself, and the master for the cluster record.
    forward  This looks like time that has passed, so it takes a second clock to notice. Each node
             compares the times in the store's replies with its own clock. The master then moves
             the beginning of each wait by the size of the step.

Neither remedy makes a wait shorter than it was meant to be. A clock of our own in the store, which
never steps, would be simpler. But nodes of 0.6.0 would go on stamping leases with the server's.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec import Struct

STEP_MS = 10_000  # a smaller difference between two clocks is not treated as a step
_DRIFT = 0.02


class QuarantineWait(Struct, frozen=True):
    """When a quarantine ends.

    Its `id` was that time at first. But ids must keep rising, so a step back moves only `until_ms`.
    """

    id: int
    until_ms: int
    length_ms: int


def quarantine_end_ms(id_: int, wait: QuarantineWait | None) -> int:
    """Return when a quarantine ends. `wait` counts only if it was stored for this very one."""
    return wait.until_ms if wait is not None and wait.id == id_ else id_


class ForwardStep(Struct, frozen=True):
    """A step of at most `size_ms`, some time after the store's clock has shown `after_ms`.

    Right after the step, that clock has shown at least `least_ms` more.
    """

    after_ms: int
    size_ms: int
    least_ms: int = STEP_MS


@dataclass(slots=True)
class ClockWatch:
    """One node's comparison of the store's clock with its own.

    The store reads its clock between a request and the reply. Both ends of that span are used, so
    that a slow reply or a frozen process is never mistaken for a step.
    """

    step: ForwardStep | None = None  # a master may have dealt with it already
    _asked_s: float = 0.0
    _replied_s: float = 0.0
    _read_ms: int = 0

    def note(self, asked_s: float, replied_s: float, read_ms: int) -> bool:
        """Take a reading of the store's clock, and return whether that has just stepped forward.

        The other two times are on the node's clock.
        """
        if asked_s < self._asked_s:
            return False  # a later request has overtaken it
        passed_ms = read_ms - self._read_ms
        least_ms = passed_ms - (replied_s - self._asked_s) * 1000 * (1 + _DRIFT)
        most_ms = round(passed_ms - (asked_s - self._replied_s) * 1000 * (1 - _DRIFT))
        size_ms = most_ms + (self.step.size_ms if self.step is not None else 0)
        # The clock has stepped if more time has passed on it than can have passed on this node
        # (R96).
        has_stepped = self._read_ms > 0 and least_ms > STEP_MS  # mutant: R96 notice
        if has_stepped:
            self.step = ForwardStep(self._read_ms, size_ms, int(least_ms))
        elif self.step is not None and passed_ms < -STEP_MS:
            self.step = ForwardStep(read_ms - size_ms, size_ms) if size_ms > STEP_MS else None
        self._asked_s, self._replied_s, self._read_ms = asked_s, replied_s, read_ms
        return has_stepped
