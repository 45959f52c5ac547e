"""Rolls out up to four releases in succession, good and bad, as in an ordinary week (S53-S58).

Theory of operation: `scenario` tries one release in a fresh cluster. Here each release meets what
the earlier ones have left behind, such as an aborted canary, a hold or a new host. The store and
the network never fail, so the right outcome is known. `ledger` checks each step of a node, and this
module checks how each rollout ends.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from random import Random

from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.ways import If
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    ResumeRollout,
    SkipNode,
    StartRollout,
)
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.releases.fleet import Fleet
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.ledger import Ledger
from tests.sim.releases.programs import OLD, Flaw, Programs
from tests.sim.releases.script import CHECK, OPERATOR, draw_agents

_VERSIONS = ("1.0", "2.0", "2.1", "3.0", "4.0", "5.0")  # the last is left for a hotfix
_OFTEN = (Flaw.BREAKS_SHARED, Flaw.FAILS_REQUESTS, Flaw.FAILS_VERIFY, Flaw.EXITS_AT_ONCE)
_FLAWS = (*Flaw, *_OFTEN, *[Flaw.NONE] * 10)
_OWN_HOLD = SetHold(OPERATOR, "until Monday")
_STALLED_S = 100.0  # after this time, the operator treats a rollout as if it had paused


class Series(Fleet):
    """One generated story of a few releases."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        nodes = rng.choice((1, 2, 2, 3, 3, 4, 5))
        config = draw_agents(rng, nodes, runs=2, takes_over=2, versions=_VERSIONS)
        config = replace(config, checks=rng.choice(((), (), (), (CHECK,))))
        self._ledger = Ledger()
        super().__init__(Hosts(config, rng, self._ledger.observe, tracing=tracing), coverage)
        self._flaws = {release: rng.choice(_FLAWS) for release in range(1, rng.randint(2, 4) + 1)}
        self.world.programs = Programs(
            self.world, rng, self._flaws, self.world.machines, rng.uniform(1.5, 12.0)
        )
        self._has_own_hold = False
        self._skipped: set[str] = set()

    def play(self) -> None:
        """Run the story; raise `ViolationError` if clients see what must not happen."""
        world, ledger = self.world, self._ledger
        world.narrate(f"in another cluster, a series begins; takes_over={world.config.takes_over}")
        self._form()
        for release, flaw in self._flaws.items():
            self._between_rollouts(release)
            had = {machine.version for machine in self._machines}
            # If the only nodes with that release have retired, the cluster no longer knows it as
            # good.
            if max(had) < ledger.done:
                ledger.done = min(had - ledger.rejected, default=OLD)
            is_steady = not self._has_own_hold and self._acts_at(ledger.last_good(world))
            if flaw is Flaw.NONE and is_steady and self._chance(0.4):
                self._upgrade_by_hand(release)
                continue
            self._roll_out(release)
            may_repeat = release in ledger.rejected and not self._all_have(release)
            if flaw is Flaw.NONE and may_repeat and self._chance(0.3):
                self._roll_out(release)  # the operator names it again

    def _chance(self, probability: float) -> bool:
        return self._rng.random() < probability

    def _between_rollouts(self, release: int) -> None:
        """Let one thing happen before the next rollout."""
        good, machine = self._ledger.last_good(self.world), self._rng.choice(self._machines)
        match self._rng.choice(("join", "retire", "restart", "restart", "hold", "", "")):
            case "join":
                is_early = not self._flaws[release].harms_others and self._chance(0.3)
                self._join(release if is_early else good)
            case "retire":
                self._retire(machine)
            case "restart":
                self._restart(min(machine, *self._machines, key=lambda machine: machine.version))
            case "hold":
                self.world.execute(_OWN_HOLD, OPERATOR)
                self._has_own_hold = True
            case _:
                pass
        # Wait until the good release serves, or long enough for any flaw to show.
        self._run_until(lambda: self._all_serve(good), 15.0)
        self._wait(3.0)

    def _roll_out(self, release: int) -> None:
        world, rng, ledger, flaw = self.world, self._rng, self._ledger, self._flaws[release]
        good, programs = ledger.last_good(world), world.programs
        strategy = Strategy(
            budget=rng.choice((1, 1, 2)),
            canary=rng.choice((0, 0, 1)),
            # Failing requests need time to be noticed before the next turn.
            soak_ms=10_000 if flaw is Flaw.FAILS_REQUESTS else rng.choice((0, 2000)),
            bake_ms=rng.choice((0, 15_000)),
            on_unhealthy=rng.choice((OnUnhealthy.ALL, *OnUnhealthy)),
        )
        is_steady, self._skipped = self._all_serve(good), set()
        if not self._all_have(good):
            self._coverage.note("S53")
        if flaw.harms_others:
            self._coverage.note("S54")
        programs.has_outage = flaw is Flaw.NONE and is_steady and self._chance(0.25)
        if programs.has_outage or flaw is Flaw.FAILS_REQUESTS:
            self._coverage.note("S55")
            self._wait(3.0)
        if programs.has_outage:
            strategy = Strategy(strategy.budget, soak_ms=12_000, on_unhealthy=strategy.on_unhealthy)
        world.narrate(
            f"{world.versions[release]} {flaw}; budget={strategy.budget} canary={strategy.canary}"
            f" on_unhealthy={strategy.on_unhealthy} outage={programs.has_outage}"
        )
        ledger.name(release, strategy.budget)
        # Requests that already failed before the rollout need not stop it (R69).
        ledger.may_spread = any(programs.flaw_on(m) is Flaw.FAILS_REQUESTS for m in self._machines)
        self._order(StartRollout(world.versions[release], OPERATOR, "", strategy))
        if programs.has_outage:
            self._expect(lambda: self._all_serve(release), "the hotfix is held back", "S55")
            programs.has_outage = False
        is_undisturbed = not self._disturb(release)
        self._answer_pauses(release, strategy, is_undisturbed=is_undisturbed and is_steady)
        self._check_outcome(release, good)

    def _disturb(self, release: int) -> bool:
        """Perhaps let a host join, retire, crash or reboot in the rollout; true if one did."""
        events = ("join", "join", "retire", "crash", "reboot", "", "", "")
        world, event = self.world, self._rng.choice(events)
        if not event:
            return False
        first, victim = self._rng.choices(self._machines, k=2)
        self._run_until(lambda: first.version == release or self._has_ended_or_paused(), 20.0)
        if self._record.rollout is None or self._record.rollout.rollback:
            return False
        if event == "join":
            self._coverage.note("S53")
            self._join(self._rng.choice((release, release, self._ledger.last_good(world))))
        elif event == "retire":
            self._retire(victim)
        elif event == "reboot":
            self._run_until(lambda: first.version == release and world.programs.works(first), 5.0)
            # Restart a machine only once the release is running on the first one.
            if first.version == release and world.programs.works(first):
                self._restart(victim, down_s=40.0)
        else:
            self._crash(victim)
        return True

    def _answer_pauses(self, release: int, strategy: Strategy, *, is_undisturbed: bool) -> None:
        """Answer each pause until the rollout has ended, or is being rolled back.

        `is_undisturbed` says that the cluster was healthy at the start, and that nothing has
        disturbed the rollout. Only then is a stall a violation.
        """
        world, flaw = self.world, self._flaws[release]
        # Sometimes the operator steps in during the bake time, once every node has the release.
        will_intervene = strategy.bake_ms > 0 and self._chance(0.3)

        def needs_operator() -> bool:
            intervenes_now = will_intervene and self._all_serve(release)
            return self._has_ended_or_paused() or self._rolls_back() or intervenes_now

        for pauses in range(3):
            has_stalled = not self._run_until(needs_operator, _STALLED_S)
            if has_stalled and is_undisturbed and flaw in (Flaw.NONE, Flaw.FAILS_REQUESTS):
                invariant = "S49" if flaw is Flaw.NONE else "S55"
                require(f"{invariant}: the rollout neither ends nor pauses")
            rollout = self._record.rollout
            if rollout is None:
                return
            if rollout.rollback:
                self._skip_first_victims(flaw)
                return
            world.narrate(f"the operator looks: {rollout.pause and rollout.pause.reason}")
            if self._chance(0.7 if world.config.takes_over else 0.3):
                self._restart_in_pause(release)
            if pauses == 2 or flaw.harms_others or self._chance(0.6):
                break
            name = rollout.pause.by if rollout.pause else ""
            name = name if name in world.machines else self._rng.choice(self._machines).name
            if self._chance(0.6) and world.command(SkipNode(name, OPERATOR)):
                self._note_rejection(release)
                self._skipped.add(name)
            # By resuming, the operator accepts that the release spreads.
            self._ledger.may_spread, is_undisturbed = True, False
            self._wait(3.0)
            world.command(ResumeRollout(OPERATOR))
        goes_back = flaw.harms_others or self._chance(0.4)
        if not (goes_back and world.command(AbortRollout(OPERATOR, rollback=True))):
            self._note_rejection(release)
            world.command(AbortRollout(OPERATOR))
        else:
            self._skip_first_victims(flaw)

    def _note_rejection(self, release: int) -> None:
        if self._flaws[release] is Flaw.FAILS_VERIFY:
            self._coverage.note("S57")

    def _restart_in_pause(self, release: int) -> None:
        """Restart a machine, preferably one whose old program serves after a failed takeover."""
        programs = self.world.programs
        for machine in self._machines:
            kept = programs.process_on(machine)
            cannot_start = programs.flaw_on(machine) in (Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY)
            if cannot_start and kept and kept.release < release and programs.works(machine):
                self._coverage.note("S57")
                self._restart(machine)
                problem = f"{machine.name} stays down after a failed takeover and a restart"
                self._expect(partial(programs.works, machine), problem, "S57", 60.0)
                return
        self._restart(self._rng.choice(self._machines))

    def _check_outcome(self, release: int, good: int) -> None:
        """Check how the rollout has ended, and take a bad release back.

        `good` is the release that was the last good one before the rollout.
        """
        world, ledger, flaw = self.world, self._ledger, self._flaws[release]
        self._await_end()
        end = self._record.rollout_end
        assert end is not None
        ledger.check_failed_verify(world)
        if not (end.aborted or end.rollback or end.skipped) and self._all_have(release):
            ledger.done = release
        has_passed = ledger.last_good(world) == release  # even if an abort has come too late
        if (end.aborted or end.rollback) and not has_passed:
            ledger.rejected.add(release)
        if self._record.hold is not None and not self._has_own_hold:
            self._coverage.note("S56")
        is_bad_and_not_aborted = not (end.aborted or flaw.is_harmless)
        if end.rollback:
            self._check_rollback()
        elif has_passed:
            if flaw.is_harmless:
                self._check_risen(release)
            # The release works once all nodes have it. A downgrade would rightly pause at the first
            # node that gets the old release back, so none is tried.
            if flaw is Flaw.BREAKS_OLD:
                return
            if not flaw.is_harmless or self._chance(0.15):
                self._downgrade(release, good)
        elif flaw.harms_others or self._chance(0.25) or is_bad_and_not_aborted:
            # The rollback is refused if no node has the release.
            if world.command(AbortRollout(OPERATOR, rollback=True)):
                self._follow_rollback(release)
        elif not end.aborted and (self._all_have(release) or not end.all_left_out):
            # The rollout counts as a success although nodes were skipped.
            ledger.done = release

    def _downgrade(self, release: int, good: int) -> None:
        ledger, version = self._ledger, self.world.versions[good]
        self._wait(self.world.programs.later_s + 4.0)  # until the flaw shows
        self.world.narrate(f"the operator runs: rollback {version}")
        self._order(StartDowngrade(version, OPERATOR, "", Strategy(ledger.budget)))
        ledger.name(good, ledger.budget)
        ledger.done = good
        self._skipped.clear()
        self._run_until(lambda: self._record.rollout is not None, 10.0)
        self._follow_rollback(release)

    def _follow_rollback(self, release: int) -> None:
        """Wait for a rollback or downgrade that was ordered after a rollout's end, and check it."""
        self._ledger.rejected.add(release)
        self._await_end()
        self._skipped = {
            machine.name
            for machine in self._machines
            if machine.name in self._skipped and self._ledger.is_left_behind(self.world, machine)
        }
        self._check_rollback()

    def _all_have(self, release: int) -> bool:
        return all(machine.version == release for machine in self._machines)

    def _await_end(self) -> None:
        rollout = self._record.rollout
        goes_back = rollout is not None and (rollout.rollback or rollout.downgrade)
        if not self._run_until(lambda: self._record.rollout is None):
            pause = self._record.rollout and self._record.rollout.pause
            what = "S54: the rollback" if goes_back else "S49: the abort"
            require(f"{what} does not end" + (f": {pause.reason}" if pause else ""))

    def _skip_first_victims(self, flaw: Flaw) -> None:
        """Follow the guide if a rollback pauses because the rejected release breaks restored nodes.

        That pause is right only if no node has kept the good release. Nothing then tells this case
        from a broken good release, and going on would stop the only nodes that serve. A victim
        whose turn had ended before the pause holds the rollback up, too, and `why` must name it.
        """
        good = self._ledger.last_good(self.world)
        if flaw is not Flaw.BREAKS_OLD or any(
            machine.version == good for machine in self._machines
        ):
            return
        for _ in self._machines:
            self._run_until(self._has_ended_or_paused)
            rollout = self._record.rollout
            if rollout is None or (rollout.pause is None and not rollout.skipped):
                return
            victims = [rollout.pause.by] if rollout.pause else self._named_victims()
            for name in victims:
                self.world.command(SkipNode(name, OPERATOR))
            self._wait(3.0)
            self.world.command(ResumeRollout(OPERATOR))

    def _named_victims(self) -> list[str]:
        """Return the nodes that `why` advises skipping if the rejected release breaks them."""
        operator = Operator(self.world)
        ways = (way for advice in operator.advice(operator.why()) for way in advice.ways)
        return sorted({name for way in ways if way.condition == If.VICTIM for name in way.nodes})

    def _check_rollback(self) -> None:
        """Check that all nodes serve with the last good release, unless they were skipped (S53)."""
        world, good = self.world, self._ledger.last_good(self.world)
        version = world.versions[good]
        if good in self._ledger.rejected:
            require(f"S53: the cluster acts at {version}, which was rejected")
        for machine in self._machines:
            if machine.version != good and machine.name not in self._skipped:
                has = world.versions[machine.version]
                require(f"S53: the rollback to {version} has ended, and {machine.name} has {has}")
        serves = partial(self._all_serve, good, self._skipped)
        self._expect(serves, f"{version} does not serve after the rollback", "S53")
        if not self._skipped:
            self._check_hold()

    def _check_risen(self, release: int) -> None:
        self._check_hold()
        if self._has_own_hold and self._chance(0.5):
            self.world.release_hold()
            self._has_own_hold = False
        if not self._has_own_hold:
            self._expect(lambda: self._acts_at(release), "the version does not rise", "S56")

    def _check_hold(self) -> None:
        """Check that the operator's own hold, if any, is the only one that is left (S56)."""
        self._wait(2.0)
        reason = self._record.hold.reason if self._record.hold else None
        if reason != (_OWN_HOLD.reason if self._has_own_hold else None):
            require(f"S56: the hold stays: {reason}" if reason else "S56: the operator's hold ends")
