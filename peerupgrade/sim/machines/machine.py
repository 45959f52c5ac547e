"""A simulated machine: its disk, clock and connections, and the process that runs on it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

from peerupgrade.core.membership.session import Membership
from peerupgrade.core.messages.broadcasts import MemberMessage
from peerupgrade.core.messages.effects import PersistedState, Timer
from peerupgrade.core.model.levels import HIGHEST_LEVEL, LOWEST_LEVEL
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.versions import Behaviour, Version
from peerupgrade.core.node import NodeCore
from peerupgrade.reference_model.invariants import OperatingNode
from peerupgrade.sim.redis_servers import SimStore

STORE_TIMEOUT_S = 1.0  # for a request and its answer


@dataclass(slots=True)
class Link:
    """The connections of one machine.

    Attributes:
        requests_cut: no request reaches the store or its lock.
        answers_cut: no answer and no broadcast comes back.
        locks_cut: the other lock servers are unreachable.
        bus_cut, bus_reorders: broadcasts are lost, or arrive out of order.
        delay_s: extra delay of every message.
        mute, deaf: gossip from this machine, or to it, is lost.
        abandoned: an old primary that this machine still uses.
        cut_until_s: when the machine was last cut off.
        bus_free_s: when the last broadcast arrives; the next one comes later.
        member_messages: those on the members' channel that are on their way.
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
        """True while the machine cannot reach the store in one direction."""
        return self.requests_cut or self.answers_cut or self.abandoned is not None

    @property
    def times_out(self) -> bool:
        """True while the machine cannot complete a request to the store."""
        return self.cut or 2 * self.delay_s >= STORE_TIMEOUT_S


@dataclass(slots=True)
class GuardedOperations:
    """The guarded operations of one process that are under way, by their behaviour."""

    running: Counter[Behaviour] = field(default_factory=Counter)
    waiting: list[tuple[Behaviour, Callable[[], None]]] = field(default_factory=list)

    @property
    def provisional(self) -> Version | None:
        """The newest version whose provisional behaviour an operation shows."""
        shown = (one.provisional for one, count in self.running.items() if count)
        return max(filter(None, shown), default=None)

    def drained(self, behaviour: Behaviour) -> bool:
        """True when no operation of another behaviour is under way (R15, R37)."""
        return all(not count or other == behaviour for other, count in self.running.items())

    def end(self, behaviour: Behaviour) -> None:
        """End an operation, and call those who waited for it."""
        self.running[behaviour] -= 1
        waiting = []
        for kept, callback in self.waiting:
            if self.drained(kept):
                callback()
            else:
                waiting.append((kept, callback))
        self.waiting = waiting


@dataclass(slots=True, eq=False)
class Machine:
    """A machine, and the process that runs on it or does not.

    Attributes:
        name: of the node.
        version: index of the installed version.
        has_program: the process embeds the node. Otherwise it is an agent, which has no codec and
            writes no shared data.
        place: address, which tells two machines of one name apart.
        level: highest protocol level that the installed release of peerupgrade speaks.
        life: number of the process. Events for an earlier one are dropped.
        drift, drift_since_s, clock_was_s: pace of the clock, since when, and what it showed then.
        callback_fails, hook_fails, step_fails: how many more times these fail.
        refuses_older: the callbacks fail in every switch to an older version.
        switched_to: the version that the callbacks have left behind; "" while a switch has failed.
        answers_due: answers after which the store must know what is installed, see
            `Kernel.expect_report`.
        older_unreported: older software was installed, and the store does not know it yet.
        unhealthy: the program's probes fail, whatever is installed.
        installs: the node installs in a rollout; otherwise an operator does.
        observes: the node is an observer.
        install_ends: how far from the requested version the next installation ends; 0: nobody can
            read what it leaves. None: it installs what it should.
        spoiled: the version that was installed when an installation left something unreadable.
        program: number of the program's process that the agent runs; 0: none.
        placing: the record that says where shared data is, as far as the process knows.
        saved_until_s: when the last write to disk ends; writes keep their order.
        timers: the token of each timer that is set.
        removed_copies: the last starts of other machines of this name, which are gone.
        backlog: what waits until a paused process resumes.
    """

    name: str
    version: int
    has_program: bool = True
    place: str = ""
    level: int = HIGHEST_LEVEL
    link: Link = field(default_factory=Link)
    disk: PersistedState = field(default_factory=PersistedState)
    disk_lost: bool = False
    node: NodeCore | None = None
    life: int = 0
    paused_until_s: float = 0.0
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
    install_ends: int | None = None
    spoiled: int | None = None
    program: int = 0
    starts: int = 0
    codec_fails: bool = False
    disk_full: bool = False
    removed_copies: frozenset[str] = frozenset()
    placing: ClusterRecord | None = None
    saved_until_s: float = 0.0
    operations: GuardedOperations = field(default_factory=GuardedOperations)
    timers: dict[Timer, int] = field(default_factory=dict)
    backlog: list[Callable[[], None]] = field(default_factory=list)

    @property
    def levels(self) -> tuple[int, int]:
        """The lowest and the highest protocol level that the installed release speaks."""
        lowest = LOWEST_LEVEL if self.level <= HIGHEST_LEVEL else self.level - 1
        return lowest, self.level

    @property
    def is_spoiled(self) -> bool:
        """True while what is installed neither starts nor has a version that can be read."""
        return self.spoiled == self.version

    def paused(self, now_s: float) -> bool:
        """True while the process is paused (SIGSTOP)."""
        return now_s < self.paused_until_s


def operating_node(membership: Membership, draining: Version | None) -> OperatingNode:
    """Return what the invariants judge of a node that operates.

    Args:
        membership: of the node.
        draining: the version whose provisional behaviour its running operations still show.
    """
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
        membership.provisional or draining,
    )
