"""Rolls out one release with a flaw, while at most one other thing goes wrong.

Theory of operation: under the many faults of a seed's main simulation, any outcome of a rollout may
be right. So each seed also runs this quiet world, in which the right outcome is known. Its operator
acts only where the guide says that one must.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from itertools import takewhile
from random import Random

from peerupgrade.core.messages.requests import ReturnSlot, SetHold, SlotOutcome, TakeSlot
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.releases.clients import Clients
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw, Programs
from tests.sim.releases.script import (
    CHECK,
    OPERATOR,
    Script,
    draw_agents,
)

_NOTICE_S = 1.5  # one probe or sample, and its report
# The flaws that existed when the kept seeds were found. A longer list would change their draws.
_FIRST_FLAWS = tuple(takewhile(lambda flaw: flaw is not Flaw.RESTARTS_AGENT, Flaw))


class Mishap(StrEnum):
    """What else happens during the rollout."""

    NONE = "nothing else happens"
    REBOOT = "a machine reboots"
    DEAD_HOST = "a machine dies as the rollback begins"
    STORE_DOWN = "the store is down for a while"
    LOST_WRITES = "the store loses its last writes in the raise"
    HOLD = "an operator holds the version"
    SLOT = "an operator has a slot"


@dataclass(frozen=True, slots=True)
class Scenario:
    """A cluster, a release, and the circumstances of its rollout.

    Attributes:
        hosts: The machines on which the flaw shows.
        goes_on: Whether the operator answers a pause with another rollout instead of a rollback.
    """

    config: WorldConfig
    strategy: Strategy
    flaw: Flaw
    hosts: tuple[str, ...]
    mishap: Mishap
    goes_on: bool

    def __str__(self) -> str:
        return (
            f"{self.config.nodes} agents roll out a release that {self.flaw}"
            f" (on {', '.join(self.hosts)}), with --budget {self.strategy.budget} and"
            f" --on-unhealthy {self.strategy.on_unhealthy}, and {self.mishap}"
        )


def draw_scenario(rng: Random, flaw: Flaw | None = None, mishap: Mishap | None = None) -> Scenario:
    """Choose a scenario at random, apart from what is given."""
    is_unconstrained = flaw is None and mishap is None
    flaw, nodes = flaw or rng.choice(_FIRST_FLAWS), rng.choice((2, 3, 3, 4, 5))
    checks = (CHECK,) if flaw is Flaw.FAILS_CHECKS else ()
    config = draw_agents(rng, nodes, runs=2, takes_over=1, checks=checks)
    strategy = Strategy(
        budget=rng.choice((1, 1, 2)),
        soak_ms=rng.choice((0, 2000)),
        bake_ms=rng.choice((0, 15_000)),
        on_unhealthy=rng.choice((OnUnhealthy.ALL, *OnUnhealthy)),
    )
    names = tuple(f"n{index}" for index in range(nodes))
    hosts = names if flaw is Flaw.BREAKS_OLD else rng.choice((names, (rng.choice(names),)))
    goes_on = flaw is not Flaw.BREAKS_OLD and rng.choice((False, True))
    mishap = mishap or rng.choice(list(Mishap))
    if flaw is Flaw.STARTS_SLOWLY and mishap is Mishap.REBOOT:
        mishap = Mishap.NONE  # outside its turn, a program that starts this slowly has failed
    if is_unconstrained and flaw is Flaw.NONE:
        flaw = rng.choice((Flaw.NONE, Flaw.RESTARTS_AGENT))
    return Scenario(config, strategy, flaw, hosts, mishap, goes_on)


class ScenarioRun(Script):
    """Plays one scenario in a world of its own."""

    def __init__(
        self, scenario: Scenario, rng: Random, coverage: Coverage, *, tracing: bool = False
    ) -> None:
        self._scenario = scenario
        self._clients = Clients(coverage, scenario.strategy.budget, _NOTICE_S)
        world = Hosts(scenario.config, rng, self._clients.observe, tracing=tracing)
        super().__init__(world)
        flaws = {NEW: scenario.flaw}
        world.programs = Programs(world, rng, flaws, scenario.hosts, rng.uniform(1.5, 12.0))

    def play(self) -> None:
        """Roll out the release; raise `ViolationError` if clients see what must not happen."""
        world, scenario = self.world, self._scenario
        world.narrate(f"in another cluster, {scenario}")
        self._form()
        self._start(NEW)
        self._inject_mishap(scenario.mishap, self._rng.choice(self._machines))
        self._expect(self._has_ended_or_paused, "the rollout neither ends nor pauses")
        if self._record.rollout is not None:
            self._answer_pause()
        elif self._record.rollout_end is not None and self._record.rollout_end.rollback:
            self._clients.coverage.note("S49")
            works = scenario.flaw.is_harmless and scenario.flaw is not Flaw.INSTALL_FAILS
            require("S49: a working release is rolled back" if works else None)
            self._expect(lambda: self._all_serve(OLD), "the previous release does not serve")
        elif scenario.flaw.is_harmless:
            self._expect(lambda: self._clients.has_wait_succeeded, "--wait does not end")

    def _answer_pause(self) -> None:
        """Check that the pause is justified, and then end the rollout as an operator would."""
        scenario, rollout = self._scenario, self._record.rollout
        assert rollout is not None
        # Once the acting version has risen, the rollout can no longer be rolled back.
        is_too_late = self._record.acting != self.world.versions[OLD]
        should_roll_back = scenario.strategy.on_unhealthy is OnUnhealthy.ALL and not is_too_late
        # An old node that has just rebooted may have failed for that reason, and an installation
        # that was interrupted twice is not repeated again.
        rebooted = scenario.mishap is Mishap.REBOOT
        is_unclear = rebooted and scenario.flaw in (Flaw.BREAKS_OLD, Flaw.PARTLY_INSTALLED)
        gets_through = scenario.flaw.is_harmless and scenario.flaw is not Flaw.INSTALL_FAILS
        if (should_roll_back or gets_through) and not is_unclear:
            require(f"S49: the rollout needs an operator: {rollout.pause and rollout.pause.reason}")
        release = OLD
        if scenario.goes_on or is_too_late:
            self._order(AbortRollout(OPERATOR))
            self._expect(lambda: self._record.rollout is None, "the abort does not end")
            release = NEW if scenario.flaw.is_harmless else FIXED
            self._start(release)
        else:
            self._order(AbortRollout(OPERATOR, rollback=True))
        self._expect(
            lambda: self._record.rollout is None and self._all_serve(release),
            f"{self.world.versions[release]} does not serve after the operator's command",
        )

    # --- mishaps ----------------------------------------------------------------------------------

    def _inject_mishap(self, mishap: Mishap, victim: Machine) -> None:
        world = self.world
        match mishap:
            case Mishap.NONE:
                pass
            case Mishap.REBOOT:
                self._wait(self._rng.uniform(0.0, 25.0))
                self._crash(victim)
            case Mishap.DEAD_HOST:
                self._lose_host(victim)
            case Mishap.STORE_DOWN:
                self._wait(self._rng.uniform(0.0, 25.0))
                self._restart_store()
            case Mishap.LOST_WRITES:
                self._lose_writes()
            case Mishap.HOLD:
                world.execute(SetHold(OPERATOR, "until Monday"), OPERATOR)
            case Mishap.SLOT:
                self._keep_slot(victim)

    def _lose_host(self, victim: Machine) -> None:
        """Kill a host as the rollback begins. The others must recover without it (R64)."""
        self._run_until(lambda: self._rolls_back() or self._has_ended_or_paused())
        if self._rolls_back():
            self.world.kill(victim)
            others = [machine for machine in self._machines if machine is not victim]
            self._expect(
                lambda: all(map(self.world.programs.serves, others)),
                f"the repair of the others waits for the dead {victim.name}",
            )
            self.world.revive(victim)

    def _lose_writes(self) -> None:
        """Let the store lose all writes since the last turn, while that turn's node is paused."""
        world = self.world

        def last_away() -> list[str]:
            members = world.store.state.members.values()
            old = [member for member in members if member.installed == world.versions[OLD]]
            is_last_turn = [member.membership for member in old] == [MembershipState.AWAY]
            return [old[0].id] if is_last_turn else []

        self._run_until(lambda: bool(last_away()) or self._has_ended_or_paused())
        world.store.replicate()
        for name in last_away():
            self._run_until(self._has_ended_or_paused)
            world.pause(world.machines[name], self._rng.uniform(0.0, 12.0))
            self._wait(self._rng.uniform(0.0, 0.2))
            world.store.lose()
            world.network.resubscribe(*self._machines)
            self._run_until(lambda: world.store.verified_record is not None)

    def _keep_slot(self, victim: Machine) -> None:
        """Hold a slot for a while, which must not stall a rollout that has budget left."""
        world = self.world
        world.execute(TakeSlot(victim.name, OPERATOR, 1), OPERATOR)
        if self._scenario.strategy.budget > 1:
            self._expect(lambda: bool(world.programs.drained), "a slot stalls the rollout")
        self._wait(self._rng.uniform(0.0, 20.0))
        world.execute(ReturnSlot(victim.name, OPERATOR, SlotOutcome.UNUSED), OPERATOR)

    def _start(self, release: int) -> None:
        self._order(
            StartRollout(self.world.versions[release], OPERATOR, "", self._scenario.strategy)
        )
