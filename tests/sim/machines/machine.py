"""A simulated machine: its disk, clock and connections, and the process that runs on it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.broadcasts import MemberMessage
from peerupgrade.core.messages.effects import PersistedState, Timer
from peerupgrade.core.model.levels import HIGHEST_LEVEL, LOWEST_LEVEL
from peerupgrade.core.model.partitions import Place
from peerupgrade.core.model.receipts import Receipt, Receipts
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.core.node import NodeCore
from tests.sim.invariants import OperatingNode
from tests.sim.redis_servers import SimStore

STORE_TIMEOUT_S = 1.0  # for a request and its answer


@dataclass(slots=True)
class Link:
    """The state of a simulated machine's network connections, including their faults.

    Attributes:
        requests_cut: Whether requests to the store, including those for the master's lock, are
            lost.
        answers_cut: Whether the store's answers and broadcasts are lost.
        locks_cut: Whether the other servers that vote in the master's election are unreachable.
        bus_cut, bus_reorders: Broadcasts are lost, or arrive out of order.
        delay_s: The extra delay of every message.
        mute, deaf: Gossip from this machine, or to it, is lost.
        abandoned: The store's old primary, if this machine still uses it after a failover.
        cut_until_s: When the machine's last disconnection ended.
        bus_free_s: When the last broadcast sent so far will arrive. Later broadcasts arrive after
            that time, to keep their order.
        member_messages: The broadcasts about members that are on their way.
    """

    requests_cut: bool = False
    answers_cut: bool = False
    locks_cut: bool = False
    bus_cut: bool = False
    bus_reorders: bool = False
    delay_s: float = 0.0
    mute: bool = False
    deaf: bool = False
    abandoned: SimStore | None = None
    cut_until_s: float = 0.0
    bus_free_s: float = 0.0
    member_messages: list[MemberMessage] = field(default_factory=list)

    @property
    def cut(self) -> bool:
        """True if the machine's path to the current store is broken in at least one direction."""
        return self.requests_cut or self.answers_cut or self.abandoned is not None

    @property
    def times_out(self) -> bool:
        """True while the machine cannot complete a request to the store."""
        return self.cut or 2 * self.delay_s >= STORE_TIMEOUT_S

    def end_delay(self, now_s: float) -> None:
        """End the extra delay, which may have been as bad as a disconnection."""
        if self.times_out:
            self.cut_until_s = now_s
        self.delay_s = 0.0


@dataclass(slots=True)
class GuardedOperations:
    """Counts a simulated program's running requests, by the version under which each began."""

    running: Counter[Behaviour] = field(default_factory=Counter)
    waiting: list[tuple[Behaviour, Callable[[], None]]] = field(default_factory=list)

    @property
    def provisional(self) -> Version | None:
        """The newest version on probation that a running request uses, or None."""
        shown = (behaviour.provisional for behaviour, count in self.running.items() if count)
        return max(filter(None, shown), default=None)

    def have_finished(self, behaviour: Behaviour) -> bool:
        """True if all running requests of the program use this behaviour (R15, R37)."""
        return all(not count or other == behaviour for other, count in self.running.items())

    def end(self, behaviour: Behaviour) -> None:
        """Count a request as finished, and after the last outdated one, call those who waited."""
        self.running[behaviour] -= 1
        waiting = []
        for kept, callback in self.waiting:
            if self.have_finished(kept):
                callback()
            else:
                waiting.append((kept, callback))
        self.waiting = waiting


