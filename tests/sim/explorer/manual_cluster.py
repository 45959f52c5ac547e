"""A small cluster in which the caller decides what happens next.

Theory of operation: the nodes and the store's rules are the real ones. Everything that is under way
(a request, its answer, a write to disk, callbacks, a broadcast, a timer) is kept as data, and
nothing happens by itself: `possible` lists what can happen next, and `do` makes one of it happen.
Time stands still unless `pass_time` is called, so leases, quarantines and locks end only on demand.

A cluster is cheap to copy (`clone`): hosts and servers are shared until one of the copies changes
them. The explorer uses it to go through every order. The store is the only lock server, so a lock
request and its answer happen at once.

    store     a request reaches the store       saved     the state is on disk
    reply     its answer reaches the node       switched  the callbacks for a version have run
    received  a subscription delivers           drained   operations at the older version have ended
    timer     a timer fires                     moves on  the store writes a standing order
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from typing import NamedTuple, TypeVar

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    MemberMessage,
    MemberReplaced,
    Subscribed,
)
from peerupgrade.core.messages.replies import Reply, View
from peerupgrade.core.messages.requests import Commit, MoveDocuments, Request
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import MastershipConfig, NodeCore
from peerupgrade.core.raising.acting import DecisionKind
from tests.sim.explorer.immediate import immediate_event, queue_newest
from tests.sim.explorer.manual_host import (
    DeterministicRng,
    Host,
    Move,
    PendingRequest,
    numbered,
)
from tests.sim.invariants import OperatingNode
from tests.sim.machines.machine import operating_node
from tests.sim.redis_servers import SimStore

_T = TypeVar("_T")

_TICK_S = 0.1
# A cluster that needs more events than this without any time passing is taken for a livelock.
_SETTLE_EVENTS_MAX = 2000


@dataclass(frozen=True, slots=True)
class ClusterConfig:
    """The size and the settings of a cluster in which the explorer tries every order of events.

    Attributes:
        raises_ahead: If False, the store writes no commit that was sent ahead, as with members of
            another peerupgrade. The master then makes each one itself.
        immediate: The names of the events that run at once, instead of being tried in every order.
            A name can be that of an event on a machine ("saved"), of a request to the store
            ("Admit"), or of a decision by the master ("upgrade began"). Two names are special.
            "read" stands for all requests that change nothing. "newest" is not an event, but makes
            a node that has missed broadcasts get only those that are not obsolete. The write of a
            new acting version to disk is never immediate.
    """

    hosts: int = 3
    ttl_s: float = 3.0
    lease_s: float = 0.0
    check_in_s: float = 0.0  # no raise depends on check-ins, and they would multiply the states
    quarantine_s: float = 5.0
    with_replica: bool = False
    raises_ahead: bool = True
    immediate: frozenset[str] = frozenset()


class ServedRequest(NamedTuple):
    """A request that the store has executed, with the cluster's state before and after it."""

    sender: str
    request: Request
    reply: Reply
    before: ClusterRecord | None
    after: ClusterRecord | None
    members: Mapping[str, Member]


@dataclass(slots=True)
class Journal:
    """A log of what an explored cluster has done, for the checks of the invariants.

    Attributes:
        served: The requests that the store has executed.
        operated: Each time that a node began to serve at a version or stopped serving, as the
            node's name with that change and its reason.
    """

    served: list[ServedRequest] = field(default_factory=list)
    operated: list[tuple[str, effects.Operate]] = field(default_factory=list)


