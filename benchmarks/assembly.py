"""Very many nodes with one store in virtual time, without gossip.

The nodes run the real core, and the store follows its real rules. Every message takes a moment, and
those on the channels may be lost. Losses are repaired by the heartbeats of the master. This
measures a raise, and its load on the store and on each node.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from random import Random

from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.messages.broadcasts import (
    Broadcast,
    MemberChanged,
    MemberReplaced,
    Subscribed,
)
from peerupgrade.core.messages.effects import (
    CallLock,
    CallStore,
    Effect,
    FinishOperations,
    Operate,
    Persist,
    PersistedState,
    SetTimer,
    Switch,
    WatchMembers,
)
from peerupgrade.core.messages.inputs import (
    BroadcastReceived,
    Input,
    InstalledChanged,
    LockReplied,
    OperationsFinished,
    Persisted,
    Start,
    StoreReplied,
    Switched,
    TimerFired,
)
from peerupgrade.core.messages.locks import LockRequest
from peerupgrade.core.messages.requests import Request
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import MastershipConfig, NodeCore
from tests.sim.agenda import Agenda
from tests.sim.redis_servers import SimStore

_DELAY_S = (0.0002, 0.001)
_TTL_S = 3.0
_BETWEEN_JOINS_S = 0.0001


@dataclass(slots=True)
class Assembly:
    """The nodes, by name.

    Attributes:
        loss: share of lost messages on the channels.
        operated_s: when each node first operated at each version.
        requests, messages: number of messages to the store and on its channels, by kind.
        on_message: called with each of them, for example to measure its size.
    """

    rng: Random
    loss: float = 0.0
    agenda: Agenda = field(default_factory=Agenda)
    store: SimStore = field(default_factory=lambda: SimStore(with_replica=False))
    nodes: dict[str, NodeCore] = field(default_factory=dict)
    watching: set[str] = field(default_factory=set)
    arrives_s: dict[tuple[str, bool], float] = field(default_factory=dict)  # of the last message
    operated_s: dict[str, dict[Version, float]] = field(default_factory=dict)
    requests: Counter[str] = field(default_factory=Counter)
    messages: Counter[str] = field(default_factory=Counter)
    on_message: Callable[[Request | LockRequest | Broadcast], None] = lambda _message: None

    def gather(self, count: int) -> None:
        """Start nodes and wait until they operate at 1.0; the first one becomes master."""
        version = parse_version("1.0")
        for number in range(count):
            name = f"n{number:06}"
            config = NodeConfig(id=name, installed=version, lowest=version, quarantine_s=0.0)
            lock = MastershipConfig(servers=1, ttl_s=_TTL_S)
            self.nodes[name] = NodeCore(config, lock, PersistedState(), self.rng)
            self.operated_s[name] = {}
            self.agenda.at(
                self.agenda.now_s + _BETWEEN_JOINS_S * number + (number > 0) * 1.0,
                partial(self._start, name),
            )
        self.run_until(lambda: self.all_operate(version))

    def upgrade(self, names: Sequence[str], version: Version) -> None:
        """Install a version on some nodes."""
        for name in names:
            self._feed(name, InstalledChanged(version, self.nodes[name].config.lowest))

    def all_operate(self, version: Version) -> bool:
        """Check whether every node has operated at a version."""
        return all(version in seen for seen in self.operated_s.values())

    def has_settled(self, version: Version) -> bool:
        """Check whether the store records the upgrade as complete."""
        record = self.store.state.record
        return record is not None and record.data == version and record.upgrade is None

    def run_until(self, done: Callable[[], bool], *, within_s: float = 600.0) -> None:
        """Advance the virtual time until a condition holds.

        Raises:
            RuntimeError: it does not hold in time.
        """
        until_s = self.agenda.now_s + within_s
        while not done():
            next_s = self.agenda.now_s + _DELAY_S[1]
            if next_s > until_s:
                raise RuntimeError(f"not reached within {within_s} virtual seconds")
            while self.agenda.run_next(next_s):
                pass

    # --- nodes ------------------------------------------------------------------------------------

    def _start(self, name: str) -> None:
        self._feed(name, Start())
        self._feed(name, BroadcastReceived(Subscribed()))

    def _feed(self, name: str, event: Input) -> None:
        for effect in self.nodes[name].handle(self.agenda.now_s, event):
            self._perform(name, effect)

    def _soon(self, name: str, event: Input) -> None:
        self.agenda.after(self.rng.uniform(*_DELAY_S), partial(self._feed, name, event))

    def _perform(self, name: str, effect: Effect) -> None:
        match effect:
            case CallStore() | CallLock():
                arrives = partial(self._execute, name, effect, self.agenda.now_s)
                self.agenda.after(self.rng.uniform(*_DELAY_S), arrives)
            case SetTimer(timer, at_s, token):
                self.agenda.at(at_s, partial(self._feed, name, TimerFired(timer, token)))
            case WatchMembers(on):
                (self.watching.add if on else self.watching.discard)(name)
                if on:
                    self._soon(name, BroadcastReceived(Subscribed(), on_members_channel=True))
            case Persist(memory):
                self._soon(name, Persisted(memory))
            case Switch(_, _, attempt):
                self._soon(name, Switched(attempt))
            case FinishOperations(_, attempt):
                self._soon(name, OperationsFinished(attempt))
            case Operate(version, _) if version is not None:
                self.operated_s[name].setdefault(version, self.agenda.now_s)
            case _:  # there is no gossip, and no application
                pass

    # --- store ------------------------------------------------------------------------------------

    def _execute(self, name: str, effect: CallStore | CallLock, asked_s: float) -> None:
        self.requests[type(effect.request).__name__] += 1
        self.on_message(effect.request)
        now_s = self.agenda.now_s
        if isinstance(effect, CallLock):
            vote, messages = self.store.execute_lock(effect.request, now_s)
            self._soon(name, LockReplied(effect.server, effect.round, vote))
        else:
            reply, messages = self.store.execute(effect.request, now_s)
            self._soon(name, StoreReplied(effect.requester, effect.call, reply, asked_s))
        for message in messages:
            self._publish(message)

    def _publish(self, message: Broadcast) -> None:
        members = isinstance(message, MemberChanged)
        nodes = [message.id] if isinstance(message, MemberReplaced) else self.nodes
        for name in self.watching if members else nodes:
            self.messages[type(message).__name__] += 1
            self.on_message(message)
            if not self.loss or self.rng.random() >= self.loss:
                self._deliver(name, message, members=members)

    def _deliver(self, name: str, message: Broadcast, *, members: bool) -> None:
        """Deliver a message later; messages on one connection stay in order."""
        soon_s = self.agenda.now_s + self.rng.uniform(*_DELAY_S)
        at_s = max(soon_s, self.arrives_s.get((name, members), 0.0))
        self.arrives_s[name, members] = at_s
        self.agenda.at(
            at_s, partial(self._feed, name, BroadcastReceived(message, on_members_channel=members))
        )
