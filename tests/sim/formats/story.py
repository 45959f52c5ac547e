"""A story of deploys that skip releases, and of downgrades that convert the data back.

Theory of operation: the story knows the formats of every release and of every stored document, so
it knows without asking the core what must happen. A release that cannot read the stored formats
must not become active (S71). A downgrade for which all conversions exist must be accepted, and must
end under faults before the older release serves (S72).
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.messages.replies import Done, SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.rollout.commands import (
    AbortRollout,
    OperatorCommand,
    RetryNode,
    apply_command,
)
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.faults import FAULTS
from tests.sim.faults.injection import Injection
from tests.sim.formats.programs import KEYS, VERSIONS, FormatWorld, Release
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.releases.script import OPERATOR

_TIMEOUT_S, _FAULTS_END_S = 120.0, 8.0
_RETRIES = 10
_FAULTS = (
    "node cut from the store",
    "messages delayed",
    "messages duplicated",
    "master resigned",
    "store killed, restarted",
    "store lost its last writes",
    "replica lost",
    "partition failed over",
    "partition lost its replica",
)


def draw_releases(rng: Random) -> list[Release]:
    """Draw releases that add formats and a collection, delete old formats, or omit a downgrade."""
    releases, brings_carts = [Release({"notes": VERSIONS[:1]})], rng.choice(VERSIONS)
    for version in VERSIONS[1:]:
        last, formats = releases[-1], {}
        for name, known in last.formats.items():
            kept = known[-1:] if rng.random() < 0.3 else known
            formats[name] = (*kept, version) if rng.random() < 0.75 else kept
        if version == brings_carts:
            formats["carts"] = (version,)
        one_way = {version} if rng.random() < 0.1 else set()
        releases.append(Release(formats, last.one_way | one_way))
    return releases


def draw_story(rng: Random, coverage: Coverage, *, tracing: bool = False) -> FormatStory:
    """Draw a cluster and its releases."""
    nodes = rng.randint(1, 3)
    config = WorldConfig(
        nodes=nodes,
        bootstrap_expect=nodes,
        with_replica=rng.random() < 0.6,
        partitions=rng.choice((1, 1, 2)),
        prepares=frozenset(rng.choice(((), ("n0",)))),
        versions=VERSIONS,
        before=(),
        migrations=(),
        writes=False,
    )
    return FormatStory(FormatWorld(config, rng, draw_releases(rng), tracing=tracing), coverage)


class FormatStory:
    """An operator who deploys releases, by their index, and goes back to earlier ones."""

    def __init__(self, world: FormatWorld, coverage: Coverage) -> None:
        self.world, self._rng, self._coverage = world, world.rng, coverage

    @property
    def record(self) -> ClusterRecord:
        """The cluster record."""
        assert self.world.store.state.record is not None
        return self.world.store.state.record

    def play(self) -> None:
        """Run the story."""
        self.world.narrate(f"in another cluster, the releases have formats: {self.world.releases}")
        self.form()
        # The releases that the cluster has acted at, and to which it can therefore go back.
        history = [0]
        for _ in range(3):
            current = history[-1]
            if current == len(VERSIONS) - 1 or (current and self._rng.random() < 0.8):
                target = self._rng.choice(history[:-1])
                history = (
                    history[: history.index(target) + 1]
                    if self._downgrade(current, target)
                    else history
                )
            elif self._upgrade(current, newer := self._rng.randrange(current + 1, len(VERSIONS))):
                history.append(newer)

    def _upgrade(self, current: int, newer: int) -> bool:
        """Deploy a newer release, or take it back if it cannot read the data; True if it stays."""
        release = self.world.releases[newer]
        stored = self.world.formats()
        fits = all(format_ in release.formats.get(name, (format_,)) for name, format_ in stored)
        self.world.allow_removed()
        self.deploy(newer)
        if not fits:
            self._coverage.note("S71")
            self.world.run_for(5.0)
            self.deploy(current)
        self.expect_settled(newer if fits else current, "S71")
        return fits

    def _downgrade(self, current: int, target: int) -> bool:
        """Downgrade to `target` and convert the data back; False if that is refused or aborted."""
        world, rng, installs = self.world, self._rng, self._rng.random() < 0.5
        older, version = world.releases[target], world.versions[target]
        is_possible = all(
            world.releases[current].converts(name, format_, older.target(name, version))
            for name, format_ in world.formats()
            if name in older.formats
        )
        for store in (world.store, *world.partitions):
            store.replicate()  # without a replica, this is the backup that a crash returns to
        command = StartDowngrade if installs else RequestDowngrade
        refusal = self.order(command(version, OPERATOR, converts_back=True))
        require(
            f"S72: the conversion back is refused: {refusal}" if refusal and is_possible else None
        )
        if refusal:
            return False
        self._coverage.note("S72")
        self.expect(lambda: world.acting == version, "S72: the acting version does not fall")
        world.run_for(0.1)  # until the members have it on their disks
        if rng.random() < 0.25 and self.record.converting_back_from is not None:
            self._abort(installs=installs)
            self.expect_settled(current, "S72")
            return False
        early = self.join("early", target)
        self._inject_faults()
        self.expect(lambda: world.serves(early), "S72: the older release is never admitted")
        self._finish_downgrade(current, target)
        self.leave(early)
        return True

    def _abort(self, *, installs: bool) -> None:
        """Abort a downgrade: by `abort` if it is a rollout, or else by releasing its hold."""
        if installs:
            require(self.order(AbortRollout(OPERATOR)) or None)
        else:
            self.world.release_hold()
        self.world.run_for(0.1)
        # The conversion may have ended before the abort. The downgrade's hold is then still there.
        if self.record.converting_back_from is None:
            self.world.release_hold()
            self.world.run_for(0.1)
        self._inject_faults()

    def _finish_downgrade(self, current: int, target: int) -> None:
        """Install the older release, after converting any newer data that a crash has restored."""
        world = self.world
        if world.has_lost_data:
            converter = self.join("converter", current)
            self.expect(partial(self._has_formats_of, target), "S72: restored data stays too new")
            self.expect(lambda: not self.record.is_conversion_due, "S72: the conversion stalls")
            self.finish_rollout()
            self.leave(converter)
        self.finish_rollout()
        self.deploy(target)
        world.release_hold()
        self.expect_settled(target, "S72")

    def _inject_faults(self) -> None:
        """Let up to three faults happen, and wait until they are over."""
        world, rng = self.world, self._rng
        fault = Injection(world, rng)
        # Kills are three times as likely as each other fault.
        for name in rng.sample((*_FAULTS, *["node killed"] * 3), rng.randint(0, 3)):
            world.run_for(rng.uniform(0.0, 2.0))
            world.narrate(f"fault: {name}")
            if name in _FAULTS:
                FAULTS[name](fault)
            else:
                fault.hit_random_machine(lambda machine: fault.restart(machine, 0.1, 4.0))
        world.run_for(_FAULTS_END_S)
        self.expect(lambda: bool(world.store.verified_record), "S49: the store stays unverified")

    # --- steps, which tests also use --------------------------------------------------------------

    def form(self) -> None:
        """Start the first release, and fill its collections."""
        for number in range(self.world.config.nodes):
            self.join(f"n{number}", 0)
        self.expect_settled(0, "S49")

    def join(self, name: str, release: int) -> Machine:
        """Start a node on a new machine."""
        self.world.allow_removed()
        self.world.machines[name] = machine = Machine(name, release, True, name)
        self.world.start(machine)
        return machine

    def leave(self, machine: Machine) -> None:
        """Remove a node for good."""
        self.world.feed(machine, Stop(leave=True))
        self.expect(lambda: machine.node is None, f"S49: {machine.name} does not stop")
        del self.world.machines[machine.name]

    def deploy(self, release: int) -> None:
        """Restart every node with a release, whether or not the previous one has come up."""
        for machine in self.world.machines.values():
            if machine.version != release:
                self.world.restart(machine, release)
                self.world.run_for(0.5)

    def finish_rollout(self) -> None:
        """Wait for the end of the rollout, and retry the steps whose result has got lost."""
        world = self.world
        for _ in range(_RETRIES):
            self.expect(
                lambda: not world.rollout or bool(world.rollout.pause), "S72: the rollback stalls"
            )
            for turn in world.rollout.turns if world.rollout else ():
                self.order(RetryNode(turn.node, OPERATOR))
        require("S72: the rollback does not end" if world.rollout else None)

    def snapshot(self) -> Snapshot:
        """Read the store as a command does, with the counters of all partitions."""
        reply = self.world.execute(ReadSnapshot(), OPERATOR)
        assert isinstance(reply, SnapshotRead)
        return reply.snapshot

    def order(self, command: OperatorCommand) -> str:
        """Give a command, and return its refusal, or ""."""
        try:
            reply = self.world.execute(apply_command(self.snapshot(), command), OPERATOR)
        except RefusedError as error:
            return str(error)
        return "" if isinstance(reply, Done) else str(reply)

    def expect_settled(self, release: int, invariant: str) -> None:
        """Wait until all nodes serve at a version, with its formats. Then write all documents."""
        world, version = self.world, self.world.versions[release]

        def is_settled() -> bool:
            record = world.store.verified_record
            if record is None or record.upgrade or record.is_conversion_due or record.rollout:
                return False
            # A restarted node serves a moment before the store has its report.
            members = world.store.state.members.values()
            is_confirmed = all(member.operating == version for member in members)
            all_serve = all(map(world.serves, world.machines.values()))
            return record.data == version and is_confirmed and all_serve

        self.expect(is_settled, f"{invariant}: the cluster does not come to rest at {version}")
        if not self._has_formats_of(release):
            require(f"S9: at rest at {version}, the formats are {sorted(world.formats())}")
        for name in sorted(world.releases[release].formats if world.is_writing else ()):
            for key in range(KEYS):
                world.write(next(iter(world.machines.values())), name, key)
        world.run_for(1.0)

    def _has_formats_of(self, release: int) -> bool:
        """True if all documents that a release knows have the format that it writes."""
        known, version = self.world.releases[release], self.world.versions[release]
        return all(
            known.target(name, version) in ("", format_) for name, format_ in self.world.formats()
        )

    def expect(self, reached: Callable[[], bool], problem: str) -> None:
        """Let time pass until a condition holds, or raise `ViolationError`."""
        require(None if self.world.run_for(_TIMEOUT_S, reached) else problem)
