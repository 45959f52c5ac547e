"""Scripted stories of hosts with habits."""

from random import Random

from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.rollout.commands import StartRollout
from tests.sim.advice.operator import Operator
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.observed import StepBegins
from tests.sim.releases.host_quirks import LATE, AwkwardHosts, AwkwardPrograms
from tests.sim.releases.programs import NEW, Flaw
from tests.sim.releases.script import OPERATOR, Script


class RecordingHosts(AwkwardHosts):
    """Hosts that note their prepare steps, too."""

    def _prepare(self, machine, order, release):
        self.observe(self, StepBegins(machine, order))
        AwkwardHosts._prepare(self, machine, order, release)


class Story(Script):
    """A cluster that has formed with the old release.

    Attributes:
        steps: Each step that has begun, as its time, its host, its name and its release.
    """

    def __init__(
        self, *habits, nodes=2, runs=True, exits=False, step_s=20.0, probed=False, **config
    ):
        names = frozenset([LATE, *(f"n{index}" for index in range(nodes))])
        config = WorldConfig(
            nodes=nodes,
            bootstrap_expect=nodes,
            probing=Probing(interval_s=1.0, wait_s=step_s),
            supervision=Supervision(1.0, step_s) if runs else None,
            versions=("1.0", "2.0", "2.1", "3.0"),
            before=(),
            migrations=(),
            **{"prepares": names, **config},
        )
        rng, self.steps = Random(1), []
        world = RecordingHosts(config, rng, self._observe, habits=frozenset(habits), exits=exits)
        world.probed = names if probed else frozenset()
        world.programs = AwkwardPrograms(world, rng, {}, names, 3.0)
        super().__init__(world)
        self._form()

    wait, until, order, serve = Script._wait, Script._run_until, Script._order, Script._all_serve
    add, crash, restart_store = Script._add, Script._crash, Script._restart_store
    record, machines = Script._record, Script._machines

    def _observe(self, world, what):
        if isinstance(what, StepBegins):
            work = what.order.progress
            release = world.versions.index(work.version)
            self.steps.append((world.agenda.now_s, what.machine.name, work.step, release))

    def ran(self, step, release):
        """Return the hosts that have begun a step for a release, once for each time."""
        return [name for _, name, *what in self.steps if what == [step, release]]

    def start(self, release=NEW, flaw=Flaw.NONE, **strategy):
        self.world.published, self.world.programs.flaws[release] = release, flaw
        self.order(StartRollout(self.world.versions[release], OPERATOR, "", Strategy(**strategy)))

    def upgrade(self, release=NEW):
        self.start(release)
        assert self.until(lambda: self.record.data == self.world.versions[release], 1000.0)
        self.wait(3.0)

    def at(self, step: TurnStep, release=NEW):
        """Wait until a host is at a step, and return it."""

        def found():
            for machine in self.machines:
                work = machine.disk.turn_progress
                wanted = (step, TurnState.RUNNING, self.world.versions[release])
                if work and (work.step, work.state, work.version) == wanted:
                    return machine
            return None

        assert self.until(lambda: found() is not None, 1000.0)
        return found()

    def serving(self):
        """Return the release of each host whose clients get right answers."""
        programs = self.world.programs
        return {
            machine.name: programs.process_on(machine).release
            for machine in self.machines
            if programs.serves(machine)
        }

    def ends_with(self, release, limit_s=240.0):
        return self.until(lambda: self.record.rollout is None and self.serve(release), limit_s)

    def why(self):
        return {(one.code, one.subject): one for one in Operator(self.world).why().blockers}
