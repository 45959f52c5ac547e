"""Takes a service through deploys and faults, and checks its lists of peers and its job.

Theory of operation: a story is a few episodes, each of which happens to one node. The episode knows
what the other nodes, the bystanders, must say about that node, and when. The bystanders must offer
each other throughout. After each episode, every list must become true (S59), and the job must run
(S61). A storm of overlapping faults ends the story; during it, only the job is checked (S60).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from peerupgrade.adapters.memory_store.state import LockState
from peerupgrade.core.messages import inputs
from peerupgrade.core.model.record import EPOCHS_BEGIN_MS
from peerupgrade.core.peers.peer import Peer
from peerupgrade.core.rollout import commands
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.faults import FAULTS, Injection
from tests.sim.job_runner import ENDING_S
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.peers.service import STARTUP_S, Service

_NODES, _EPISODES, _FAULTS = 4, 3, 6
# The time within which an announcement must reach the peers, the time within which they must notice
# a death (15 seconds without a check-in, and a margin), and the time allowed for a recovery.
_PROPAGATION_S, _DOWN_S, _HEAL_S = 0.1, 17.0, 40.0
_STORM = (
    *("node paused", "node cut from the store", "node's answers cut off", "clock drifts"),
    *("node's requests cut off", "node cut from lock servers", "gossip partitioned"),
    *("messages lost", "messages delayed", "pub/sub messages lost", "store killed, restarted"),
    *("pub/sub messages out of order", "store wiped", "master resigned", "marked away"),
)


class PeerStory:
    """One generated story of episodes that happen to a service of four nodes."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        is_ephemeral = rng.choice((False, False, True))
        config = WorldConfig(
            lock_servers=rng.choice((1, 1, 3)),
            gossip_s=rng.choice((0.0, 0.5)),
            bake_s=1.0 * is_ephemeral,
            lease_s=6.0 * is_ephemeral,
            bootstrap_expect=1,
            writes=False,
        )
        self.world = Service(config, rng, lambda *_: None, tracing=tracing)
        self.world.quarantine_s, self.world.steps.unknown = rng.choice((5.0, 3.5)), 0.0
        self.world.store.skew_ms = EPOCHS_BEGIN_MS  # a clock that is roughly right
        self._rng, self._coverage, self._gossips = rng, coverage, bool(config.gossip_s)
        self._machines = [self.world.add(f"p{number}", 0) for number in range(_NODES)]
        self._bystanders: list[Machine] = []

    def play(self) -> None:
        """Run the story, and raise `ViolationError` if a list or the job goes wrong."""
        world, rng = self.world, self._rng
        world.with_job = rng.sample(self._machines, rng.choice((1, 2, _NODES)))
        for machine in self._machines:
            machine.is_embedded, machine.installs, machine.observes = True, True, False
            world.start(machine)
        episodes: list[Callable[[Machine], None]] = [self._deploy, self._death, self._outage]
        episodes += [self._no_gossip, self._partition, self._freeze, self._maintenance]
        episodes += [self._failures, self._new_store if world.config.bake_s else self._rollout]
        self._await_recovery()
        if world.jobs.starts > 1:
            raise ViolationError("S61: a new cluster begins the job, and gives it up at once")
        for episode in (*rng.choices(episodes, k=_EPISODES), self._storm):
            victim = rng.choice((*world.jobs.running, rng.choice(self._machines)))
            self._bystanders = [other for other in self._machines if other is not victim]
            world.narrate(f"episode: {episode.__name__.strip('_')} of {victim.name}")
            episode(victim)
            self._await_recovery()

    # --- episodes ---------------------------------------------------------------------------------

    def _deploy(self, victim: Machine) -> None:
        """Restart a node. It must not be offered from its shutdown to the end of its startup."""
        self._announce(victim, is_open=False)
        self._expect(victim, 2.0, is_offered=False)
        self.world.feed(victim, inputs.Stop(leave=self._rng.choice((False, True))))
        self._expect(victim, 1.0, is_offered=False)
        self.world.restart(victim)
        self._expect(victim, STARTUP_S - _PROPAGATION_S, is_offered=False)
        self._run(_PROPAGATION_S)
        self._expect(victim, _PROPAGATION_S, is_offered=True)

    def _death(self, victim: Machine) -> None:
        """Kill a node. It must not be offered again, whatever happens to the others (R71)."""
        self.world.kill(victim)
        self._run(_DOWN_S)
        self._expect(victim, 1.0, is_offered=False)
        self.world.restart(newcomer := self._bystanders.pop())
        self._run(STARTUP_S + 1.0)
        self._bystanders.append(newcomer)
        # Make the newcomer master, because a master's gossip looks for the dead victim again.
        for other in self._bystanders[:-1]:
            self.world.feed(other, inputs.Resign(newcomer.name))
        for _ in range(12):
            self._expect(victim, 1.0, is_offered=False)
            assert newcomer.node is not None
            # Drop the list, to test a program that first asks for its peers at this moment.
            newcomer.node.peer_list = None
            self.world.feed(newcomer, inputs.WatchPeers())
        self._run(_PROPAGATION_S)
        self.world.store.up = False
        self._expect(victim, self._rng.uniform(1.0, 20.0), is_offered=False)
        self._restart_store()
        self._expect(victim, 10.0, is_offered=False)
        self.world.start(victim)

    def _outage(self, victim: Machine) -> None:
        """Take the store down. The peers must still be offered, and gossip must carry changes."""
        self.world.store.up = False
        self._expect(victim, self._rng.uniform(0.1, 20.0), is_offered=True)
        if self._gossips:
            self._close_and_open(victim)
        self._restart_store()
        self._expect(victim, 2.5, is_offered=True)
        self._close_and_open(victim)
        self._expect(victim, 10.0, is_offered=True)

    def _no_gossip(self, victim: Machine) -> None:
        """Block a node's gossip. It must still be offered, because it reaches the store (R55)."""
        victim.link.mute = victim.link.deaf = True
        self._expect(victim, 20.0, is_offered=True)
        self._close_and_open(victim)
        victim.link.mute = victim.link.deaf = False
        self._run(10.0)

    def _partition(self, victim: Machine) -> None:
        """Cut a node off from the store."""
        victim.link.answers_cut, victim.link.requests_cut = True, self._rng.choice((False, True))
        if self._rng.choice((False, True)):
            self._restart_store()
        # Only gossip can show that the node lives, and with a lease it would suspend itself.
        if self._gossips and not self.world.config.lease_s:
            self._expect(victim, _DOWN_S, is_offered=True)
            self._close_and_open(victim)
        else:
            self._run(_DOWN_S)
        victim.link.answers_cut = victim.link.requests_cut = False
        self.world.network.resubscribe(victim)

    def _freeze(self, victim: Machine) -> None:
        self.world.pause(victim, frozen_s := self._rng.choice((1.0, 2.4, 4.0, 20.0)))
        self._run(frozen_s)

    def _maintenance(self, victim: Machine) -> None:
        """Mark a node as away while its job takes longer to end than the master's lock lasts."""
        world = self.world
        world.jobs.ending_s = 2 * world.config.ttl_s
        world.feed(victim, self._rng.choice((inputs.Resign(), inputs.DetailsChanged(labels={}))))
        world.feed(victim, inputs.DetailsChanged(labels={"state": f"{world.agenda.now_s}"}))
        world.feed(victim, inputs.SetAway(away=True))
        self._run(world.jobs.ending_s)
        self._expect(victim, 1.0, is_offered=False)
        world.feed(victim, inputs.SetAway(away=False))
        world.jobs.ending_s = ENDING_S

    def _failures(self, _victim: Machine) -> None:
        """Let the job fail on some machines or on all, and later on others."""
        world, rng, jobs = self.world, self._rng, self.world.jobs
        for _ in range(2):
            broken = {
                *jobs.running,
                *rng.sample(world.with_job, rng.randint(0, len(world.with_job))),
            }
            fails_s, starts = rng.choice((0.01, 0.01, 5.0)), jobs.starts
            jobs.broken = dict.fromkeys(broken, fails_s)
            # The job moves after three failures on a node (R78). Allow for their pauses, too.
            self._run(len(broken) * (3 * fails_s + 6.0) + 10.0)
            if jobs.starts - starts > min(len(broken), len(world.with_job) - 1):
                raise ViolationError("S61: a failing job sends the role round in circles")
            if len(broken) < len(world.with_job) and not set(jobs.running) - broken:
                raise ViolationError(
                    "S61: the job keeps failing, although another node could run it"
                )
            jobs.broken = {}
            # Give the job time to recover. The longest pause between two attempts is 30 seconds.
            self._run(75.0)

    def _new_store(self, _victim: Machine) -> None:
        """Replace all containers and the store, so that nothing remembers an epoch."""
        self._bystanders = []
        for machine in self._machines:
            self.world.kill(machine)
        self.world.store.wipe()
        self.world.store.restart()
        for server in self.world.locks:
            server.state = LockState()
        for machine in self._machines:
            self.world.start(machine)

    def _rollout(self, _victim: Machine) -> None:
        world, rng, self._bystanders = self.world, self._rng, []
        newer = world.versions[1 + max(machine.version for machine in self._machines)]
        world.command(commands.StartRollout(newer, "operator"))
        if rng.choice((False, True)):
            self._run(rng.uniform(0.5, 5.0))
            world.command(commands.AbortRollout("operator", "errors", rollback=True))

        self._run_until_no_problem(
            lambda: "S61: the job keeps a rollout from ending" if world.rollout else ""
        )

    def _storm(self, _victim: Machine) -> None:
        self._bystanders = []
        for name in self._rng.choices(_STORM, k=_FAULTS):
            self.world.narrate(f"fault: {name}")
            FAULTS[name](Injection(self.world, self._rng))
            self._run(self._rng.uniform(0.0, 4.0))
        self._run(10.0)

    def _restart_store(self) -> None:
        if self._rng.choice((False, True)):
            self.world.narrate("the store has lost everything")
            self.world.store.wipe()
        self.world.store.restart()
        self.world.network.resubscribe(*self._machines)

    def _close_and_open(self, victim: Machine) -> None:
        self._announce(victim, is_open=False)
        self._announce(victim, is_open=True)

    def _announce(self, victim: Machine, *, is_open: bool) -> None:
        self.world.listen(victim, is_open=is_open)
        self._expect(victim, _PROPAGATION_S, is_offered=is_open)

    # --- checks -----------------------------------------------------------------------------------

    def _run(self, duration_s: float, check: Callable[[], None] = lambda: None) -> None:
        """Let time pass, and check all along that the bystanders offer each other."""
        for _ in range(round(duration_s / _PROPAGATION_S)):
            self.world.run_for(_PROPAGATION_S)
            check()
            for bystander in self._bystanders:
                self._require(bystander, is_offered=True)

    def _expect(self, victim: Machine, duration_s: float, *, is_offered: bool) -> None:
        self._run(duration_s, partial(self._require, victim, is_offered=is_offered))

    def _require(self, machine: Machine, *, is_offered: bool) -> None:
        for watcher in self._bystanders:
            if watcher is not machine and (machine.name in _offered(watcher)) != is_offered:
                does = "does not offer" if is_offered else "offers"
                at_s = self.world.agenda.now_s
                raise ViolationError(f"S59: {watcher.name} {does} {machine.name} at {at_s:.1f} s")

    def _await_recovery(self) -> None:
        """Wait until all lists of peers are right, and the master runs the job."""
        for invariant in ("S59", "S60", "S61"):
            self._coverage.note(invariant)
        self._run_until_no_problem(self._discrepancy)
        self._run(2.0)  # a node that was silent until just now may still be taken for down
        self._run_until_no_problem(self._discrepancy)

    def _run_until_no_problem(self, problem: Callable[[], str]) -> None:
        """Run until `problem` returns "", or raise its text as a violation after `_HEAL_S`."""
        end_s = self.world.agenda.now_s + _HEAL_S
        while found := problem():
            if self.world.agenda.now_s > end_s:
                raise ViolationError(found)
            self._run(_PROPAGATION_S)

    def _discrepancy(self) -> str:
        """Return what is still wrong with a list of peers or with the job; "" if nothing is."""
        nodes = [machine.node for machine in self.world.listening if machine.node is not None]
        truth = {
            node.config.id: (str(node.membership.operating), node.membership.config.labels)
            for node in nodes
        }
        for watcher in self._machines:
            listed = {name: (p.operating, p.labels) for name, p in _offered(watcher).items()}
            others = {name: facts for name, facts in truth.items() if name != watcher.name}
            if len(truth) < _NODES or listed != others:
                return f"S59: {watcher.name} keeps offering {listed}"
        # A job lock (R90) is only a stopgap here. In the end, a node with the job must be master.
        is_on_master = any(
            machine.node and machine.node.master.epoch for machine in self.world.jobs.running
        )
        has_lock = any(
            machine.node and machine.node.jobs.holding.locks for machine in self.world.jobs.running
        )
        return "" if is_on_master and not has_lock else "S61: the master does not run the job"


def _offered(watcher: Machine) -> dict[str, Peer]:
    peers = watcher.node.peer_list.peers if watcher.node and watcher.node.peer_list else None
    return {peer.name: peer for peer in peers or () if peer.operating}
