"""Tracks an operator's order that the acting version must not rise, called a hold (S12)."""

from __future__ import annotations

from dataclasses import dataclass

from peerupgrade.core.admission import violated_level_rule
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages.replies import Done, Reply
from peerupgrade.core.messages.requests import ReleaseHold, SetHold, SetHolds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import ClusterRecord
from tests.sim.checks.coverage import Coverage
from tests.sim.machines.kernel import Kernel
from tests.sim.redis_servers import SimStore


@dataclass(slots=True)
class HoldCheck:
    """Remembers the hold that the store has acknowledged, even if the store loses it.

    That lets the checker notice a raise which the hold forbids. `generation` is the id of the
    cluster to which the hold belongs.
    """

    coverage: Coverage
    hold: Hold | None = None
    generation: str = ""

    def observe(
        self, store: SimStore, request: SetHold | ReleaseHold | SetHolds, reply: Reply
    ) -> None:
        """Note an operator's request to keep the acting version from rising, or to let it rise."""
        record = store.state.record
        if isinstance(request, SetHolds) and record is not None and not isinstance(reply, Done):
            # It may have been written all the same, and have ended the hold that was acknowledged.
            self.hold = None if record.hold == request.hold else self.hold
        elif isinstance(request, SetHold | SetHolds):
            if isinstance(reply, Done):
                assert record is not None
                self.hold, self.generation = record.hold, record.generation
                lowest = min(
                    (member.installed for member in store.state.members.values()), default=None
                )
                if record.acting and lowest and lowest > record.acting:
                    self.coverage.note("S12")
        elif record is not None and record.hold is None:
            # The hold is gone even if the reply warns that the replicas have not confirmed that.
            self.hold = None

    def committed(self, before: ClusterRecord | None, record: ClusterRecord) -> None:
        """Forget the hold if the master has ended it, and remember one that a downgrade has set."""
        if before is not None and record.downgrades > before.downgrades:
            self.hold, self.generation = record.hold, record.generation
        elif before and before.hold and (record.hold is None or self.hold == before.hold):
            self.hold = record.hold  # another hold may be left

    def is_in_force(self, generation: str, now_ms: int) -> bool:
        """True if the cluster `generation` has a hold at the store's time `now_ms`."""
        if self.hold is None or self.generation != generation:
            return False
        # An `until_ms` of 0 means that the hold has no end.
        return not 0 < self.hold.until_ms <= now_ms

    def store_verified(self, world: Kernel) -> None:
        """Forget a hold if it is lost beyond recovery.

        That is so if the store has lost the hold, and no node could bring it back from its disk. A
        node cannot do that if it is unreachable, was refused or excluded, or has a release of
        peerupgrade that does not speak the cluster's protocol. Call this once the members have
        finished checking a store that may have lost writes.
        """
        verified = world.store.state.record
        assert verified is not None
        heard = [
            machine
            for machine in world.machines.values()
            if machine.node is not None
            and machine.node.membership.state not in (NodeState.REFUSED, NodeState.EXCLUDED)
            and not world.is_unreachable(machine)
            and not violated_level_rule(verified.level, *machine.levels)
        ]
        records = [verified, *(machine.disk.record for machine in heard)]
        if not any(record and record.hold == self.hold for record in records):
            self.hold = None
