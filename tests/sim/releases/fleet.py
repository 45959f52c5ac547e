"""What an operator does to the machines themselves: adds, restarts, retires and upgrades them."""

from __future__ import annotations

from enum import StrEnum
from itertools import count

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.requests import Exclude
from tests.sim.checks.coverage import Coverage
from tests.sim.machines.machine import Machine
from tests.sim.releases.hosts import CONTAINER, Hosts
from tests.sim.releases.script import OPERATOR, Script

# An agent with a program stays by default. Other nodes, and agents of 0.6.0, leave for now (R70).
_LEAVE_FOR_NOW, _LEAVE, _STAY = Stop(True, is_expected_back=True), Stop(True), Stop(False)
_EXPECTED_BACK_S = 300.0  # as the guide promises
_SOON_S = 30.0


class LastNode(StrEnum):
    """What becomes of the last node with the old release, in an upgrade by hand."""

    RETURNS = "is stopped, and returns with the old release"
    NEVER_RETURNS = "is stopped, and never returns"
    LEAVES = "leaves on purpose"
    IS_EPHEMERAL = "is ephemeral"
    IS_REPLACED = "is replaced under a new name, like all others"


class Fleet(Script):
    """A script whose machines come and go."""

    def __init__(self, world: Hosts, coverage: Coverage) -> None:
        super().__init__(world)
        self._coverage, self._numbers = coverage, count(world.config.nodes)
        self._joined_with: dict[Machine, int] = {}

    def _join(self, release: int) -> None:
        self._joined_with[self._add(f"n{next(self._numbers)}", release)] = release
        self._wait(2.0)

    def _stop(self, machine: Machine, stop: Stop) -> None:
        self.world.narrate(f"{machine.name} gets {stop}")
        self.world.feed(machine, stop)
        self._expect(lambda: machine.node is None, f"{machine.name} does not stop")

    def _remove(self, machine: Machine, stop: Stop) -> None:
        self._stop(machine, stop)
        del self.world.machines[machine.name]

    def _retire(self, machine: Machine) -> None:
        """Remove a host for good, unless that would let the acting version rise."""
        others = [other.version for other in self._machines if other is not machine]
        if machine.node is not None and others and min(others) <= machine.version:
            self._remove(machine, _LEAVE)
            # A node that is stopped during its turn stays a member, and must be excluded.
            if machine.name in self.world.store.state.members:
                self._wait(1.0)  # a registration that is still on its way would admit it again
            if member := self.world.store.state.members.get(machine.name):
                exclude = Exclude(member.id, OPERATOR, "retired", True, member.incarnation)
                self.world.execute(exclude, OPERATOR)

    def _restart(self, machine: Machine, down_s: float = 5.0) -> None:
        """Stop a node gracefully and start it again. No raise may lock it out meanwhile (S58)."""
        programs, others = self.world.programs, set(self._machines) - {machine}
        # A newer host under a new name looks like a replacement, so no raise would wait for this
        # node (R70). Only a node that stays a member is safe then.
        is_replaced = any(self._joined_with.get(other, 0) > machine.version for other in others)
        stop = _STAY if is_replaced else self._rng.choice((_STAY, _LEAVE_FOR_NOW, _STAY))
        if stop is _LEAVE_FOR_NOW and any(other.version > machine.version for other in others):
            self._coverage.note("S58")
        self._stop(machine, stop)
        self._wait(self._rng.uniform(0.5, down_s))
        self.world.start(machine)
        self._wait(3.0)
        if (acting := self._record.acting) and acting > self.world.versions[machine.version]:
            problem = f"{machine.name} was only restarted, and is locked out"
            self._expect(lambda: programs.process_on(machine) is not None, problem, "S58", _SOON_S)

    def _upgrade_by_hand(self, release: int) -> None:
        """Install a good release without a rollout, and expect the acting version to follow."""
        world, rng, fate = self.world, self._rng, self._rng.choice([*LastNode, LastNode.RETURNS])
        if len(self._machines) == 1 and fate is not LastNode.IS_EPHEMERAL:
            fate = LastNode.IS_REPLACED
        world.narrate(f"{world.versions[release]} is installed by hand; the last old node {fate}")
        if fate is LastNode.IS_REPLACED:
            for machine in self._machines:
                self._join(release)
                self._remove(machine, _LEAVE_FOR_NOW)
        elif fate is LastNode.IS_EPHEMERAL:
            container = self._add(CONTAINER, self._machines[0].version)
            self._reinstall(
                [machine for machine in self._machines if machine is not container], release
            )
            self._remove(container, _LEAVE_FOR_NOW)
        else:
            self._upgrade_without(rng.choice(self._machines), fate, release)
        self._expect(
            lambda: self._acts_at(release),
            f"the raise waits for a node that {fate}",
            "S58",
            _SOON_S,
        )

    def _upgrade_without(self, last: Machine, fate: LastNode, release: int) -> None:
        """Upgrade in place. The last node is stopped before, between or after the others."""
        world, rng = self.world, self._rng
        others = [machine for machine in self._machines if machine is not last]
        before = rng.randint(0, len(others))
        self._reinstall(others[:before], release)
        self._remove(last, _LEAVE if fate is LastNode.LEAVES else _LEAVE_FOR_NOW)
        ends_s = world.agenda.now_s + _EXPECTED_BACK_S
        self._reinstall(others[before:], release)
        if fate is LastNode.NEVER_RETURNS:
            self._run_until(lambda: self._acts_at(release), ends_s - world.agenda.now_s)
        elif fate is LastNode.RETURNS:
            self._coverage.note("S58")
            # The longest absence ends five seconds before the raise stops waiting.
            self._wait(rng.choice((2.0, 2.0, 20.0, ends_s - world.agenda.now_s - 5.0)))
            world.machines[last.name] = last
            world.start(last)
            problem = f"{last.name} returns within five minutes, and is locked out"
            self._expect(lambda: world.programs.serves(last), problem, "S58", _SOON_S)
            self._reinstall([last], release)

    def _reinstall(self, machines: list[Machine], release: int) -> None:
        for machine in machines:
            self._stop(machine, _STAY)
            self._wait(1.0)
            self.world.restart(machine, release)
            self._wait(3.0)

    def _acts_at(self, release: int) -> bool:
        return self._record.acting == self.world.versions[release] and self._all_serve(release)
