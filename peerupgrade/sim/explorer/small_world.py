"""Small worlds: a stage, an observer, and the faults that may still strike.

Theory of operation: a world begins as a cluster that has formed and settled at the first version.
`moves` lists everything that can happen next: what is under way, what operators do (they give every
node the next versions, in any order and at any moment), and faults. `after` returns the world after
a move, or raises the invariant that does not hold there. `key` is equal for worlds that behave
alike from now on.

What keeps the worlds small, and is left to the random simulator:

- Time passes only when nothing else can happen on a running node, and then for longer than any
  quarantine and any lock. Messages take milliseconds; a node that takes seconds counts as paused.
  Meanwhile a running master extends its lock, and nodes that poll the store do so.
- The copy that survives a loss is made when the store begins to lose writes, not at each write.
  Only a few writes are lost, and no seconds pass until then.
- A node contends for the lock only while that is free; at other times it changes nothing.
- The *grain* says how much one event does:

  fine    Subscriptions deliver immediately unless a fault stalls them or pauses the node, so they
          are late all together. A lock request and its answer are one event, and so is a request
          that changes nothing in the store. Everything else is an event of its own.
  medium  Once the store has executed a request, the answer arrives immediately, and a write to disk
          that does not let the node change its version is done immediately: no other node can tell.
          A process that dies in between is the same as one that dies before, if its request is
          executed after all ("crash unanswered").
  coarse  A request that only describes its sender (admission, report, attaching) is executed when
          it is sent: its delay is the same as the delay of what led to it. A node without a version
          begins to operate as soon as it may. A sleeping node later receives the newest of what it
          missed under each acting version and each verification.
"""

from __future__ import annotations

from collections.abc import Iterator
from copy import copy
from dataclasses import dataclass, fields, replace
from enum import StrEnum

from peerupgrade.core.messages.effects import Timer
from peerupgrade.core.messages.inputs import InstalledChanged, Stop
from peerupgrade.core.messages.requests import Commit, SetRollout
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.sim.explorer.fingerprint import fingerprint
from peerupgrade.sim.explorer.ghost import Ghost, judge, writes_lost
from peerupgrade.sim.explorer.host import Host, StageEvent
from peerupgrade.sim.explorer.stage import Journal, Stage, StageConfig

_WAIT_S = 6.0  # longer than the quarantine, and than the lock
_EXTEND_S = 1.0
_PROBATION_MS = 3000  # shorter than any wait
_BY_THE_CLOCK = (Timer.EXTEND, Timer.STEP_DOWN, Timer.ROUND, Timer.RETRY_STORE)
_POLLS = (Timer.RETRY_STORE, Timer.DECIDE)
_WRITES_NOTHING = ("saved", "crash", "pause", "stall")
STRIKES = ("crash", "crash unanswered", "pause", "resume", "stall", "unstall", "lag", "lose")


class Grain(StrEnum):
    """How much happens in one event."""

    FINE = "fine"
    MEDIUM = "medium"
    COARSE = "coarse"


_FINE = frozenset(("received", "drained", "read"))
_MEDIUM = _FINE | {"reply", "saved"}
_DESCRIBE_SENDER = {"Admit", "Report", "Leave", "Attach"}
_NOTES = {"upgrade began", "upgrade withdrawn"}  # commits that nothing depends on
_IMMEDIATE = {
    Grain.FINE: _FINE,
    Grain.MEDIUM: _MEDIUM,
    Grain.COARSE: _MEDIUM | _DESCRIBE_SENDER | _NOTES | {"first switch", "newest"},
}


@dataclass(frozen=True, slots=True)
class Faults:
    """How many faults of each kind may still strike.

    Attributes:
        crashes, pauses: of a process.
        losses: of the store's last writes.
        stalls: of a node's subscriptions.
        put_backs: careful operators return a node to the version before.
    """

    crashes: int = 0
    losses: int = 0
    pauses: int = 0
    stalls: int = 0
    put_backs: int = 0

    def cover(self, other: Faults) -> bool:
        """True if at least as many of each kind are left as in `other`."""
        return all(getattr(self, one.name) >= getattr(other, one.name) for one in fields(Faults))


@dataclass(frozen=True, slots=True)
class Config:
    """The size of a small world.

    Attributes:
        in_place: software is replaced under the running process, without a restart.
        swift: a node that stops for other software starts again before anything else happens.
        with_replica: writes are lost by failovers, otherwise by a restart of the only server.
        lost_writes: the maximum number of writes that a loss takes.
        begins_before: start when every node has the next version and the master is about to make
            this commit. That leaves room for more faults.
        probation: operators have upgraded all nodes during a rollout that has a probation.
    """

    nodes: int = 3
    versions: tuple[str, ...] = ("1.0", "2.0")
    faults: Faults = Faults()
    in_place: bool = False
    swift: bool = False
    with_replica: bool = True
    grain: Grain = Grain.COARSE
    lost_writes: int = 2
    begins_before: str = ""
    probation: bool = False


