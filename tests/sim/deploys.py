"""Deploys good and bad releases on a platform, and checks the verdict on each (S51, S52).

Theory of operation: a service has a web container, and perhaps a worker. Each deploy brings a named
change, a contraction, or both. The story decides how the web container of that release behaves, so
it knows without asking the core whether the release should pass its bake time. A release that has
not passed is rolled back. The next deploy either repeats that release, or replaces its change by
one with another name. The first release may have no node at all, as before the adoption of
peerupgrade.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from math import inf
from random import Random

from msgspec.structs import replace

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import inputs
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.member import ProcessReport
from peerupgrade.core.model.schemes import parse_changes
from peerupgrade.core.model.snapshot import is_formed
from peerupgrade.core.model.work import Tally, WorkReport
from peerupgrade.core.raising.contractions import contraction_limits
from peerupgrade.core.raising.schema_bake import announcement
from peerupgrade.core.rollout.bake_end import EndBake
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.world import World

_BAKE_S, _LEASE_S, _POLL_S = 40.0, 4.0, 1.0
# The range of lifetimes of a web container that is replaced again and again.
_LIFETIME_S = (3.0, 6.0)
_DEPLOYS = 3


class ContainerBehaviour(Enum):
    """How the web containers of a release behave.

    `STEADY` containers keep running, and `RECYCLED` ones are stopped gracefully and replaced.
    `TERMINATED` containers end abruptly, but have announced that they may. `KILLED` ones end
    without warning. With `FAILED_STARTUP` they never finish their startup, and with `ONLY_ERRORS`
    they fail every request. With `ONE_BAD_ROUTE` a route fails that has worked before, and `IDLE`
    containers get no request. Another route fails with every release.
    """

    STEADY = auto()
    RECYCLED = auto()
    TERMINATED = auto()
    KILLED = auto()
    FAILED_STARTUP = auto()
    ONLY_ERRORS = auto()
    ONE_BAD_ROUTE = auto()
    IDLE = auto()

    @property
    def is_good(self) -> bool:
        """True if the release should pass its bake time."""
        return self in (
            ContainerBehaviour.STEADY,
            ContainerBehaviour.RECYCLED,
            ContainerBehaviour.TERMINATED,
        )

    @property
    def can_be_overruled(self) -> bool:
        """True if the containers keep running, and only their work speaks against the release."""
        return self in (
            ContainerBehaviour.ONLY_ERRORS,
            ContainerBehaviour.ONE_BAD_ROUTE,
            ContainerBehaviour.IDLE,
        )


@dataclass(frozen=True, slots=True)
class _Release:
    changes: tuple[str, ...] = ()
    # The fingerprint of the release's contractions.
    contractions: str = "none"
    has_node: bool = True


@dataclass(slots=True)
class _Platform(World):
    """A world whose new containers get the present release."""

    release: _Release = field(default_factory=_Release)
    deployed: dict[str, _Release] = field(default_factory=dict)  # by the text of its version

    def install_by_hand(self, machine: Machine, version: str) -> None:
        """Replace a container. A version that was never deployed stands for a fix."""
        self.release = self.deployed.get(version, self.release)
        self.restart(machine)

    def is_repairable(self, machines: Sequence[Machine]) -> bool:
        """Return False, because a container's faults are always those of its release."""
        return False

    def end_faults(self) -> None:
        """Also withdraw waiting contractions, because nothing runs them once the story ends."""
        World.end_faults(self)
        for machine in self.machines.values():
            self.feed(machine, inputs.ContractionWaits(""))

    def configured(self, config: NodeConfig) -> NodeConfig:
        """Give a node the changes and the contractions of the release."""
        scheme = parse_changes(",".join(self.release.changes))
        lowest, installed = map(scheme.parse, scheme.ends)
        self.deployed[installed.text] = self.release
        steps = {announcement("", self.release.contractions): frozenset([installed])}
        return replace(config, scheme=scheme.text, installed=installed, lowest=lowest, steps=steps)


