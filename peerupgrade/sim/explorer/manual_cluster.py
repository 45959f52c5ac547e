"""A small cluster in which the caller decides what happens next.

Theory of operation: the nodes and the store's rules are the real ones. Everything that is under way
(a request, its answer, a write to disk, callbacks, a broadcast, a timer) is kept as data, and
nothing happens by itself: `possible` lists what can happen next, and `do` makes one of it happen.
Time stands still unless `pass_time` is called, so leases, quarantines and locks end only on demand.

A cluster is cheap to copy (`clone`): hosts and servers are shared until one of the copies changes
them. The explorer uses it to go through every order, the tests to play one.

    store     a request reaches the store       saved     the state is on disk
    reply     its answer reaches the node       switched  the callbacks for a version have run
    lock      a request reaches a lock server   drained   operations at the older version have ended
    voted     its answer reaches the node       prepared  the `before` hooks have run
    received  a subscription delivers           stepped   a step of a node upgrade has run
    timer     a timer fires                     probed    the program's probes have answered
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field, replace
from typing import NamedTuple, TypeVar

from peerupgrade.core.invariants import OperatingNode
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Probing
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    MemberMessage,
    MemberReplaced,
    Subscribed,
)
from peerupgrade.core.messages.replies import Reply
from peerupgrade.core.messages.requests import MoveRecords, Request
from peerupgrade.core.model.hooks import StepPhase
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import MastershipConfig, NodeCore
from peerupgrade.sim.explorer.immediate import immediate_event, queue_newest
from peerupgrade.sim.explorer.manual_host import Asked, Draws, Host, Move, numbered
from peerupgrade.sim.machines.machine import operating_node
from peerupgrade.sim.redis_servers import SimLockServer, SimStore

_T = TypeVar("_T")

_TICK_S = 0.1
_SETTLE_EVENTS_MAX = 2000


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The size and the settings of a cluster.

    Attributes:
        lock_servers: with a single one, which is the store, a lock request and its answer are one
            event.
        immediate: what happens without an event of its own: kinds of events, names of requests,
            and kinds of commits. "read" stands for all requests that change nothing in the store.
            A write to disk is never immediate if it allows a node to change its version. "newest":
            a paused or stalled node later receives only the newest of what it missed.
    """

    hosts: int = 3
    lock_servers: int = 1
    ttl_s: float = 3.0
    lease_s: float = 0.0
    quarantine_s: float = 5.0
    with_replica: bool = False
    immediate: frozenset[str] = frozenset()
    before_versions: frozenset[Version] = frozenset()
    installs: bool = True
    probing: Probing | None = None


class ServedRequest(NamedTuple):
    """A request that the store has executed, with the record before and after it."""

    sender: str
    request: Request
    reply: Reply
    before: ClusterRecord | None
    after: ClusterRecord | None
    members: Mapping[str, Member]


@dataclass(slots=True)
class Journal:
    """What was done at the store and at the nodes.

    Attributes:
        served: requests that the store has executed.
        operated: nodes that began to operate at a version, or stopped, and why.
        steps_begun, hooks_done: steps of node upgrades.
    """

    served: list[ServedRequest] = field(default_factory=list)
    operated: list[tuple[str, effects.Operate]] = field(default_factory=list)
    steps_begun: list[tuple[str, effects.TurnStepOrder]] = field(default_factory=list)
    hooks_done: list[tuple[str, effects.TurnStepOrder]] = field(default_factory=list)


