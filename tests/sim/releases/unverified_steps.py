"""Upgrades and rolls back hosts whose steps succeed whatever code they leave (S82, S83).

Theory of operation: the hosts are those of `staging`, and some of them have a version probe. A
release is rolled out and taken back, with one mishap on the way. Whenever the cluster has come to
rest, its claims are compared with the code that really serves.
"""

from __future__ import annotations

from enum import StrEnum
from random import Random

from peerupgrade.core.model import advised
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, SkipNode, StartRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.sim.releases.hosts import Source
from tests.sim.releases.programs import NEW, OLD, Flaw
from tests.sim.releases.script import CHECK, OPERATOR, Script, draw_agents
from tests.sim.releases.staging import StagedPrograms, StagingHosts

_FLAWS = (Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY, Flaw.HANGS_LATER, Flaw.FAILS_VERIFY)
_REST_S = 8.0  # enough for the probes to notice a change
_ADVICE_MAX = 12


class Trigger(StrEnum):
    """What takes the release back."""

    ORDER = "an operator rolls the rollout back"
    DOWNGRADE = "an operator goes back after the upgrade"
    ALL = "the rollout rolls all nodes back"
    NODE = "the rollout rolls one node back"


class Hearsay(Script):
    """One generated story of hosts with one staging folder."""

    world: StagingHosts

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        self._coverage, self._trigger = coverage, rng.choice([*Trigger, Trigger.ORDER])
        names = [f"n{index}" for index in range(rng.choice((1, 2, 2, 3)))]
        is_automatic = self._trigger in (Trigger.ALL, Trigger.NODE)
        self._flaw = rng.choice((*_FLAWS, Flaw.FAILS_CHECKS)) if is_automatic else Flaw.NONE
        ignores_reloads = not is_automatic and rng.random() < 0.25
        config = draw_agents(
            rng,
            len(names),
            runs=0 if ignores_reloads else 2,
            takes_over=1,
            prepares=frozenset(names),
            checks=(CHECK,) if self._flaw is Flaw.FAILS_CHECKS else (),
        )
        world = StagingHosts(config, rng, lambda *_: None, tracing=tracing)
        share = rng.choice((0.0, 0.0, 0.5, 1.0))
        world.probed = frozenset(name for name in names if rng.random() < share)
        world.programs = StagedPrograms(world, rng, {NEW: self._flaw}, names, rng.uniform(1.5, 8.0))
        world.programs.ignores_reloads = ignores_reloads
        super().__init__(world)

    def play(self) -> None:
        """Run the story; raise `ViolationError` if the cluster claims what is not so."""
        world = self.world
        reloads = "; reloads load nothing" if world.programs.ignores_reloads else ""
        world.narrate(
            f"in another cluster, with one staging folder, {self._trigger}; the release"
            f" {self._flaw}; version probes: {sorted(world.probed)}{reloads}"
        )
        self._form()
        self._coverage.note("S82")
        self._roll_out()
        if not self._take_back():
            return
        self._coverage.note("S83")
        self._inject_mishap()
        self._follow_advice()
        self._wait(_REST_S)
        world.check_evidence()

    def _roll_out(self) -> None:
        """Start the rollout, and return when it is time to take it back."""
        world, trigger = self.world, self._trigger
        policy = {Trigger.ALL: OnUnhealthy.ALL, Trigger.NODE: OnUnhealthy.NODE}
        strategy = Strategy(
            bake_ms=0 if trigger is Trigger.DOWNGRADE else 600_000,
            on_unhealthy=policy.get(trigger, OnUnhealthy.PAUSE),
        )
        self._order(StartRollout(world.versions[NEW], OPERATOR, "", strategy))
        self._run_until(lambda: bool(world.programs.drained))
        world.source = self._rng.choice((Source.UP, Source.UP, Source.SLOW, Source.GONE))
        if trigger is Trigger.ORDER:
            self._wait(self._rng.uniform(0.0, 15.0))
        elif trigger is Trigger.DOWNGRADE:
            self._run_until(self._has_ended_or_paused)
            self._wait(_REST_S)
            world.check_evidence()

    def _take_back(self) -> bool:
        """Begin the rollback, and return False if the cluster sees no reason for it."""
        if self._trigger is Trigger.ORDER:
            self._order(AbortRollout(OPERATOR, rollback=True))
        elif self._trigger is Trigger.DOWNGRADE:
            self._order(StartDowngrade(self.world.versions[OLD], OPERATOR))
        elif not self._run_until(lambda: self._rolls_back() or self._has_ended_or_paused(), 60.0):
            return False
        elif self._record.rollout is not None and not self._rolls_back():
            self._order(AbortRollout(OPERATOR, rollback=True))
        return True

    def _inject_mishap(self) -> None:
        world, victim = self.world, self._rng.choice(self._machines)
        self._wait(self._rng.uniform(0.0, 3.0))
        match self._rng.choice(("reboot", "death", "store", "skip", "abort", "", "")):
            case "reboot":
                self._crash(victim)
            case "death":
                world.kill(victim)
                self._wait(40.0)
                world.revive(victim)
            case "store":
                self._restart_store()
            case "skip":
                world.command(SkipNode(victim.name, OPERATOR, now=self._rng.random() < 0.5))
            case "abort":
                world.command(AbortRollout(OPERATOR))
            case _:
                pass

    def _follow_advice(self) -> None:
        """Answer each pause until the rollback has ended. A lost source may stay lost at first."""
        world, operator = self.world, Operator(self.world, is_patient=True)
        for _ in range(_ADVICE_MAX):
            self._run_until(self._has_ended_or_paused)
            if self._record.rollout is None:
                return
            self._wait(_REST_S)
            world.check_evidence()
            for advice in operator.advice(operator.why()):
                way = operator.first_remedy(advice)
                unprepared = [
                    one for one in advice.ways if one.command == advised.Retry(unprepared=True)
                ]
                # This operator may take the offer without checking its condition.
                if unprepared and self._rng.random() < 0.5:
                    way = unprepared[0]
                    world.excused.update(way.nodes)
                if way is not None:
                    operator.follow(advice.source, way)
                    break
            self._wait(1.0)
        self._expect(lambda: self._record.rollout is None, "the rollback does not end", "S83")