class Deploys:
    """One generated story of a few deploys."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        config = WorldConfig(bake_s=_BAKE_S, lease_s=_LEASE_S, bootstrap_expect=1, writes=False)
        self.world = _Platform(config, rng, lambda *_: None, tracing=tracing)
        self._rng, self._coverage = rng, coverage
        self._proven = _Release(has_node=rng.choice((True, True, False)))
        self._containers: list[Machine] = []  # the web container comes first
        self._size = rng.randint(1, 2)
        self._behaviour, self._replaced_at_s = ContainerBehaviour.STEADY, inf
        self._contracted = self._proven.contractions
        # The earliest time at which the deployed release may pass its bake time.
        self._may_pass_at_s = inf
        self._has_proven_worked = False

    def play(self) -> None:
        """Raise `ViolationError` if a verdict is wrong, or the previous release cannot return."""
        self._deploy_proven()
        release = self._proven
        for number in range(_DEPLOYS):
            if release == self._proven or self._rng.choice((False, True)):
                release = self._next_release(f"change-{number}")
            behaviours = list(ContainerBehaviour)
            if not self._has_proven_worked:  # then nothing waits for work
                behaviours.remove(ContainerBehaviour.IDLE)
            self._deploy(release, self._rng.choice(behaviours))
            if self._judge():
                self._proven = release
                # The next release is judged against this one, so its faults are fixed first.
                if not self._behaviour.is_good or not self._has_proven_worked:
                    self._deploy_proven()
            else:
                self._deploy_proven()

    def _next_release(self, name: str) -> _Release:
        proven = self._proven
        named, contracts = self._rng.choice(((True, False), (False, True), (True, True)))
        if not proven.has_node:  # the cluster forms with whatever this release names
            return _Release((), name)
        changes = (*proven.changes, name) if named else proven.changes
        return _Release(changes, name if contracts else proven.contractions)

    def _judge(self) -> bool:
        """Let the deployed release run, and return whether it has passed."""
        world, rng = self.world, self._rng
        self._coverage.note("S51")
        self._run(rng.uniform(0.3, 0.8) * _BAKE_S)
        # Sometimes the operator rolls a good release back before its bake time is over.
        if self._behaviour.is_good and rng.choice((False, False, True)):
            return False
        rng.choice((lambda: None, self._outage, self._hold))()
        # An operator may end the bake time by hand, and the release then passes despite its errors.
        if self._behaviour.can_be_overruled and rng.choice((False, True)):
            self._may_pass_at_s = 0.0
            self._run(_BAKE_S, lambda: world.command(EndBake("operator")))
        elif not self._behaviour.is_good:
            self._run(1.5 * _BAKE_S)
            return False
        self._coverage.note("S52")
        self._run(3 * _BAKE_S, lambda: all(self._irreversible_steps_taken()))
        if not all(self._irreversible_steps_taken()):
            raise ViolationError(f"S52: {world.release} does not pass: {self._behaviour.name}")
        return True

    def _outage(self) -> None:
        self.world.store.up = False
        self._run(self._rng.uniform(1.0, _BAKE_S))
        self.world.store.restart()
        self._run(_BAKE_S / 2)

    def _hold(self) -> None:
        may_pass_at_s, self._may_pass_at_s = self._may_pass_at_s, inf
        self.world.execute(SetHold("operator", "a closer look"), "operator")
        self._run(_BAKE_S)
        self.world.execute(ReleaseHold("operator"), "operator")
        self._may_pass_at_s = may_pass_at_s

    def _deploy_proven(self) -> None:
        """Deploy the last release that has passed, and check that it serves."""
        self._deploy(self._proven, ContainerBehaviour.STEADY)
        self._run(self._rng.uniform(0.6, 1.0) * _BAKE_S)
        self._has_proven_worked = self._proven.has_node
        for machine in self._containers:
            if machine.node is None or machine.node.membership.operating is None:
                raise ViolationError(f"S51: the previous release does not serve on {machine.name}")

    # --- containers -------------------------------------------------------------------------------

    def _deploy(self, release: _Release, behaviour: ContainerBehaviour) -> None:
        world, old = self.world, self._containers
        world.narrate(f"the platform deploys {release}: {behaviour.name}")
        world.release, self._behaviour, self._may_pass_at_s = release, behaviour, inf
        size = self._size if release.has_node else 0
        self._containers = [self._start(is_web=not place) for place in range(size)]
        self._run(self._rng.uniform(0.0, 3.0))
        for machine in old:
            world.feed(machine, inputs.Stop(leave=True))
        # The bake time begins when the old containers stop. If they had no nodes, the cluster
        # cannot see them, so it has begun up to a few seconds ago with the new containers.
        if behaviour.is_good:
            self._may_pass_at_s = world.agenda.now_s + _BAKE_S - (0.0 if old else 4.0)

    def _start(self, *, is_web: bool) -> Machine:
        world, behaviour = self.world, self._behaviour if is_web else ContainerBehaviour.STEADY
        machine = world.add(f"c{len(world.machines)}", 0)
        machine.is_embedded = machine.observes = False
        world.start(machine)
        if behaviour is ContainerBehaviour.FAILED_STARTUP:
            world.feed(machine, inputs.ProgramChanged(inputs.ProgramState.STARTING))
        elif behaviour is ContainerBehaviour.ONLY_ERRORS:
            # Nine of nine requests have failed.
            world.feed_later(machine, 2.0, inputs.ProcessSeen(ProcessReport(9, 9)))
        elif behaviour is ContainerBehaviour.TERMINATED:
            world.feed(machine, inputs.ProcessSeen(ProcessReport(may_vanish=True)))
        if is_web and behaviour is not ContainerBehaviour.ONLY_ERRORS:
            report = ProcessReport(
                may_vanish=behaviour is ContainerBehaviour.TERMINATED, work=self._work(behaviour)
            )
            world.feed_later(machine, 2.0, inputs.ProcessSeen(report))
        elif not is_web:
            world.feed(machine, inputs.ProcessSeen(ProcessReport(work=WorkReport())))
        if is_web:
            self._replaced_at_s = world.agenda.now_s + self._rng.uniform(*_LIFETIME_S)
        return machine

    def _work(self, behaviour: ContainerBehaviour) -> WorkReport:
        """Return what a web container reports about its requests."""
        if behaviour is ContainerBehaviour.IDLE:
            return WorkReport()
        scheme = parse_changes(",".join(self.world.release.changes))
        tallies = [Tally("GET /always", failed=9)] if self._proven.has_node else []
        if behaviour is ContainerBehaviour.ONE_BAD_ROUTE:
            tallies.append(Tally("GET /new", failed=9))
        else:
            tallies.append(Tally("GET /new", succeeded=9))
        return WorkReport(scheme.parse(scheme.ends[1]), tuple(tallies))

    def _replace_web(self) -> None:
        world, web = self.world, self._containers[0]
        if web.node is not None and web.node.membership.operating is None:
            self._replaced_at_s = (
                world.agenda.now_s + _LIFETIME_S[0]
            )  # it still waits for the store
            return
        if self._behaviour in (ContainerBehaviour.KILLED, ContainerBehaviour.TERMINATED):
            world.kill(web)
        else:
            world.feed(web, inputs.Stop(leave=True, has_failed=not self._behaviour.is_good))
        self._containers[0] = self._start(is_web=True)

    # --- time -------------------------------------------------------------------------------------

    def _run(self, duration_s: float, until: Callable[[], bool] = lambda: False) -> None:
        """Let time pass, and check that the release takes no irreversible step too early."""
        agenda = self.world.agenda
        end_s = agenda.now_s + duration_s
        while agenda.now_s < end_s and not until():
            self.world.run_for(_POLL_S)
            is_steady = self._behaviour is ContainerBehaviour.STEADY
            is_lasting = is_steady or self._behaviour.can_be_overruled
            if not is_lasting and agenda.now_s >= self._replaced_at_s:
                self._replace_web()
            self._run_due_contraction()
            if any(self._irreversible_steps_taken()) and agenda.now_s < self._may_pass_at_s:
                raise ViolationError(
                    f"S51: {self.world.release} has passed: {self._behaviour.name}"
                )

    def _run_due_contraction(self) -> None:
        """Act as each member's SQL integration: run a due contraction, or report why it waits."""
        world, store, due = self.world, self.world.store, self.world.release.contractions
        seen = world.snapshot()
        if not store.up or not is_formed(seen):
            return
        limits = contraction_limits(seen, "", due)
        wait = (limits.halt or limits.doubt) if due != self._contracted else None
        for machine in self._containers:
            if machine.node is not None and machine.node.membership.operating is not None:
                world.feed(machine, inputs.ContractionWaits(wait.reason if wait else ""))
                self._contracted = self._contracted if wait else due

    def _irreversible_steps_taken(self) -> list[bool]:
        """Return for each irreversible step of the deployed release whether it was taken."""
        release, record, taken = self.world.release, self.world.store.state.record, []
        if release.changes != self._proven.changes:
            taken.append(record is not None and str(record.acting) == release.changes[-1])
        if release.contractions != self._proven.contractions:
            taken.append(self._contracted == release.contractions)
        return taken
