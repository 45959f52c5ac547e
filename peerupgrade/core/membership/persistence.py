"""The state that a node keeps on disk, including the token of each start.

Theory of operation: a node acts on a new state only once it is on disk (R11). Only one save is
under way at a time; a record that arrives in the meantime is kept in `next_record`.

Each start draws a new random token for its admission. The tokens of earlier admissions are kept,
because they prove that the node owns its name.
"""

from __future__ import annotations

from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade.core.messages.effects import Effect, Persist, PersistedState, Timer
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.chance import Rng
from peerupgrade.core.model.record import ClusterRecord, is_newer
from peerupgrade.core.model.versions import Version

_RETRY_S = (1.0, 10.0)
EARLIER_TOKENS = 8


@dataclass(slots=True)
class Persistence:
    """Tracks a node's state on disk, and the newer state that is being written."""

    saved: PersistedState
    rng: Rng
    timers: Timers
    wanted: PersistedState | None = None
    failures: int = 0  # consecutive ones
    next_record: ClusterRecord | None = None

    @property
    def newest(self) -> PersistedState:
        """The node's state that is being saved, or else the one on disk."""
        return self.wanted or self.saved

    @property
    def blocks_requests(self) -> bool:
        """True while the node must not send requests, because its state is not yet on disk.

        A member whose disk is full may still send reports. A new start may not, because it is
        admitted only with a token that is on disk.
        """
        if self.wanted is None:
            return False
        wanted, saved = self.wanted, self.saved
        same = (wanted.token, wanted.incarnation) == (saved.token, saved.incarnation)
        return not self.failures or not same

    def save(self, state: PersistedState) -> list[Effect]:
        """Write a state to disk."""
        self.wanted = state
        return [Persist(state)]

    def save_later(self, record: ClusterRecord) -> None:
        """Keep a cluster record that arrived during a save for the next one, if it is newest."""
        if is_newer(record, self.next_record):
            self.next_record = record

    def take_next_record(self) -> ClusterRecord | None:
        """Return and forget the cluster record that arrived while the last save was running."""
        record, self.next_record = self.next_record, None
        return record

    def finish(self) -> None:
        """Note that the pending write has reached the disk."""
        assert self.wanted is not None
        self.saved, self.wanted, self.failures = self.wanted, None, 0

    def retry_later(self, now: float) -> Effect:
        """Schedule another attempt after a failed save."""
        self.failures += 1
        low, high = _RETRY_S
        wait_s = min(high, low * 2 ** min(self.failures - 1, 10)) * self.rng.uniform(0.5, 1.0)
        return self.timers.set(Timer.RETRY_SWITCH, now + wait_s)

    def begin_new_start(self, confirmed: Version | None = None) -> list[Effect]:
        """Draw and save a new random token, so that the store admits the node as a new start.

        `confirmed` is the release with which the program may run before that admission, if any.
        """
        token = f"{self.rng.getrandbits(128):032x}"
        state = self.newest
        earlier = _with_earlier(state, state.admitted_token)
        return self.save(replace(state, token=token, earlier_tokens=earlier, confirmed=confirmed))

    def forget_record(self) -> list[Effect]:
        """Drop the saved cluster record, and start over as a node that has never joined."""
        self.wanted, self.next_record = replace(self.newest, record=None), None
        return self.begin_new_start()

    def adopt_token(self, token: str) -> list[Effect]:
        """Save an earlier token of this node, after the store has admitted it belatedly.

        The store has registered that earlier start, so its token now proves that the node owns its
        name.
        """
        state = self.newest
        return self.save(
            replace(state, admitted_token=token, earlier_tokens=_with_earlier(state, token))
        )


def _with_earlier(state: PersistedState, token: str) -> tuple[str, ...]:
    """Return the tokens of earlier admissions to keep, with `token` as the newest.

    Several are kept, because a failover can restore a store that knows only an older one.
    """
    older = [earlier for earlier in state.earlier_tokens if earlier != token]
    return tuple(filter(None, (token, *older)))[:EARLIER_TOKENS]