@dataclass(slots=True, eq=False)
class Machine:
    """A simulated machine with its disk, clock, faults and, while that runs, its node.

    Attributes:
        version: The index of the installed release in the simulation's list of releases.
        is_embedded: Whether the node is embedded in a program. Otherwise it is an agent, which
            neither writes nor converts shared data.
        place: The address, which tells two machines with the same name apart.
        level: The newest version of peerupgrade's own protocol that the machine speaks.
        pid: The sequence number of the node's process. Events for an earlier process are dropped.
        drift, drift_since_s, clock_was_s: The pace of the clock, since when it has had that pace,
            and what it showed then.
        callback_fails, hook_fails, step_fails: How many more times each of these fails: the
            program's callback for a new version, a hook, and an upgrade step.
        refuses_older: Whether the callbacks fail in every switch to an older version.
        switched_to: The version to which the callbacks last switched, or "" after a failure.
        answers_due: How many more answers the node must get from the store before the checks expect
            the store to know the installed version.
        older_unreported: Whether an older release was installed that the store does not know of.
        unhealthy: Whether the program's probes fail, whatever is installed.
        installs: Whether the node installs releases in a rollout; otherwise an operator does.
        observes: Whether the node is an observer.
        install_offset: How the next installation goes wrong. None means that it works, and 0 that
            it leaves an unreadable version. Any other number is the distance, in releases, between
            the installed release and the requested one.
        corrupt_release: The index of the release that a broken installation has left unreadable, or
            None.
        program: The number of the program's process that the agent runs, or 0 if there is none.
        layout_record: The copy of the cluster record that tells the node which servers hold shared
            data.
        receipts: The receipts that the node shows to each anonymous server with its next request.
        witnessed: The receipts of the store's latest replies to the node, for the checker.
        saved_until_s: When the last write to disk ends; writes keep their order.
        timers: For each timer that the node has set, a number by which a replaced timer is
            recognised.
        removed_copies: The identifying tokens of removed machines that had the same node name.
        backlog: The actions that wait until a paused process resumes.
        disk_lost: Whether the disk was erased, or lacks the latest state of this node's name.
        watching: Whether the node subscribes to the broadcasts about members.
        starts: How often the agent has started its program.
    """

    name: str
    version: int
    is_embedded: bool = True
    place: str = ""
    level: int = HIGHEST_LEVEL
    link: Link = field(default_factory=Link)
    disk: PersistedState = field(default_factory=PersistedState)
    disk_lost: bool = False
    node: NodeCore | None = None
    pid: int = 0
    paused_until_s: float = 0.0
    died_s: float = 0.0
    watching: bool = False
    drift: float = 1.0
    drift_since_s: float = 0.0
    clock_was_s: float = 1000.0
    callback_fails: int = 0
    callback_hangs_s: float = 0.0
    refuses_older: bool = False
    switched_to: str | None = None
    hook_fails: int = 0
    step_fails: int = 0
    answers_due: int = 0
    older_unreported: bool = False
    unhealthy: bool = False
    installs: bool = True
    observes: bool = False
    install_offset: int | None = None
    corrupt_release: int | None = None
    program: int = 0
    starts: int = 0
    codec_fails: bool = False
    disk_full: bool = False
    removed_copies: frozenset[str] = frozenset()
    layout_record: ClusterRecord | None = None
    receipts: dict[Place | None, Receipts] = field(default_factory=dict)
    witnessed: tuple[Receipt, ...] = ()
    saved_until_s: float = 0.0
    operations: GuardedOperations = field(default_factory=GuardedOperations)
    timers: dict[Timer, int] = field(default_factory=dict)
    backlog: list[Callable[[], None]] = field(default_factory=list)

    @property
    def membership(self) -> Membership:
        """The membership of the machine's node, which must be running."""
        assert self.node is not None
        return self.node.membership

    @property
    def levels(self) -> tuple[int, int]:
        """The oldest and newest version of peerupgrade's own protocol that this machine speaks."""
        # A simulated future release speaks only its own level and the one before.
        lowest = LOWEST_LEVEL if self.level <= HIGHEST_LEVEL else self.level - 1
        return lowest, self.level

    @property
    def is_corrupt(self) -> bool:
        """True while a broken installation has left a release that cannot start or be read."""
        return self.corrupt_release == self.version

    def paused(self, now_s: float) -> bool:
        """True while the process is paused (SIGSTOP)."""
        return now_s < self.paused_until_s


def operating_node(membership: Membership, finishing: Version | None) -> OperatingNode:
    """Summarise a serving node; `finishing` is a provisional version that requests still use."""
    config, record = membership.config, membership.record
    assert membership.operating is not None
    return OperatingNode(
        config.id,
        (membership.persisted_state.token, membership.incarnation),
        config.installed,
        config.lowest,
        membership.operating,
        record.level if record else config.lowest_level,
        (config.lowest_level, config.highest_level),
        membership.provisional or finishing,
    )