@dataclass(slots=True)
class ManualCluster:
    """A simulated cluster in which the caller chooses which pending event happens next.

    `hosts` and `store` are shared with clones until they change (copy on write), so only the
    methods may change them.
    """

    config: ClusterConfig
    hosts: dict[str, Host] = field(default_factory=dict)
    store: SimStore = field(init=False)
    now_s: float = 0.0
    _journal: Journal = field(default_factory=Journal)
    _owned: frozenset[str] = frozenset()
    _owns_servers: bool = True

    def __post_init__(self) -> None:
        self.store = SimStore(self.config.with_replica)

    def clone(self) -> ManualCluster:
        """Return a cheap copy of the cluster that changes independently."""
        self._owned, self._owns_servers = frozenset(), False
        cluster = copy(self)
        cluster.hosts, cluster._journal = dict(self.hosts), Journal()  # noqa: SLF001 - its own class
        return cluster

    def _own(self, name: str) -> Host:
        """Return a host that may be changed, after copying it if a clone shares it."""
        if name not in self._owned:
            self.hosts[name] = self.hosts[name].clone()
            self._owned |= {name}
        return self.hosts[name]

    def _own_servers(self) -> SimStore:
        """Return the store for a change, after copying it if a clone shares it."""
        if not self._owns_servers:
            self.store = self.store.clone()
            self._owns_servers = True
        return self.store

    # --- state ------------------------------------------------------------------------------------

    @property
    def clock_s(self) -> float:
        """The simulated time in seconds, as the clock of every node shows it."""
        return 1000.0 + self.now_s

    @property
    def store_now_ms(self) -> int:
        """The simulated time in milliseconds on the store's clock."""
        return self.store.now_ms(self.now_s)

    @property
    def lock_held(self) -> bool:
        """True while the master's lock is held, so that no other node can become master."""
        lock = self.store.state.lock
        return bool(lock.token) and self.store_now_ms < lock.until_ms

    def operating(self) -> list[OperatingNode]:
        """Return the identity and versions of every node that is serving, even if paused."""
        return [
            operating_node(host.node.membership, host.shown)
            for host in self.hosts.values()
            if host.node is not None
            and host.node.membership.operating is not None
            # Every guarded operation checks the clock first.
            and not (self.config.lease_s and self.clock_s >= host.node.membership.lease.deadline_s)
        ]

    def possible(self) -> list[Move]:
        """Return all events that can happen next without an operator or fault, in a fixed order."""
        events = []
        for host in self.hosts.values():
            events += numbered("store", host.name, host.asked)
            if host.awake:
                events += host.possible(self.clock_s)
        due = self.waiting
        if due and due.members_revision == self.store.state.members_revision:
            is_raise = due.kind == DecisionKind.RAISED  # an acknowledgement sets that off
            events += [] if is_raise else [Move("moves on", due.record.master)]
        return events

    @property
    def waiting(self) -> Commit | None:
        """The commit that waits in the store, unless it can no longer be written."""
        state, record = self.store.state, self.store.verified_record
        if state.waiting is None or record is None or self.store_now_ms > state.waiting.until_ms:
            return None
        if not self.config.raises_ahead:
            return None
        commit = state.waiting.commit
        is_current = (commit.revision, commit.epoch) == (record.revision, record.epoch)
        return commit if is_current and commit.members_revision >= state.members_revision else None

    def take_journal(self) -> Journal:
        """Return the store requests and version switches since the last call, and clear them."""
        journal, self._journal = self._journal, Journal()
        return journal

    # --- events -----------------------------------------------------------------------------------

    def do(self, event: Move) -> None:
        """Make one of the events from `possible()` happen, and then the immediate ones."""
        self._do(event)
        self._do_immediate()

    def _do(self, event: Move) -> None:
        host = self._own(event.host)
        match event.kind:
            case "store":
                self._reach_store(host, event.which)
            case "moves on":
                due = self._own_servers().move_on(self.now_s)
                assert due is not None
                self._serve(host.name, due)
                self.store.replicate()  # a WAIT follows
            case "reply":
                reply, host.replies = _take_at(host.replies, event.which)
                is_own = reply.requester is effects.Requester.MEMBERSHIP
                if is_own and host.paused_at_call is not None and reply.call > host.paused_at_call:
                    host.paused_at_call = None
                self._feed(host, reply)
            case "received":
                self._receive(host, on_members_channel=event.which == 1)
            case "timer":
                assert event.timer is not None
                timer = host.timers.pop(event.timer)
                self._feed(host, inputs.TimerFired(timer.timer, timer.token))
            case _:
                self._feed(host, host.finish(event.kind))

    def _do_immediate(self) -> None:
        """Run all pending events in `ClusterConfig.immediate`, whose order is not explored."""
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

    def _feed(self, host: Host, event: inputs.Input) -> None:
        assert host.node is not None
        for effect in host.node.handle(self.clock_s, event):
            self._perform(host, effect)
        self._answer_locks(host)

    def _perform(self, host: Host, effect: effects.Effect) -> None:
        match effect:
            case effects.CallStore(_, Commit(awaited=Member())) if not self.config.raises_ahead:
                dropped = inputs.StoreReplied(effect.requester, effect.call, View(None, ""), 0.0)
                host.replies += (dropped,)
            case effects.SendToMaster(message) if not self.config.raises_ahead:
                self._publish([message])
            case effects.CallStore():
                asked = PendingRequest(host.pid, effect, self.clock_s)
                host.asked = tuple(
                    sorted((*host.asked, asked), key=lambda waiting: waiting.call.requester)
                )
                if effect.requester is effects.Requester.MEMBERSHIP:
                    host.called = effect.call
            case effects.SendToMaster(message):
                if due := self._own_servers().acknowledge(message, self.now_s):
                    self._serve(due.record.master, due)
                self._publish([message])
            case effects.Operate():
                self._journal.operated.append((host.name, effect))
            case effects.Stopped():
                host.stopped = True
                host.end_process()
            case (
                effects.Emit() | effects.SendPacket() | effects.StopTurnStep() | effects.StopHooks()
            ):
                pass  # no gossip here, and no step or hook is stopped
            case _:
                host.begin(effect)

    # --- messages ---------------------------------------------------------------------------------

    def _reach_store(self, host: Host, which: int) -> None:
        asked, host.asked = _take_at(host.asked, which)
        reply = self._serve(host.name, asked.call.request)
        if host.node is not None and host.pid == asked.pid:
            call = asked.call
            replied = inputs.StoreReplied(call.requester, call.call, reply, asked.asked_s)
            host.replies = (*host.replies, replied)

    def operate(self, request: Request) -> Reply:
        """Send an operator's request to the store, and return the answer."""
        reply = self._serve("operator", request)
        self._do_immediate()
        return reply

    def _serve(self, sender: str, request: Request) -> Reply:
        assert not isinstance(request, MoveDocuments)  # there is only one server
        before = self._own_servers().state.record
        reply, messages = self.store.execute(request, self.now_s)
        state = self.store.state
        served = ServedRequest(sender, request, reply, before, state.record, dict(state.members))
        self._journal.served.append(served)
        self._publish(messages)
        return reply

    def _answer_locks(self, host: Host) -> None:
        while host.locking:
            call, host.locking = _take_at(host.locking, 0)
            vote = self._vote(call)
            if host.node is not None:
                self._feed(host, vote)

    def _vote(self, call: effects.CallLock) -> inputs.LockReplied:
        reply, messages = self._own_servers().execute_lock(call.request, self.now_s)
        self._publish(messages)
        return inputs.LockReplied(call.server, call.round, reply)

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
                # A heartbeat that repeats the last one tells a stalled node nothing. If each were
                # queued, every wait would lead to a new state, and the search would never end.
                elif host.record_messages[-1:] != (message,):
                    self._own(name).record_messages += (message,)

    def _receive(self, host: Host, *, on_members_channel: bool) -> None:
        if on_members_channel:
            message, host.member_messages = _take_at(host.member_messages, 0)
        else:
            message, host.record_messages = _take_at(host.record_messages, 0)
        self._feed(host, inputs.BroadcastReceived(message, on_members_channel=on_members_channel))

    # --- commands: nodes --------------------------------------------------------------------------

    def add(self, name: str, installed: Version, lowest: Version) -> None:
        """Add a machine to the explored cluster, without starting its node."""
        self.hosts[name] = Host(name, installed, lowest, DeterministicRng(len(self.hosts) + 1))
        self._owned |= {name}

    def install(self, name: str, installed: Version, lowest: Version) -> None:
        """Install another release on a simulated machine; its next start runs that release."""
        host = self._own(name)
        host.installed, host.lowest = installed, lowest

    def start(self, name: str) -> None:
        """Start the node on a simulated machine, with the installed release."""
        host = self._own(name)
        assert host.node is None
        host.pid += 1
        host.stopped = host.stalled = False
        config = NodeConfig(
            id=name,
            installed=host.installed,
            lowest=host.lowest,
            lease_s=self.config.lease_s,
            check_in_s=self.config.check_in_s,
            quarantine_s=self.config.quarantine_s,
            bootstrap_expect=self.config.hosts,
        )
        host.node = self._new_node(host, config)
        host.record_messages = (Subscribed(),)
        self.feed(name, inputs.Start())

    def _new_node(self, host: Host, config: NodeConfig) -> NodeCore:
        return NodeCore(config, MastershipConfig(1, self.config.ttl_s), host.disk, host.rng)

    def kill(self, name: str, *, lose_requests: bool = False) -> None:
        """Kill a node as with SIGKILL; its sent requests still arrive, unless `lose_requests`."""
        host = self._own(name)
        host.end_process()
        if lose_requests:
            host.asked = ()

    def feed(self, name: str, event: inputs.Input) -> None:
        """Pass an event, such as an order to stop, to the named node, and let it react."""
        self._feed(self._own(name), event)
        self._do_immediate()

    def pause(self, name: str) -> None:
        """Pause a node as with SIGSTOP; its requests still arrive, but the answers wait."""
        host = self._own(name)
        host.paused, host.paused_at_call = True, host.called

    def resume(self, name: str) -> None:
        """Resume a paused node, which gets the waiting messages and then subscribes again."""
        host = self._own(name)
        host.paused = False
        self._resubscribe(host)
        self._do_immediate()

    def stall(self, name: str) -> None:
        """Delay the store's broadcasts to a node until `unstall`; its requests still work."""
        self._own(name).stalled = True

    def unstall(self, name: str) -> None:
        """Deliver all broadcasts that were delayed for a node, however old they are."""
        self._own(name).stalled = False
        self._do_immediate()

    def _resubscribe(self, host: Host) -> None:
        if host.node is not None:
            host.record_messages = (*host.record_messages, Subscribed())
            host.member_messages = (*host.member_messages, Subscribed()) if host.watching else ()

    # --- commands: the store and time -------------------------------------------------------------

    def replicate(self) -> None:
        """Bring the store's replica up to date, so that a failover keeps all writes so far."""
        self._own_servers().replicate()

    def cut_replica(self) -> None:
        """Cut the store's replica off, so that it falls behind and confirms no writes."""
        self._own_servers().replica_up = False

    def reconnect_replica(self) -> None:
        """Reconnect the store's replica, and bring it up to date."""
        self._own_servers().replica_up = True
        self.store.replicate()

    def fail_over(self) -> None:
        """Fail over to the replica, losing the writes that it lacks; all nodes subscribe again."""
        self._own_servers().lose()
        self.store.replica_up = True
        self._reconnect_all()

    def _reconnect_all(self) -> None:
        for name in self.hosts:
            self._resubscribe(self._own(name))
        self._do_immediate()

    def pass_time(self, seconds: float) -> None:
        """Advance the simulated clock, which makes timers due but does not fire them."""
        self.now_s += seconds
        for name in self.hosts:
            # Other timers are due now. Copying a shared host drops its cached fingerprint.
            self._own(name)

    def drop_orphaned_requests(self) -> None:
        """Discard the pending store requests of node processes that have ended."""
        for name, host in list(self.hosts.items()):
            if any(asked.pid != host.pid or host.node is None for asked in host.asked):
                owned = self._own(name)
                alive = owned.node is not None
                owned.asked = tuple(a for a in owned.asked if alive and a.pid == owned.pid)

    # --- without faults ---------------------------------------------------------------------------

    def settle(self) -> None:
        """Run all pending events and due timers until none is left, without advancing the clock."""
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
        """Run the cluster without faults for some simulated seconds."""
        self.settle()
        for _ in range(round(seconds / _TICK_S)):
            self.pass_time(_TICK_S)
            self.settle()


def _take_at(waiting: tuple[_T, ...], which: int) -> tuple[_T, tuple[_T, ...]]:
    """Return the item at the index `which`, and the remaining items."""
    return waiting[which], waiting[:which] + waiting[which + 1 :]
