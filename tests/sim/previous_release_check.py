"""Checks that the previous release can return while nothing has used the new version (S46).

Theory of operation: a simulation keeps a copy of its store after each step of a raise. Afterwards,
one of the copies becomes the store of a new world, as if all nodes had been killed at that moment.
One node of the previous release starts there. If it is refused, an operator runs the one command
that its error names. Then the node must serve.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from random import Random

from peerupgrade.adapters.memory_store import StoreState
from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.record import has_formed
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.downgrade import RequestDowngrade
from tests.sim.checks.checker import Checker
from tests.sim.checks.judging import ViolationError
from tests.sim.machines.kernel import Kernel, WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import Observed, StoreServed
from tests.sim.redis_servers import SimStore
from tests.sim.world import World

# How many of the copies are tried in each simulation.
_TRIED = 3
_TIMEOUT_S = 30.0


@dataclass(slots=True)
class PreviousReleaseCheck:
    """Keeps copies of the store during raises, and tries the previous release on them.

    It passes every event on to `checker`. `moments` has the copies, each with its time.
    """

    checker: Checker
    moments: list[tuple[float, SimStore]] = field(default_factory=list)

    def observe(self, world: Kernel, event: Observed) -> None:
        """Pass an event on to the checker, and keep a copy of the store if a raise is under way."""
        self.checker.observe(world, event)
        if isinstance(event, StoreServed) and event.store is world.store:
            is_commit = isinstance(event.request, Commit) and isinstance(event.reply, Done)
            if is_commit and _is_unused(world.store.state):
                self.moments.append((world.agenda.now_s, world.store.clone()))

    def check(self, config: WorldConfig, rng: Random, tried: int = _TRIED) -> None:
        """Go back to the previous release from some moments, or raise `ViolationError`."""
        for at_s, store in rng.sample(self.moments, min(tried, len(self.moments))):
            self.checker.coverage.note("S46")
            world = World(replace(config, gossip_s=0.0, writes=False), rng, lambda *_: None)
            world.store, world.agenda.now_s = store, at_s
            store.replica_up, store.refuses_writes_from_s = True, float("inf")
            problem = _start_previous_release(world)
            if problem:
                raise ViolationError(f"S46: if all nodes die at {at_s:.2f} s, {problem}")


def _is_unused(state: StoreState) -> bool:
    """True if a raise has begun, and the store shows that nothing depends on its version."""
    record = state.record
    if not has_formed(record) or record.floor == record.data:
        return False
    # A rollout, a downgrade and a repartition are each undone by other commands.
    if record.rollout or record.downgrade or record.downgraded_from or record.repartition:
        return False
    # Only the main store is copied, so the new world would lack the partitions.
    if not record.data_layout.is_own_store:
        return False
    # Only the floor has risen. The new version is unused unless it has been on probation.
    if record.acting == record.data:
        return record.probation is None and record.withdrawn_revision < record.floor_revision
    # After a loss of writes, a migration may have run without a trace. And only an operator can
    # know that a member without a lease is dead, and has not used the new version.
    if record.may_have_lost_hooks or not all(member.lease_ms for member in state.members.values()):
        return False
    used = [parse_version(name) for held in state.collections.values() for name in held.counts]
    used += [hook.version for hook in state.steps.values() if hook.phase == HookPhase.MIGRATION]
    return all(version <= record.data for version in used)


def _start_previous_release(world: World) -> str:
    """Start the previous release and follow its refusal; return "" if it serves, or why not."""
    record = world.store.state.record
    assert has_formed(record)
    previous = record.data
    machine = _start(world, "previous", previous)
    if machine.membership.rule == Rule.INSTALLED_BELOW_ACTING:
        world.kill(machine)
        world.run_for(_TIMEOUT_S)  # the leases end before an operator reads the error
        if not world.command(RequestDowngrade(previous, "operator")):
            return f"the downgrade to {previous} is refused"
        # The command brings its own master, and stays until the downgrade is confirmed.
        temporary_master = _start(world, "command", record.acting, observes=True)
        state = world.store.state
        world.run_for(
            _TIMEOUT_S,
            lambda: not (state.record and (state.record.downgrade or state.record.downgraded_from)),
        )
        world.feed(temporary_master, Stop(leave=True))
        machine = _start(world, "again", previous)
    membership = machine.membership
    return "" if membership.operating == previous else f"{previous} stays out: {membership.reason}"


def _start(world: World, name: str, version: Version, *, observes: bool = False) -> Machine:
    """Start a node on a new machine, and wait until it operates or is refused."""
    machine, record = world.add(name, world.versions.index(version)), world.store.state.record
    assert record is not None
    machine.observes, machine.level = observes, record.level
    machine.is_embedded = not observes  # the node of a command converts no documents
    world.start(machine)
    membership = machine.membership
    world.run_for(_TIMEOUT_S, lambda: bool(membership.operating or membership.refusal))
    return machine
