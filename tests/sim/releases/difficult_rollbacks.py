"""Checks that hosts with awkward habits end with a service (S68).

Theory of operation: each story draws some `Habit`s, and one of the plots below. A habit is a
behaviour of a host that the guide allows, but that makes a rollback harder. The story is judged
only by what clients get: if an available release works on a living host, some host must serve in
the end. Under `--on-unhealthy all`, nobody helps. Otherwise an operator follows the first advice.

A release is available to a host that has had it installed: it is still on the disk or at the
source, unless the cluster itself has destroyed the only copy. A cluster without its store decides
nothing, so the store's host dies only in a rollout whose release works, or fails within its turn.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import StrEnum
from functools import partial
from random import Random
from typing import Any

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.releases.host_quirks import BUILD_S, LATE, AwkwardHosts, AwkwardPrograms, Habit
from tests.sim.releases.programs import FIXED, NEW, OLD, Flaw
from tests.sim.releases.script import OPERATOR, Script, draw_agents, draw_probed

_VERSIONS = ("1.0", "2.0", "2.1")
# The habits of upgrade steps, which can be combined freely.
_STEP_HABITS = (Habit.CLEARS_FOLDER, Habit.BUILDS, Habit.LINKS)
# The flaws that show during a node's own turn, and those that show later or on other nodes.
_IN_TURN_FLAWS = (Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY, Flaw.FAILS_VERIFY)
_LATER_FLAWS = (Flaw.HANGS_LATER, Flaw.BREAKS_OLD, Flaw.BREAKS_SHARED)
_POLL_S = 4.0
# A service must last for this long, because a host that serves only until its turn proves nothing.
_STEADY_S = 40.0
# This is less than `BUILD_S`, because a host that has the release must not wait for a build.
_SOON_S = 170.0
_HOUR_MS = 3_600_000


class Plot(StrEnum):
    """What happens to the cluster."""

    BAD_RELEASE = "a bad release is rolled out"
    MIGRATION = "a release is rolled out that leaves no way back"
    SECOND_THOUGHTS = "a good release is rolled back"
    STORE_DIES = "the store is lost in the middle of a turn"
    SLOW_INSTALL = "an installation takes its time"
    HOTFIX = "a hotfix comes after an hour"
    NEW_BY_HAND = "the new release is installed by hand"
    OLD_BY_HAND = "the old release is installed by hand after a complete upgrade"
    LATE_HOST = "a host boots from an old image"


_HABIT_OF = {
    Plot.MIGRATION: Habit.MIGRATES,
    Plot.STORE_DIES: Habit.HOSTS_STORE,
    Plot.SLOW_INSTALL: Habit.STALLS,
    Plot.NEW_BY_HAND: Habit.NEEDS_BEFORE,
}
_GOES_WRONG = (Plot.BAD_RELEASE, Plot.MIGRATION)
_OFTEN = (*_GOES_WRONG, Plot.BAD_RELEASE, Plot.STORE_DIES)


class Awkward(Script):
    """One generated story of hosts with habits."""

    world: AwkwardHosts

    def __init__(
        self, rng: Random, coverage: Coverage, *, tracing: bool = False, plot: Plot | None = None
    ) -> None:
        self._plot, self._coverage = plot or rng.choice((*Plot, *_OFTEN)), coverage
        habits = {habit for habit in _STEP_HABITS if rng.random() < 0.4}
        # Draw at most one of these. With both, the old release would be neither on the disk nor at
        # the source, and no order of steps could bring it back.
        habits.update(rng.choice(((), (Habit.NEWEST_ONLY,), (Habit.EMPTIED_CACHE,))))
        habits.update(filter(None, [_HABIT_OF.get(self._plot)]))
        nodes = rng.choice((2, 2, 3, 4))
        config = draw_agents(
            rng,
            nodes,
            # With `NEEDS_BEFORE`, the agents never run the program themselves.
            runs=2 * (Habit.NEEDS_BEFORE not in habits),
            takes_over=1,
            prepares=frozenset([LATE, *(f"n{index}" for index in range(nodes))]),
            versions=_VERSIONS,
            # With `NEEDS_BEFORE`, the new release has a `before` hook.
            before=_VERSIONS[NEW : NEW + (Habit.NEEDS_BEFORE in habits)],
            migrations=(),
        )
        world = AwkwardHosts(config, rng, lambda *_: None, tracing=tracing)
        # Without a version probe, a working host prepares its only copy away (R76). It must keep
        # serving then, but nothing can help if its release fails afterwards.
        loses_copy = {Habit.CLEARS_FOLDER, Habit.NEWEST_ONLY} <= habits
        needs_probe = loses_copy and self._plot is not Plot.SECOND_THOUGHTS
        world.probed = config.prepares if needs_probe else draw_probed(rng, config.prepares)
        world.habits, world.exits = frozenset(habits), rng.random() < 0.5
        world.exits &= config.supervision is not None and self._plot in _GOES_WRONG
        world.programs = AwkwardPrograms(world, rng, {}, config.prepares, rng.uniform(1.5, 12.0))
        super().__init__(world)
        self._policy = rng.choice((OnUnhealthy.ALL, OnUnhealthy.ALL, *OnUnhealthy))
        self._operator = Operator(world, is_patient=True)

    def play(self) -> None:
        """Run the story; raise `ViolationError` if it ends without a service."""
        world = self.world
        habits = "; ".join(sorted(world.habits))
        world.narrate(f"in another cluster, {self._plot}: {habits}; on_unhealthy={self._policy}")
        self._form()
        self._coverage.note("S68")
        plots: dict[Plot, Callable[[], None]] = {
            Plot.BAD_RELEASE: partial(
                self._roll_out_bad_release, self._rng.choice(_IN_TURN_FLAWS + _LATER_FLAWS)
            ),
            Plot.MIGRATION: partial(self._roll_out_bad_release, Flaw.NONE),
            Plot.SECOND_THOUGHTS: self._roll_back_good_release,
            Plot.STORE_DIES: self._lose_store,
            Plot.SLOW_INSTALL: self._install_slowly,
            Plot.HOTFIX: self._fix_late,
            Plot.NEW_BY_HAND: self._deploy_new,
            Plot.OLD_BY_HAND: self._deploy_old,
            Plot.LATE_HOST: self._join_late,
        }
        plots[self._plot]()

    # --- the plots --------------------------------------------------------------------------------

    def _roll_out_bad_release(self, flaw: Flaw) -> None:
        """Roll out a release that must be taken back, perhaps with a further fault meanwhile."""
        world = self.world
        self._roll_out(NEW, flaw, bake_ms=600_000, on_unhealthy=self._policy)
        self._run_until(lambda: self._rolls_back() or self._has_ended_or_paused(), _SOON_S)
        self._wait(self._rng.uniform(0.0, 3.0))
        match self._rng.choice(("death", "reboot", "store", "", "", "")):
            case "death":
                world.kill(self._rng.choice(self._machines))
            case "reboot":
                self._crash(self._rng.choice(self._machines))
            case "store":
                self._restart_store()
            case _:
                pass
        self._check_service(is_attended=self._policy is not OnUnhealthy.ALL)

    def _roll_back_good_release(self) -> None:
        """Roll a working release back, which must end with the old release on every host."""
        self._roll_out(NEW, Flaw.NONE, bake_ms=600_000)
        self._wait(self._rng.uniform(0.0, 15.0))
        self._order(AbortRollout(OPERATOR, rollback=True))
        if Habit.NEWEST_ONLY in self.world.habits and not self.world.probed:
            # A working host must prepare first, and cannot (R76).
            self._run_until(self._has_ended_or_paused)
            problem = "a host whose prepare step has failed does not keep serving"
            serves = self.world.programs.serves
            self._expect(lambda: all(map(serves, self._machines)), problem, "S68")
            return
        problem = "the rollback of a working release does not end"
        self._expect(partial(self._has_ended_with, OLD), problem, "S68", self._limit_s)

    def _lose_store(self) -> None:
        """Let the store and all hosts die, except the host in its turn, which may reboot (R83)."""
        world, rng = self.world, self._rng
        flaw = rng.choice((Flaw.NONE, Flaw.NONE, rng.choice(_IN_TURN_FLAWS)))
        world.habits -= {Habit.BUILDS}  # to keep the story short
        self._roll_out(NEW, flaw, on_unhealthy=OnUnhealthy.ALL)
        survivor = next(
            machine for machine in self._machines if machine.disk.turn_progress is not None
        )
        self._wait(rng.uniform(0.0, 2.5))
        world.store.up = False
        for machine in self._machines:
            if machine is not survivor:
                world.kill(machine)
        if rng.random() < 0.5:
            self._crash(survivor)
        if rng.random() < 0.3:  # it stays unverified, since the other members are dead
            self._restart_store()
        self._check_service(is_attended=False)
        self._restart_store()
        for machine in self._machines:
            world.revive(machine)
        release = OLD if flaw is not Flaw.NONE else NEW
        problem = "the rollout does not end after the store has returned"
        self._expect(lambda: self._has_ended_with(release), problem, "S68")

    def _has_ended_with(self, release: int) -> bool:
        return self._record.rollout is None and self._all_serve(release)

    def _install_slowly(self) -> None:
        """Check that a slow install step, which stalls the other hosts, stops no good release.

        A first rollout shows the cluster that the hosts stay healthy without each other (R77).
        """
        self._roll_out(NEW, Flaw.STARTS_SLOWLY)
        self._expect(partial(self._has_ended_with, NEW), "the first rollout does not end")
        self._roll_out(FIXED, Flaw.NONE)
        self._run_until(self._has_ended_or_paused)
        problem = "a good release is held up, although its install step has only been slow"
        self._expect(partial(self._has_ended_with, FIXED), problem, "S68", _POLL_S)

    def _fix_late(self) -> None:
        """Check that a hotfix reaches every host after the old release has failed for an hour."""
        world = self.world
        world.programs.broken_s[OLD] = world.agenda.now_s
        self._wait(10.0)
        world.store.skew_ms += _HOUR_MS  # simulating the hour would only take time
        self._wait(15.0)
        world.published = FIXED
        self._order(StartRollout(world.versions[FIXED], OPERATOR))
        self._follow_advice_until(partial(self._all_serve, FIXED), _SOON_S + BUILD_S)
        self._expect(partial(self._all_serve, FIXED), "the hotfix misses a host", "S68", _POLL_S)

    def _deploy_new(self) -> None:
        self.world.published = NEW
        self._deploy(NEW)
        self._check_service(is_attended=False)

    def _deploy_old(self) -> None:
        world = self.world
        self._roll_out(NEW, Flaw.NONE)
        self._expect(lambda: self._record.completion is not None, "the upgrade does not end")
        world.programs.broken_s[NEW] = world.agenda.now_s
        self._deploy(OLD)
        self._check_service(is_attended=True)

    def _join_late(self) -> None:
        """Check that a host from an old image gets the last good release, not a canary's (R84)."""
        world, rng = self.world, self._rng
        self._roll_out(NEW, Flaw.NONE)
        self._expect(lambda: self._record.completion is not None, "the upgrade does not end")
        if Habit.NEWEST_ONLY not in world.habits and rng.random() < 0.7:
            self._roll_out(FIXED, Flaw.NONE, canary=1)
            self._expect(self._has_ended_or_paused, "the rollout does not pause after its canary")
            if rng.random() < 0.5:
                self._order(AbortRollout(OPERATOR))
        late = self._add(LATE, OLD)
        self._wait(rng.uniform(0.0, 3.0))
        rng.choice((partial(self._crash, late), self._restart_store, lambda: None))()
        problem = "a late host does not catch up"
        self._expect(partial(world.programs.serves, late), problem, "S68", _SOON_S + 2 * BUILD_S)
        if (LATE, FIXED) in world.tried:
            require("S68: a late host installs a release that has not proved itself")

    # --- what the operator does -------------------------------------------------------------------

    def _roll_out(self, release: int, flaw: Flaw, **options: Any) -> None:
        """Start a rollout, and return when the first host has begun its turn."""
        world = self.world
        world.published, world.programs.flaws[release] = release, flaw
        world.narrate(f"{world.versions[release]} {flaw}")
        strategy = Strategy(soak_ms=self._rng.choice((0, 12_000)), **options)
        self._order(StartRollout(world.versions[release], OPERATOR, "", strategy))

        def has_begun() -> bool:
            turns = (machine.disk.turn_progress for machine in self._machines)
            return any(turn and turn.version == world.versions[release] for turn in turns)

        self._expect(has_begun, "the rollout does not begin", limit_s=_SOON_S + BUILD_S)

    def _deploy(self, release: int) -> None:
        stop = self._rng.choice((Stop(leave=False), Stop(leave=True, is_expected_back=True)))
        for machine in self._machines:
            self.world.stop_agent(machine, stop)
            self.world.install_by_hand(machine, _VERSIONS[release])
            self._wait(1.0)

    def _follow_advice_until(
        self, reached: Callable[[], bool], limit_s: float, *, acts: bool = True
    ) -> bool:
        """Run until `reached()`, and return False if that takes longer than `limit_s`.

        With `acts`, an operator follows the first advice every few seconds.
        """
        world, operator = self.world, self._operator
        end_s = world.agenda.now_s + limit_s
        while not self._run_until(reached, _POLL_S):
            if world.agenda.now_s >= end_s:
                return False
            advised = operator.advice(operator.why()) if acts else []
            ways = ((advice, operator.first_remedy(advice)) for advice in advised)
            for advice, way in ways:
                if way is not None and way.act != Act.WAIT:
                    operator.follow(advice.source, way)
                    break
        return True

    # --- the clients' side ------------------------------------------------------------------------

    @property
    def _limit_s(self) -> float:
        """How long it may take until a host serves.

        If the old release does not come up, each host in turn may have to build it again (R76).
        Without a version probe, the hosts that work build it first, but all at the same time.
        """
        habits = self.world.habits
        builds = Habit.BUILDS in habits and bool(habits & {Habit.EMPTIED_CACHE, Habit.MIGRATES})
        first_s = BUILD_S if Habit.BUILDS in habits and not self.world.probed else 0.0
        return first_s + (_SOON_S + BUILD_S * builds) * (len(self._machines) if builds else 1)

    def _check_service(self, *, is_attended: bool) -> None:
        """Check that a host serves steadily in the end, if any available release works (S68)."""
        world = self.world
        living = [machine for machine in self._machines if machine.node is not None]
        down_s = world.agenda.now_s

        def is_served() -> bool:
            nonlocal down_s
            if not any(map(world.programs.serves, self._machines)):
                down_s = world.agenda.now_s
            return world.agenda.now_s >= down_s + _STEADY_S

        if self._follow_advice_until(is_served, self._limit_s + _STEADY_S, acts=is_attended):
            return
        for machine in living:
            for release in (OLD, NEW):
                if (machine.name, release) in world.tried and not world.is_bad(release):
                    works = f"{world.versions[release]} would work on {machine.name}"
                    require(f"S68: no host serves, although {works}")