@dataclass(slots=True)
class ManualCluster:
    """The cluster. `hosts` and `store` are shared with clones: only the methods may change them."""

    config: ClusterConfig
    hosts: dict[str, Host] = field(default_factory=dict)
    store: SimStore = field(init=False)
    locks: tuple[SimLockServer, ...] = field(init=False)
    now_s: float = 0.0
    _journal: Journal = field(default_factory=Journal)
    _owned: frozenset[str] = frozenset()
    _owns_servers: bool = True

    def __post_init__(self) -> None:
        self.store = SimStore(self.config.with_replica)
        self.locks = tuple(SimLockServer() for _ in range(self.config.lock_servers - 1))

    def clone(self) -> ManualCluster:
        """Return a cluster that changes independently."""
        self._owned, self._owns_servers = frozenset(), False
        cluster = copy(self)
        cluster.hosts, cluster._journal = dict(self.hosts), Journal()  # noqa: SLF001 - its own class
        return cluster

    def _own(self, name: str) -> Host:
        if name not in self._owned:
            self.hosts[name] = self.hosts[name].clone()
            self._owned |= {name}
        return self.hosts[name]

    def _own_servers(self) -> SimStore:
        if not self._owns_servers:
            self.store = self.store.clone()
            self.locks = tuple(replace(server, state=copy(server.state)) for server in self.locks)
            self._owns_servers = True
        return self.store

    # --- state ------------------------------------------------------------------------------------

    @property
    def clock_s(self) -> float:
        """The clock of every node."""
        return 1000.0 + self.now_s

    @property
    def store_now_ms(self) -> int:
        """The store's clock."""
        return self.store.now_ms(self.now_s)

    @property
    def lock_held(self) -> bool:
        """True while no node can become master."""
        lock = self.store.state.lock
        return bool(lock.token) and self.store_now_ms < lock.until_ms

    def operating(self) -> list[OperatingNode]:
        """Return every node that operates now, paused ones included."""
        return [
            operating_node(host.node.membership, host.shown)
            for host in self.hosts.values()
            if host.node is not None
            and host.node.membership.operating is not None
            # Every guarded operation checks the clock first.
            and not (self.config.lease_s and self.clock_s >= host.node.membership.lease.deadline_s)
        ]

    def possible(self) -> list[Move]:
        """Return everything that can happen next by itself, in a fixed order."""
        events = []
        for host in self.hosts.values():
            events += numbered("store", host.name, host.asked)
            events += numbered("lock", host.name, host.locking)
            if host.awake:
                events += host.possible(self.clock_s)
        return events

    def take_journal(self) -> Journal:
        """Return what has happened since the last call."""
        journal, self._journal = self._journal, Journal()
        return journal

    # --- events -----------------------------------------------------------------------------------

    def do(self, event: Move) -> None:
        """Make one of the possible events happen."""
        self._do(event)
        self._do_immediate()

    def _do(self, event: Move) -> None:
        host = self._own(event.host)
        match event.kind:
            case "store":
                self._reach_store(host, event.which)
            case "lock":
                self._reach_lock(host, event.which)
            case "reply":
                reply, host.replies = _taken(host.replies, event.which)
                is_own = reply.requester is effects.Requester.MEMBERSHIP
                if is_own and host.slept_at_call is not None and reply.call > host.slept_at_call:
                    host.slept_at_call = None
                self._feed(host, reply)
            case "voted":
                vote, host.votes = _taken(host.votes, event.which)
                self._feed(host, vote)
            case "received":
                self._receive(host, on_members_channel=event.which == 1)
            case "timer":
                assert event.timer is not None
                timer = host.timers.pop(event.timer)
                self._feed(host, inputs.TimerFired(timer.timer, timer.token))
            case "stepped":
                self._finish_turn_step(host)
            case _:
                self._feed(host, host.finish(event.kind))

    def _do_immediate(self) -> None:
        """Make everything happen that is immediate by the configuration."""
        kinds = self.config.immediate
        names = [*self.hosts] if kinds else []
        for _ in range(_SETTLE_EVENTS_MAX):
            events = (
                immediate_event(self.hosts[name], kinds, self.store.state, self.clock_s)
                for name in names
            )
            event = next((event for event in events if event is not None), None)
            if event is None:
                return
            self._do(event)
        raise AssertionError("L1: it never comes to rest")

    def _finish_turn_step(self, host: Host) -> None:
        """End a step of a node upgrade, or a look at it, which only sees the installed version."""
        order, host.ordered = host.ordered, None
        assert order is not None
        outcome, progress = host.step_ends, order.progress
        if order.check_only:
            done = progress.is_installed(host.installed)
            seen = inputs.StepOutcome.DONE if done else inputs.StepOutcome.NOT_DONE
            outcome = seen if progress.step is TurnStep.INSTALL else inputs.StepOutcome.UNKNOWN
        elif outcome is inputs.StepOutcome.DONE:
            self._journal.hooks_done.append((host.name, order))
            if progress.step is TurnStep.INSTALL:
                host.installed = progress.version
                self._feed(host, inputs.InstalledChanged(progress.version, host.lowest))
        self._feed(host, inputs.TurnStepEnded(order, outcome))

    def _feed(self, host: Host, event: inputs.Input) -> None:
        assert host.node is not None
        for effect in host.node.handle(self.clock_s, event):
            self._perform(host, effect)
        while self.config.lock_servers == 1 and host.locking:
            self._reach_lock(host, 0)
            while host.votes:
                vote, host.votes = _taken(host.votes, 0)
                self._feed(host, vote)

    def _perform(self, host: Host, effect: effects.Effect) -> None:
        match effect:
            case effects.CallStore():
                asked = Asked(host.life, effect, self.clock_s)
                host.asked = tuple(sorted((*host.asked, asked), key=lambda one: one.call.requester))
                if effect.requester is effects.Requester.MEMBERSHIP:
                    host.called = effect.call
            case effects.RunTurnStep(order):
                host.ordered = order
                self._journal.steps_begun.append((host.name, order))
            case effects.SendToMaster(message):
                self._publish([message])
            case effects.Operate():
                self._journal.operated.append((host.name, effect))
            case effects.Stopped():
                host.stopped = True
                host.end_process()
            case effects.Emit() | effects.SendPacket() | effects.StopTurnStep():
                pass  # no gossip here, and no step is stopped
            case effects.ConvertRecords() | effects.MeasureChecks():
                raise AssertionError("no program here has a collection or checks")
            case _:
                host.begin(effect)

    # --- messages ---------------------------------------------------------------------------------

    def _reach_store(self, host: Host, which: int) -> None:
        asked, host.asked = _taken(host.asked, which)
        reply = self._serve(host.name, asked.call.request)
        if host.node is not None and host.life == asked.life:
            call = asked.call
            replied = inputs.StoreReplied(call.requester, call.call, reply, asked.asked_s)
            host.replies = (*host.replies, replied)

    def operate(self, request: Request) -> Reply:
        """Send an operator's request to the store, and return the answer."""
        reply = self._serve("operator", request)
        self._do_immediate()
        return reply

    def _serve(self, sender: str, request: Request) -> Reply:
        assert not isinstance(request, MoveRecords)  # there is only one server
        before = self._own_servers().state.record
        reply, messages = self.store.execute(request, self.now_s)
        state = self.store.state
        served = ServedRequest(sender, request, reply, before, state.record, dict(state.members))
        self._journal.served.append(served)
        self._publish(messages)
        return reply

    def _reach_lock(self, host: Host, which: int) -> None:
        call, host.locking = _taken(host.locking, which)
        self._own_servers()
        server = self.store if call.server == 0 else self.locks[call.server - 1]
        reply, messages = server.execute_lock(call.request, self.now_s)
        if host.node is not None:
            host.votes = (*host.votes, inputs.LockReplied(call.server, call.round, reply))
        if call.server == 0:
            self._publish(messages)

    def _publish(self, messages: Sequence[Broadcast]) -> None:
        for message in messages:
            if isinstance(message, MemberReplaced):
                continue  # no two processes have one name here
            members = isinstance(message, MemberMessage)
            for name, host in self.hosts.items():
                if host.node is None or (members and not host.watching):
                    continue
                if "newest" in self.config.immediate and (host.paused or host.stalled):
                    queue_newest(self._own(name), message)
                elif members:
                    self._own(name).member_messages += (message,)
                else:
                    self._own(name).record_messages += (message,)

    def _receive(self, host: Host, *, on_members_channel: bool) -> None:
        if on_members_channel:
            message, host.member_messages = _taken(host.member_messages, 0)
        else:
            message, host.record_messages = _taken(host.record_messages, 0)
        self._feed(host, inputs.BroadcastReceived(message, on_members_channel=on_members_channel))

    # --- commands: nodes --------------------------------------------------------------------------

    def add(self, name: str, installed: Version, lowest: Version) -> None:
        """Add a machine without starting it."""
        self.hosts[name] = Host(name, installed, lowest, Draws(len(self.hosts) + 1))
        self._owned |= {name}

    def install(self, name: str, installed: Version, lowest: Version) -> None:
        """Replace the software on the disk; the next start runs it."""
        host = self._own(name)
        host.installed, host.lowest = installed, lowest

    def start(self, name: str) -> None:
        """Start the process with the installed software."""
        host = self._own(name)
        assert host.node is None
        host.life += 1
        host.stopped = host.stalled = False
        config = NodeConfig(
            id=name,
            installed=host.installed,
            lowest=host.lowest,
            lease_s=self.config.lease_s,
            quarantine_s=self.config.quarantine_s,
            bootstrap_expect=self.config.hosts,
            steps={StepPhase.BEFORE: self.config.before_versions},
            installs=self.config.installs,
        )
        lock = MastershipConfig(self.config.lock_servers, self.config.ttl_s)
        host.node = NodeCore(config, lock, host.disk, host.draws, probing=self.config.probing)
        host.record_messages = (Subscribed(),)
        self.feed(name, inputs.Start())

    def kill(self, name: str, *, lose_disk: bool = False, lose_requests: bool = False) -> None:
        """Kill the process (SIGKILL). Its requests still arrive unless they are lost, too."""
        host = self._own(name)
        host.end_process()
        if lose_requests:
            host.asked = ()
        if lose_disk:
            host.disk, host.disk_lost = effects.PersistedState(), True

    def feed(self, name: str, event: inputs.Input) -> None:
        """Give a node one input, for example an operator's command."""
        self._feed(self._own(name), event)
        self._do_immediate()

    def pause(self, name: str) -> None:
        """Pause the process (SIGSTOP): its requests arrive, the answers wait."""
        host = self._own(name)
        host.paused, host.slept_at_call = True, host.called

    def resume(self, name: str) -> None:
        """Resume the process (SIGCONT). It subscribes again, and first gets what had arrived."""
        host = self._own(name)
        host.paused = False
        self._resubscribe(host)
        self._do_immediate()

    def stall(self, name: str) -> None:
        """Stall the subscriptions of a node, but not its requests."""
        self._own(name).stalled = True

    def unstall(self, name: str) -> None:
        """Let the subscriptions deliver everything that waited, however old."""
        self._own(name).stalled = False
        self._do_immediate()

    def reconnect(self, name: str) -> None:
        """Break the subscriptions and renew them; messages on their way are lost."""
        host = self._own(name)
        host.record_messages = host.member_messages = ()
        self._resubscribe(host)
        self._do_immediate()

    def _resubscribe(self, host: Host) -> None:
        if host.node is not None:
            host.record_messages = (*host.record_messages, Subscribed())
            host.member_messages = (*host.member_messages, Subscribed()) if host.watching else ()

    # --- commands: the store and time -------------------------------------------------------------

    def replicate(self) -> None:
        """Bring the copy up to date: a failover keeps what is in it."""
        self._own_servers().replicate()

    def cut_replica(self) -> None:
        """Cut the copy off: from now on it falls behind and confirms nothing."""
        self._own_servers().replica_up = False

    def reconnect_replica(self) -> None:
        """Connect the copy again, and bring it up to date."""
        self._own_servers().replica_up = True
        self.store.replicate()

    def fail_over(self) -> None:
        """Replace the server by the copy, with what that has; all subscriptions are renewed."""
        self._own_servers().lose()
        self.store.replica_up = True
        self._reconnect_all()

    def restart_store(self) -> None:
        """Restart the server without losing anything."""
        self._own_servers().restart()
        self._reconnect_all()

    def rename_store(self) -> None:
        """Change the server's replication id: nothing is lost, and no connection breaks."""
        self._own_servers().rename()

    def flush(self) -> None:
        """Empty the server (FLUSHALL)."""
        self._own_servers().wipe()

    def _reconnect_all(self) -> None:
        for name in self.hosts:
            self._resubscribe(self._own(name))
        self._do_immediate()

    def pass_time(self, seconds: float) -> None:
        """Advance the clock; nothing happens, but timers become possible."""
        self.now_s += seconds
        for name in self.hosts:
            self._own(name)  # other timers are due: its fingerprint has changed

    def drop_orphaned_requests(self) -> None:
        """Lose the requests of processes that are gone."""
        for name, host in list(self.hosts.items()):
            if any(asked.life != host.life or host.node is None for asked in host.asked):
                owned = self._own(name)
                alive = owned.node is not None
                owned.asked = tuple(a for a in owned.asked if alive and a.life == owned.life)

    # --- without faults ---------------------------------------------------------------------------

    def settle(self) -> None:
        """Let everything that is under way end, while time stands still."""
        for _ in range(_SETTLE_EVENTS_MAX):
            event = next((event for event in self.possible() if self._is_due(event)), None)
            if event is None:
                return
            self.do(event)
        raise AssertionError("L1: it never comes to rest")

    def _is_due(self, event: Move) -> bool:
        if event.timer is None:
            return True
        return self.hosts[event.host].timers[event.timer].at_s <= self.clock_s

    def live(self, seconds: float) -> None:
        """Let time pass, and everything happen when it is due."""
        self.settle()
        for _ in range(round(seconds / _TICK_S)):
            self.pass_time(_TICK_S)
            self.settle()


def _taken(waiting: tuple[_T, ...], which: int) -> tuple[_T, tuple[_T, ...]]:
    return waiting[which], waiting[:which] + waiting[which + 1 :]
