"""Rolls one release back without an operator's help, and checks what the clients get (S63).

Theory of operation: the operator gives at most one command, and then leaves. Nothing is repaired,
so a dead host stays dead, and a source of releases stays gone. A host can install only what its
prepare step has left on its disk. If that step fails, a working host without a version probe keeps
the new release.

Two things are not combined with a source that is gone, because no order of steps can help then: an
emptied download cache, and a flaw on a host that has never had the good release.
"""

from __future__ import annotations

from enum import StrEnum
from random import Random

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.rollout.commands import AbortRollout, SkipNode, StartRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import DOWNLOAD_S, Hosts, Source
from tests.sim.releases.programs import NEW, OLD, Flaw, Programs
from tests.sim.releases.script import OPERATOR, Script, draw_agents, draw_probed

_FLAWS = (Flaw.EXITS_AT_ONCE, Flaw.NEVER_HEALTHY, Flaw.FAILS_VERIFY, Flaw.HANGS_LATER)
# How long the rollback runs before it is judged. Hosts that serve before their turn prove nothing.
_WATCHED_S = 100.0
_LATE = "late"  # the host that joins with the new release


class RollbackKind(StrEnum):
    """How the release is taken back."""

    AUTOMATIC = "the rollout rolls back by itself"
    ROLLBACK = "the operator orders a rollback"
    DOWNGRADE = "the operator orders a downgrade"
    ABORT_INSTALL = "the operator gives a failed installation up"


class Unattended(Script):
    """One generated story of a rollback."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        nodes = rng.choice((2, 3, 4))
        prepares = frozenset([_LATE, *(f"n{index}" for index in range(nodes))])
        config = draw_agents(rng, nodes, runs=1, takes_over=1, prepares=prepares)
        super().__init__(Hosts(config, rng, lambda _world, _what: None, tracing=tracing))
        self._coverage, self.world.probed = coverage, draw_probed(rng, prepares)
        self._stopped = set[str]()
        self._kind: RollbackKind = rng.choice(
            [*RollbackKind, RollbackKind.AUTOMATIC, RollbackKind.ROLLBACK]
        )
        self._source = (
            Source.UP if self._kind is RollbackKind.DOWNGRADE else rng.choice(list(Source))
        )
        flaws = {
            RollbackKind.AUTOMATIC: rng.choice(_FLAWS),
            RollbackKind.ABORT_INSTALL: Flaw.INSTALL_FAILS,
        }
        flaw = flaws.get(self._kind, Flaw.NONE)
        # A late host runs no verify step. With a hidden flaw, it would pass for a working one.
        hosts = config.prepares - ({_LATE} if self._source.is_lost or flaw.is_hidden else set())
        self.world.programs = Programs(self.world, rng, {NEW: flaw}, hosts, rng.uniform(1.5, 12.0))

    def play(self) -> None:
        """Run the story; raise `ViolationError` if clients see what must not happen."""
        world, rng = self.world, self._rng
        world.narrate(f"in another cluster, {self._kind}, and the source {self._source}")
        self._form()
        self._coverage.note("S63")
        # The source is lost only after the first drain, so that the new release can be prepared.
        world.source = Source.UP if self._source.is_lost else self._source
        # A downgrade needs a finished upgrade. Otherwise a long bake time keeps a rollback
        # possible.
        bake_ms = 0 if self._kind is RollbackKind.DOWNGRADE else 600_000
        pauses = self._kind is RollbackKind.ABORT_INSTALL
        reaction = OnUnhealthy.PAUSE if pauses else OnUnhealthy.ALL
        strategy = Strategy(bake_ms=bake_ms, on_unhealthy=reaction)
        self._order(StartRollout(world.versions[NEW], OPERATOR, "", strategy))
        self._run_until(lambda: bool(world.programs.drained))
        world.source = self._source
        if not self._source.is_lost and rng.choice((False, True)):
            world.narrate("the download caches are emptied")
            world.downloads -= {(name, OLD) for name in world.machines}
        if rng.choice((False, True)):
            self._add(_LATE, NEW)
        self._roll_back()
        self._inject_mishap(rng.choice(self._machines))
        self._run_until(self._has_ended_or_paused, _WATCHED_S)
        if self._source is Source.HANGS and not world.probed:
            # A host in its turn stays drained until its prepare step has timed out (R76).
            self._run_until(self._is_rolled_back, DOWNLOAD_S[Source.HANGS])
        self._expect(self._is_rolled_back, "the rollback leaves a living host behind", "S63")
        if self._kind is not RollbackKind.DOWNGRADE and self._record.acting != world.versions[OLD]:
            require("S63: the version has risen during the rollback")

    def _roll_back(self) -> None:
        match self._kind:
            case RollbackKind.AUTOMATIC:
                self._run_until(self._rolls_back)
            case RollbackKind.ROLLBACK:
                self._wait(self._rng.uniform(0.0, 20.0))
                self._order(AbortRollout(OPERATOR, rollback=True))
            case RollbackKind.DOWNGRADE:
                self._run_until(lambda: self._record.data == self.world.versions[NEW])
                self._order(StartDowngrade(self.world.versions[OLD], OPERATOR))
            case RollbackKind.ABORT_INSTALL:
                self._run_until(self._has_ended_or_paused)
                skip = SkipNode(min(self.world.programs.partly_installed), OPERATOR)
                self._order(self._rng.choice((skip, AbortRollout(OPERATOR))))

    def _inject_mishap(self, victim: Machine) -> None:
        world = self.world
        self._wait(self._rng.uniform(0.0, 3.0))
        match self._rng.choice(("death", "reboot", "store", "")):
            case "death" if self._rng.random() < 0.5:
                self._shut_down(victim)
            case "death":
                world.kill(victim)
            case "reboot":
                self._crash(victim)
            case "store":
                self._restart_store()
            case _:
                pass

    def _shut_down(self, machine: Machine) -> None:
        """Stop a host gracefully, and for good. It stays a member, as agents do by default."""
        world = self.world
        world.narrate(f"{machine.name} is shut down")
        world.feed(machine, Stop(leave=False))
        self._run_until(lambda: machine.node is None, 5.0)
        world.kill(machine)
        self._wait(1.0)
        member, rollout = world.store.state.members.get(machine.name), self._record.rollout
        is_away = member is not None and member.membership is MembershipState.AWAY
        if is_away and not (rollout and rollout.turn_of(machine.name)):
            self._stopped.add(machine.name)

    def _is_rolled_back(self) -> bool:
        """True if every living host serves, and has the old release unless it cannot get that."""
        world = self.world
        living = [machine for machine in self._machines if machine.node is not None]
        is_one_dead = len(living) + len(self._stopped) < len(self._machines)
        if is_one_dead or self._kind is RollbackKind.ABORT_INSTALL:
            # A dead host spends the budget, so programs that work are rightly left as they are.
            return all(map(world.programs.serves, living))
        # The late host has never had the old release, and cannot get it without the source.
        stays = [_LATE] if self._source.is_lost else []
        if self._source.is_lost and not world.probed:  # a working host has to prepare (R76)
            stays += [machine.name for machine in living if machine.version == NEW]
        if self._stopped:  # it holds up no rollback (R70)
            is_back = all(one.version == OLD or one.name in stays for one in living)
            return is_back and all(map(world.programs.serves, living))
        return all(map(world.programs.serves, living)) and self._all_serve(OLD, stays)