@dataclass(slots=True)
class SmallWorld:
    """A stage, the observer's ghost state, and the faults that are left."""

    config: Config
    stage: Stage
    ghost: Ghost
    faults: Faults
    lagging: bool = False

    @property
    def key(self) -> bytes:
        """Equal for worlds that behave alike from now on, given the same faults."""
        return fingerprint(self.stage, self.ghost.remarks(self.stage), lagging=self.lagging)

    @property
    def is_complete(self) -> bool:
        """True once every node operates at the newest version, and nothing is left to do."""
        record, operating = self.stage.store.verified_record, self.stage.operating()
        newest = parse_version(self.config.versions[-1])
        return (
            record is not None
            and record.acting == record.data == newest
            and record.upgrade is None
            and len(operating) == len(self.stage.hosts)
            and all(node.version == newest for node in operating)
        )

    # --- what can happen next ---------------------------------------------------------------------

    def moves(self) -> list[StageEvent]:
        """Return everything that can happen next."""
        events = [event for event in self.stage.possible() if not self._is_by_clock(event)]
        moves = [*events, *self._operator_moves(), *self._fault_moves()]
        if self.lagging:
            return self._moves_before_loss(moves)
        hosts = self.stage.hosts
        busy = any(hosts[event.host].node is not None for event in events)
        if not busy and self._awaits_clock():
            moves.append(StageEvent("wait", ""))
        return moves

    def _moves_before_loss(self, moves: list[StageEvent]) -> list[StageEvent]:
        """Return the moves that matter while the store loses writes.

        The first one must write something: a move that writes nothing could as well have happened
        before. After the last lost write, only moves that write nothing remain.
        """
        lost = self._lost_writes()
        if lost == 0:
            return [move for move in moves if move.kind not in _WRITES_NOTHING]
        if lost < self.config.lost_writes:
            return moves
        return [move for move in moves if move.kind in (*_WRITES_NOTHING, "switched", "lose")]

    def _is_by_clock(self, event: StageEvent) -> bool:
        """True for timers that make no difference unless seconds pass."""
        if event.timer is Timer.CONTEND:
            return self.stage.lock_held
        return event.timer in _BY_THE_CLOCK

    def _awaits_clock(self) -> bool:
        """True if something continues only when time passes."""
        now_ms, state = self.stage.store_now_ms, self.stage.store.state
        if now_ms < state.quarantine_until_ms:
            return True
        for host in self.stage.hosts.values():
            if host.awake and any(timer not in _BY_THE_CLOCK for timer in host.timers):
                return True
        return False

    def _operator_moves(self) -> Iterator[StageEvent]:
        newest = parse_version(self.config.versions[-1])
        for host in self.stage.hosts.values():
            if host.node is None:
                yield StageEvent("start", host.name)
                if host.stopped and self._before(host) is not None:
                    yield StageEvent("put back", host.name)
            elif host.installed < newest and not host.paused and self._may_upgrade(host):
                yield StageEvent(
                    "replace in place" if self.config.in_place else "replace", host.name
                )
            if self.faults.put_backs and host.awake and self._before(host) is not None:
                yield StageEvent("stop", host.name)

    def _may_upgrade(self, host: Host) -> bool:
        """True if a careful operator, who skips no version, would upgrade the node now."""
        record = self.stage.store.state.record
        return record is not None and record.acting is not None and host.installed <= record.acting

    def _fault_moves(self) -> Iterator[StageEvent]:
        faults = self.faults
        for host in self.stage.hosts.values():
            if host.node is None:
                continue
            if faults.crashes:
                yield StageEvent("crash", host.name)
                for which in range(0 if self.config.grain is Grain.FINE else len(host.asked)):
                    yield StageEvent("crash unanswered", host.name, which)
            if host.paused:
                yield StageEvent("resume", host.name)
            elif faults.pauses:
                yield StageEvent("pause", host.name)
            if host.stalled:
                yield StageEvent("unstall", host.name)
            elif faults.stalls:
                yield StageEvent("stall", host.name)
        if self.lagging and self._lost_writes():
            yield StageEvent("lose", "")
        elif faults.losses and not self.lagging:
            yield StageEvent("lag", "")

    def _lost_writes(self) -> int:
        """Return the number of revisions that a loss would take."""
        state, kept = self.stage.store.state, self.stage.store.copy
        assert state.record is not None
        assert kept.record is not None
        members = state.members_revision - kept.members_revision
        return members + sum(state.record.order) - sum(kept.record.order)

    def _version(self, text: str) -> tuple[Version, Version]:
        """Return a version and its lowest supported version, which is the one before."""
        index = self.config.versions.index(text)
        return parse_version(text), parse_version(self.config.versions[max(0, index - 1)])

    def _next(self, host: Host) -> tuple[Version, Version]:
        versions = self.config.versions
        return self._version(versions[versions.index(str(host.installed)) + 1])

    def _before(self, host: Host) -> tuple[Version, Version] | None:
        """Return the version to which a careful operator may put a node back.

        That is never below the version at which the node has operated.
        """
        index = self.config.versions.index(str(host.installed))
        before = self._version(self.config.versions[index - 1]) if index else None
        known = host.disk.record.acting if host.disk.record is not None else None
        return None if before is None or (known is not None and before[0] < known) else before

    # --- moves ------------------------------------------------------------------------------------

    def after(self, move: StageEvent) -> tuple[SmallWorld, Journal]:
        """Return the world after a move, and what happened in it.

        Raises:
            ViolationError: an invariant does not hold in it.
        """
        world = copy(self)
        world.stage = self.stage.clone()
        world.do(move)
        journal = world.stage.take_journal()
        world.ghost = judge(world.stage, world.ghost, journal)
        return world, journal

    def do(self, move: StageEvent) -> None:
        """Make a move in this world."""
        stage, name = self.stage, move.host
        match move.kind:
            case "start":
                stage.start(name)
                if stage.hosts[name].saving is not None:  # a crash before that is like no start
                    stage.do(StageEvent("saved", name))
            case "replace":
                stage.kill(name, lose_requests=self.config.grain is not Grain.FINE)
                stage.install(name, *self._next(stage.hosts[name]))
                if self.config.swift:
                    self.do(StageEvent("start", name))
            case "replace in place":
                installed, lowest = self._next(stage.hosts[name])
                stage.install(name, installed, lowest)
                stage.feed(name, InstalledChanged(installed, lowest))
            case "stop":
                self._spend("put_backs")
                stage.feed(name, Stop(leave=False))
            case "put back":
                before = self._before(stage.hosts[name])
                assert before is not None
                stage.install(name, *before)
                self.do(StageEvent("start", name))
            case "wait":
                self._wait()
            case _:
                self._strike_or_deliver(move)

    def _strike_or_deliver(self, move: StageEvent) -> None:
        stage, name = self.stage, move.host
        match move.kind:
            case "crash":
                self._spend("crashes")
                stage.kill(name, lose_requests=self.config.grain is not Grain.FINE)
            case "crash unanswered":
                self._spend("crashes")
                stage.kill(name)
                stage.do(StageEvent("store", name, move.which))
            case "pause":
                self._spend("pauses")
                stage.pause(name)
            case "resume":
                stage.resume(name)
            case "stall":
                self._spend("stalls")
                stage.stall(name)
            case "unstall":
                stage.unstall(name)
            case "lag":
                self._spend("losses")
                self.lagging = True
                stage.replicate()
                stage.cut_replica()
            case "lose":
                self.lagging = False
                stage.fail_over()
                self.ghost = writes_lost(stage, self.ghost)
            case _:
                stage.do(move)

    def _spend(self, fault: str) -> None:
        self.faults = replace(self.faults, **{fault: getattr(self.faults, fault) - 1})

    def _wait(self) -> None:
        """Let seconds pass. A running master stays master."""
        stage = self.stage
        stage.drop_orphaned_requests()
        for _ in range(round(_WAIT_S / _EXTEND_S)):
            stage.pass_time(_EXTEND_S)
            for name, host in list(stage.hosts.items()):
                if host.awake and Timer.EXTEND in host.timers:
                    stage.do(StageEvent("timer", name, timer=Timer.EXTEND))
        for name, host in list(stage.hosts.items()):
            for timer in _POLLS:
                if host.awake and timer in stage.hosts[name].timers:
                    stage.do(StageEvent("timer", name, timer=timer))


