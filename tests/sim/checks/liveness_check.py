"""Compares the master's view of who is alive with the machines that really run (S43, S44)."""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.messages.replies import Admitted, Attached, Done
from peerupgrade.core.messages.requests import Admit, Attach, Commit, ReadSnapshot, Report, TakeSlot
from peerupgrade.core.model.member import MembershipState
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.invariants import is_repair
from tests.sim.machines import observed
from tests.sim.machines.kernel import Kernel

_DECIDING_S = 3.5  # the longest time from a roll call to the request that follows from it
# Members check in every five seconds, so a member that is on time is never silent for this long.
_SILENCE_S = 6.0


@dataclass(slots=True)
class LivenessCheck:
    """Checks that rollouts count dead members, and blame no member that reaches the store.

    Attributes:
        heard_s: When the store last accepted a request of each member, on the simulator's clock.
        silence_ended_s: When each member was last heard after it had missed a check-in.
    """

    coverage: Coverage
    heard_s: dict[str, float] = field(default_factory=dict)
    silence_ended_s: dict[str, float] = field(default_factory=dict)

    def observe(self, world: Kernel, served: observed.StoreServed) -> None:
        """Check a request that the cluster's current store has carried out."""
        record = world.store.verified_record
        if served.store is not world.store:
            return
        match served.request, served.reply:
            case Admit(id=name) | Report(id=name), Admitted() | Done():
                self._heard(world, name)
            case Attach(member), Attached():
                self._heard(world, member.id)
            case ReadSnapshot(calls_roll=True), _:
                if self._dead_members(world, world.agenda.now_s):
                    self.coverage.note("S43")
                if world.config.gossip_blocked:
                    self.coverage.note("S44")
            case TakeSlot(id=name, token=token), Done() if token and record and record.rollout:
                dead = self._dead_members(world, _decided_s(world, record.master))
                budget = record.rollout.strategy.budget_for(len(world.store.state.members))
                # If the store has lost a slot, the master takes it again for a node that is already
                # down. That takes no further node down.
                is_down = record.rollout.turn_of(name) is not None
                members = world.store.state.members
                repairs = name in members and is_repair(
                    record.rollout, members[name], members.values()
                )
                if name in members and record.rollout.takes_all_back:
                    # The master may have chosen a broken program for a repair, which has then
                    # recovered while the request was in flight.
                    decided_ms = world.store.now_ms(_decided_s(world, record.master))
                    repairs |= members[name].health_since_ms > max(
                        decided_ms, members[name].joined_at_ms
                    )
                if len(dead) >= budget and not (is_down or repairs):
                    require(f"S43: {name} gets a slot, although {dead[0]} is dead")
            # The master's note begins with the name of the member that it blames.
            case Commit(inputs=why), Done() if record and "became unreachable" in why:
                self._check_blame(world, why.split()[0], _decided_s(world, record.master))
            case _:
                pass

    def has_been_silent(self, world: Kernel, name: str, since_s: float) -> bool:
        """True if a member has been overdue at the store at any time since `since_s`."""
        is_silent = world.agenda.now_s - self.heard_s.get(name, 0.0) > _SILENCE_S
        return is_silent or self.silence_ended_s.get(name, 0.0) >= since_s

    def silent_members(self, world: Kernel, master: str) -> set[str]:
        """Return the members that the master may have taken for down in its latest decision.

        With gossip, a member without check-ins may be taken
        for down at any time, and without gossip never.
        """
        return {
            name
            for name, member in world.store.state.members.items()
            if (
                self.has_been_silent(world, name, _decided_s(world, master))
                if member.check_in_ms
                else world.config.gossip_s
            )
        }

    def _heard(self, world: Kernel, name: str) -> None:
        now_s = world.agenda.now_s
        if now_s - self.heard_s.get(name, now_s) > _SILENCE_S:
            self.silence_ended_s[name] = now_s
        self.heard_s[name] = now_s

    def _dead_members(self, world: Kernel, before_s: float) -> list[str]:
        """List the members that the store lists as serving, but that died before `before_s`.

        A member that does not check in is left out, because a roll call cannot show its death. So
        is a member that was cut off from the store before it died, in a cluster with gossip. The
        master knows that member as cut off, does not expect its answer (R56), and learns of its
        death only by gossip.
        """
        return [
            name
            for name, member in world.store.state.members.items()
            if member.check_in_ms
            and member.membership is MembershipState.SERVING
            and (machine := world.machines.get(name)) is not None
            and machine.node is None
            and (heard_s := self.heard_s.get(name, 0.0)) < before_s
            and machine.died_s < before_s
            and not (world.config.gossip_s and machine.died_s > heard_s + _SILENCE_S)
        ]

    def _check_blame(self, world: Kernel, name: str, decided_s: float) -> None:
        """Check that a member which is blamed as unreachable has missed a check-in (S44)."""
        member = world.store.state.members[name]
        if member.check_in_ms and not self.has_been_silent(world, name, decided_s):
            require(f"S44: {name} is blamed as unreachable, although it reaches the store")


def _decided_s(world: Kernel, master: str) -> float:
    """Return the earliest time at which the master may have decided on a request that arrives now.

    If the master was paused until recently, the decision can be of any age, and the result is 0.
    """
    earliest_s, machine = world.agenda.now_s - _DECIDING_S, world.machines.get(master)
    return 0.0 if machine is None or machine.paused_until_s > earliest_s else earliest_s
