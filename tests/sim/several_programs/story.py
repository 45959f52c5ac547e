"""Deploys and scales the programs of one cluster independently, also to zero, under faults.

Theory of operation: whatever happens, no job may run twice or get a lower epoch (S60). A job that a
serving node has may pause only for an election, unless a fault has just struck (S61). An upgrade
must end once every program is back, and every program that was deployed must have had its hooks
run (S17) and its collection converted (S9).
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from random import Random

from peerupgrade.core.messages import inputs
from peerupgrade.core.model.hooks import HookPhase, HookState
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.faults import FAULTS, Injection
from tests.sim.formats.programs import VERSIONS
from tests.sim.job_runner import ENDING_S, JOB
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.several_programs.programs import STARTUP_S, Program, ProgramWorld

_JOBS = (JOB, "mail", "report")
_EPISODES, _POLL_S, _TIMEOUT_S = 4, 0.25, 180.0
# The longest pause of a job. If a master leaves without a successor, the next election waits for
# the lifetime of a lock, and the new master may have to hand its role over once more.
_ELECTION_S = 6.0
_STORM = (
    *("node paused", "node cut from the store", "node's answers cut off", "clock drifts"),
    *("node's requests cut off", "node cut from lock servers", "messages lost", "master resigned"),
    *("messages delayed", "messages duplicated", "pub/sub messages lost"),
    *("pub/sub messages out of order", "store killed, restarted"),
)


def draw_program(name: str, rng: Random) -> Program:
    """Draw a program whose jobs may change with a release, and may be those of another one."""

    def draw_jobs() -> tuple[str, ...]:
        return tuple(sorted(rng.sample(_JOBS, rng.choice((0, 1, 1, 2)))))

    def draw_versions(chance: float) -> tuple[str, ...]:
        return tuple(version for version in VERSIONS[1:] if rng.random() < chance)

    jobs = [draw_jobs()]
    for _ in VERSIONS[1:]:
        jobs.append(draw_jobs() if rng.random() < 0.3 else jobs[-1])
    formats = (VERSIONS[0], *draw_versions(0.5)) if rng.random() < 0.5 else ()
    return Program(name, jobs, draw_versions(0.3), draw_versions(0.4), formats)


def draw_story(rng: Random, coverage: Coverage, *, tracing: bool = False) -> ProgramStory:
    """Draw a cluster and its programs."""
    programs = [draw_program(name, rng) for name in ("web", "worker", "cron")[: rng.randint(2, 3)]]
    config = WorldConfig(
        lock_servers=rng.choice((1, 1, 3)),
        with_replica=True,
        bootstrap_expect=1,
        versions=VERSIONS,
        writes=False,
    )
    return ProgramStory(ProgramWorld(config, rng, programs, tracing=tracing), coverage)


class ProgramStory:
    """An operator who runs several programs."""

    def __init__(self, world: ProgramWorld, coverage: Coverage) -> None:
        self.world, self._rng, self._coverage = world, world.rng, coverage
        self.release = 0
        self._numbers = count(1)
        self._excused_until_s = 0.0  # when the last fault has had all its effects
        self._idle_since_s: dict[str, float] = {}
        self._failed_on: set[Machine] = set()

    def play(self) -> None:
        """Run the story."""
        world, rng = self.world, self._rng
        world.narrate(f"another cluster has {list(world.programs_by_name.values())}")
        self._excuse(10.0)
        for program in world.programs_by_name:
            self.scale(program, rng.randint(1, 2))
        self.settle()
        episodes = [self._upgrade, self._upgrade, self._rescale, self._fault, self._failures]
        for episode in (self._upgrade, *rng.choices(episodes, k=_EPISODES - 1)):
            world.narrate(f"episode: {episode.__name__.strip('_')}")
            episode()
            self.settle()

    # --- episodes ---------------------------------------------------------------------------------

    def _upgrade(self) -> None:
        """Deploy the next release to each program in turn, and check that its hooks have run."""
        world, rng, previous = self.world, self._rng, self.world.versions[self.release]
        self.release = min(self.release + rng.choice((1, 1, 2)), len(VERSIONS) - 1)
        programs = rng.sample(sorted(world.programs_by_name), len(world.programs_by_name))
        *deployed, last = programs
        # A program that is at zero throughout misses its hooks, which only an operator runs later.
        absent = deployed.pop() if rng.random() < 0.2 else ""
        if absent:
            self.scale(absent, 0)
        for program in deployed:
            self.deploy(program)
        stopped = rng.choice(deployed) if deployed and rng.random() < 0.3 else ""
        if stopped:
            self.scale(stopped, 0)
        for machine in world.machines.values():
            machine.callback_hangs_s, machine.hook_fails = (
                rng.choice((0.0, 4.0)),
                rng.choice((0, 9)),
            )
        self.deploy(last)
        self.run(rng.uniform(0.0, 15.0))
        if rng.random() < 0.5:
            self._fault()
        for program in filter(None, (absent, stopped)):
            self.scale(program, 1)
        self.settle()
        for program in (*deployed, last):
            for hook in world.programs_by_name[program].hooks(world.versions[self.release]):
                # Nothing is known of a `before` hook whose program has left before it was due.
                is_due = program != stopped or hook.phase is HookPhase.MIGRATION
                if is_due and hook.version > previous:
                    self._require_finished(hook)

    def _rescale(self) -> None:
        programs = sorted(self.world.programs_by_name)
        program = self._rng.choice(programs)
        for size in (self._rng.choice((0, 3)), self._rng.randint(1, 2)):
            self.scale(program, size)
            self.run(8.0)

    def _fault(self) -> None:
        """Kill or pause a node with a job, mark it as away, or inject several random faults."""
        world, rng = self.world, self._rng
        holders = [run.machine for run in world.jobs.runs]
        victim, kind = rng.choice(holders or list(world.machines.values())), rng.randrange(4)
        if kind == 0:
            world.kill(victim)
            self._excuse(world.config.ttl_s)
            self.run(rng.uniform(1.0, 20.0))
            world.start(victim)
        elif kind == 1:
            world.pause(victim, frozen_s := rng.choice((1.0, 2.4, 4.0, 12.0)))
            self._excuse(frozen_s)
            self.run(frozen_s)
        elif kind == 2:
            world.jobs.ending_s = 2 * world.config.ttl_s
            world.feed(victim, inputs.SetAway(away=True))
            self._excuse(2 * world.jobs.ending_s)
            self.run(2 * world.jobs.ending_s)
            world.feed(victim, inputs.SetAway(away=False))
            world.jobs.ending_s = ENDING_S
        else:
            for name in rng.choices(_STORM, k=4):
                world.narrate(f"fault: {name}")
                FAULTS[name](Injection(world, rng))
                resumed_s = max(machine.paused_until_s for machine in world.machines.values())
                self._excuse(max(20.0, resumed_s - world.agenda.now_s))
                self.run(rng.uniform(0.0, 4.0))
            self.run(20.0)

    def _failures(self) -> None:
        """Let a job fail where it runs. It must move if its program has another node (R78)."""
        world = self.world
        for machine in world.jobs.running:
            jobs, world.jobs.broken = world.jobs_of(machine), {machine: 0.01}
            self.run(15.0)
            self._failed_on.add(machine)
            untried = (
                machine for machine in world.machines.values() if machine not in self._failed_on
            )
            if jobs in map(world.jobs_of, untried) and world.jobs.running == [machine]:
                require(f"S61: the job keeps failing on {machine.name}")
            world.jobs.broken = {}

    # --- steps, which tests also use --------------------------------------------------------------

    def nodes_of(self, program: str) -> list[Machine]:
        """Return the machines of a program."""
        return [
            machine for name, machine in self.world.machines.items() if name.startswith(program)
        ]

    def scale(self, program: str, size: int) -> None:
        """Start or stop nodes until a program has so many."""
        for machine in self.nodes_of(program)[size:]:
            self.stop(machine, leave=True)
            del self.world.machines[machine.name]
        for _ in range(size - len(self.nodes_of(program))):
            name = f"{program}.{next(self._numbers)}"
            self.world.machines[name] = machine = Machine(name, self.release, True, name)
            self.world.start(machine)

    def deploy(self, program: str) -> None:
        """Restart the nodes of a program with the current release, one after the other."""
        for machine in self.nodes_of(program):
            self.stop(machine, leave=False)
            self.world.restart(machine, self.release)
            self.run(STARTUP_S + 1.0)

    def stop(self, machine: Machine, *, leave: bool) -> None:
        """Stop a program gracefully, as the runtime does: its jobs end, and then its node."""
        world = self.world
        world.listen(machine, is_open=False)
        self.expect(lambda: all(run.machine is not machine for run in world.jobs.runs), "a job")
        world.feed(machine, inputs.Stop(leave))
        self.expect(lambda: machine.node is None, f"the stop of {machine.name}")

    def settle(self) -> None:
        """Wait until the upgrade has ended, and the master runs all the jobs that it has."""
        world, version = self.world, self.world.versions[self.release]

        def is_settled() -> bool:
            record = world.store.verified_record
            if record is None or record.data != version or record.upgrade is not None:
                return False
            master = world.machines.get(record.master)
            if master is None or not all(map(self._gets_work, world.machines.values())):
                return False
            return all(world.jobs.machines_of(job) == [master] for job in world.jobs_of(master))

        self.expect(is_settled, f"the cluster to come to rest at {version}")
        for machine in world.machines.values():
            machine.callback_hangs_s, machine.hook_fails = 0.0, 0
        for name, format_ in sorted(world.formats()):
            if format_ != world.releases[self.release].target(name, version):
                require(f"S9: at rest at {version}, {name} has records of format {format_}")
        self.run(_ELECTION_S + 1.0)

    def run(self, duration_s: float) -> None:
        """Let time pass, and check that the jobs run."""
        for _ in range(round(duration_s / _POLL_S)):
            self.world.run_for(_POLL_S)
            self._check_jobs()

    def expect(self, reached: Callable[[], bool], awaited: str) -> None:
        """Let time pass until a condition holds, or raise `ViolationError`."""
        end_s = self.world.agenda.now_s + _TIMEOUT_S
        while not reached():
            if self.world.agenda.now_s > end_s:
                require(f"S61: with several programs, the wait for {awaited} does not end")
            self.run(_POLL_S)

    # --- checks -----------------------------------------------------------------------------------

    def _excuse(self, duration_s: float) -> None:
        """Allow the jobs to pause for this long, because of a fault or a start."""
        self._excused_until_s = max(self._excused_until_s, self.world.agenda.now_s + duration_s)

    def _gets_work(self, machine: Machine) -> bool:
        return machine in self.world.open and self.world.serves(machine)

    def _keeps_jobs(self, name: str) -> bool:
        """True if a program has had the same jobs in all releases so far."""
        program = self.world.programs_by_name[name]
        return len(set(program.jobs[: self.release + 1])) == 1

    def _check_jobs(self) -> None:
        """Check that no job of a serving node pauses for longer than an election (S61)."""
        world, now_s = self.world, self.world.agenda.now_s
        able = filter(self._gets_work, world.machines.values())
        # While the releases differ, a job may wait for another that could be the same job under a
        # new name (R90).
        has_one_release = len({machine.version for machine in world.machines.values()}) == 1
        idle = {job for machine in able for job in world.jobs_of(machine)}
        if not has_one_release and not all(map(self._keeps_jobs, world.programs_by_name)):
            idle.clear()
        idle -= {run.job for run in world.jobs.runs if not run.is_cancelled}
        self._idle_since_s = {job: self._idle_since_s.get(job, now_s) for job in sorted(idle)}
        for job, since_s in self._idle_since_s.items():
            self._coverage.note("S61")
            if now_s > max(since_s, self._excused_until_s) + _ELECTION_S:
                require(f"S61: no node has run {job} for {now_s - since_s:.1f} s")

    def _require_finished(self, hook: HookState) -> None:
        self._coverage.note("S17")
        if not self.world.store.state.steps.get(hook.key, hook).finished:
            require(f"S17: the upgrade has ended without the hook {hook.key}")