def formed(config: Config) -> SmallWorld:
    """Return a cluster that has settled at the first version."""
    stage_config = StageConfig(
        hosts=config.nodes,
        with_replica=config.with_replica,
        immediate=_IMMEDIATE[config.grain],
    )
    stage = Stage(stage_config)
    first = parse_version(config.versions[0])
    for index in range(config.nodes):
        stage.add(f"n{index + 1}", first, first)
        stage.start(f"n{index + 1}")
    stage.live(10.0)
    assert len(stage.operating()) == config.nodes
    stage.replicate()
    if config.probation:
        _roll_out(stage, config)
    if config.begins_before:
        _advance(stage, config)
    stage.take_journal()
    return SmallWorld(config, stage, Ghost.of(stage), config.faults)


def _roll_out(stage: Stage, config: Config) -> None:
    """Start a rollout with a probation that leaves the upgrades to operators."""
    record, version = stage.store.state.record, parse_version(config.versions[1])
    assert record is not None
    strategy = Strategy(probation_ms=_PROBATION_MS)
    rollout = Rollout("1.1", version, "", "", 0, strategy, skipped=tuple(stage.hosts))
    stage.operate(SetRollout(record.revision, rollout, "rollout", "", ""))


def _advance(stage: Stage, config: Config) -> None:
    """Install the second version everywhere, and stop before the configured commit."""
    before, installed = (parse_version(text) for text in config.versions[:2])
    for name in stage.hosts:
        stage.install(name, installed, before)
        stage.feed(name, InstalledChanged(installed, before))

    def may_happen(event: StageEvent) -> bool:
        if event.kind != "store":
            return event.timer is None
        request = stage.hosts[event.host].asked[event.which].call.request
        return not isinstance(request, Commit) or request.kind != config.begins_before

    while (event := next(filter(may_happen, stage.possible()), None)) is not None:
        stage.do(event)
    assert any(host.asked for host in stage.hosts.values())
