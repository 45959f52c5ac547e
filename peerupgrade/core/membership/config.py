"""Configuration of a node: its name, its versions, and the features of its program."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.model.levels import HIGHEST_LEVEL, OLDEST_PEER
from peerupgrade.core.model.member import Profile
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.versions import Version


class OwnProfile(Profile, frozen=True, kw_only=True):
    """A `Profile` with the defaults of a running node, instead of those of a stored entry."""

    highest_level: int = HIGHEST_LEVEL
    release: str = OLDEST_PEER  # the runtime gives the exact one
    has_own_program: bool = True  # False for an agent, whose program runs beside it
    reversible: Mapping[str, tuple[Version, ...]] | None = msgspec.field(default_factory=dict)
    backlogs: tuple[str, ...] | None = ()
    takes_job_locks: bool = True
    reports_probes: bool = True


class NodeConfig(OwnProfile, frozen=True):
    """The configuration of a node: its name, its versions, its lease and its program's features."""

    id: str
    installed: Version
    lowest: Version
    scheme: str = PEP440.text  # how the node parses versions
    lease_s: float = 0.0
    lease_margin_s: float = 1.0  # the longest guarded operation
    check_in_s: float = 5.0  # the longest time between two reports; 0: none, for simulations
    # Versions for which the program has registered hooks, by phase. An agent has a key without
    # versions for each of its commands; see `HookPhase.command`.
    steps: Mapping[str, frozenset[Version]] = msgspec.field(default_factory=dict)
    installs: bool = False  # whether the agent installs new versions itself in a rollout
    restarts: bool = False  # whether it restarts the program itself
    takes_over: bool = False  # whether a new release starts beside the one that serves
    # Whether a switch changes something that outlives the node, such as a database (R44).
    has_lasting_switches: bool = False
    bootstrap_expect: int = 1
    partitions: int = 1  # how many partitions the shared data of a new cluster gets
    quarantine_s: float = 5.0
    store: str = ""  # where the store is, without secrets, as in the persisted state
    # Whether no node can have persisted state of this cluster, so a new record needs no quarantine.
    is_new_cluster: bool = False
    continues: bool = False  # whether an agent has replaced another one in the same process
    # Whether the store is embedded, and had a graceful stop before this start.
    is_store_intact: bool = False
    linger_ms: int = 0  # how long it holds its place for a successor when it leaves (R52)
    is_worker: bool = False  # whether a server, which must not wait for the store, has started it
    joins: bool = True  # False if it only follows the record, for an operator's command

    @property
    def store_lease_ms(self) -> int:
        """The length of this node's lease in the store; 0 if it has no lease.

        It is longer than the lease that the node itself observes, by a margin for clock drift and
        for operations that are still running. So the node has stopped before it can be excluded
        (R7).
        """
        if self.lease_s == 0:
            return 0
        return round((self.lease_s * 1.02 + self.lease_margin_s) * 1000)

    @property
    def may_start_unconfirmed(self) -> bool:
        """True if the node notes on disk that it is a member, so it can start without the store.

        The result is false only for a node that is embedded in a program and has a lease.
        """
        return not (self.has_own_program and self.lease_s)

    @property
    def hooks_announced(self) -> Mapping[str, tuple[Version, ...]]:
        """The versions for which this node has hooks, as it reports them to the store."""
        announced = {
            str(phase): tuple(sorted(versions))
            for phase, versions in self.steps.items()
            if versions
        }
        for phase in HookPhase:
            # The key of the phase shows that the member has a hook, and the other key that this
            # hook is a command.
            if phase.command in self.steps:
                announced[str(phase)] = announced[phase.command] = (self.installed,)
        return announced

    @property
    def quarantine_ms(self) -> int:
        """Return how long a store that may have lost writes waits for members to report.

        Only after this quarantine is the store trusted again. It lasts at least one lease, so that
        members that are cut off have stopped serving by then (R16). That minimum does not apply to
        an ephemeral node, whose program keeps serving after its lease anyway.
        """
        return max(round(self.quarantine_s * 1000), 0 if self.ephemeral else self.store_lease_ms)
