"""Members as the store knows them: state, health, permissions to go down, and exclusions."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Annotated, Any

import msgspec
from msgspec import Struct

from peerupgrade.core.model.job_locks import PastJobs
from peerupgrade.core.model.levels import ANY, LOWEST_LEVEL
from peerupgrade.core.model.networks import may_be_same, network_of
from peerupgrade.core.model.notes import SwitchObstacle, is_samples_note, read_failure
from peerupgrade.core.model.rollout import TurnProgress
from peerupgrade.core.model.sources import Source
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.work import WorkReport

# How long a raise waits for a node that was stopped with the old release. A reboot takes less.
EXPECTED_BACK_MS = 300_000
STOPPED_MAX = 50  # the store remembers only the latest stops, because most scripts read them all

SERVED_MAX = 16  # the releases that an unverified store remembers; the first ones stay
ANY_QUEUE = ""  # stands for all queues of a worker, and for the unknown queue of a job


class MembershipState(StrEnum):
    """Whether a member serves, may not serve yet (standby), or is stopped or upgrading (away)."""

    SERVING = "serving"
    STANDBY = "standby"  # counts for the acting version, but may not operate yet
    AWAY = "away"  # out of service, for example while its software is replaced


class HealthState(StrEnum):
    """Whether a member's program is healthy, unhealthy, or not yet known to be either."""

    UNKNOWN = "unknown"  # not determined yet
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"


class ProbeAnswer(Struct, frozen=True, omit_defaults=True):
    """What one of an agent's probes has last received from its program.

    Attributes:
        setting: The setting that defines the probe, such as `health_url`.
        text: The answer in a few words and without secrets, such as "status 200".
        proves_nothing: Whether the probe has passed with a redirect to another origin, so that it
            has not reached the program's health page.
    """

    setting: str
    text: str
    proves_nothing: bool = False


class Health(Struct, frozen=True):
    """The health of a member's program, as its node reports it to the store.

    Attributes:
        state: The worst result of the program's health probes, its uptime, and the measurements
            (such as an error rate) that follow its upgrade.
        note: Why the program is not healthy. A healthy program has a note only while its latest
            probe has failed.
        required: Whether the acting version may rise only while the program is healthy (R33).
        restarts: The number of unexpected exits of the installed release, since its agent started.
        by_checks: Whether only a measurement makes it unhealthy, so that it may serve most clients.
        down_in: The latest turn in which the program failed its probes for so long that a peer
            which depends on it must have become unhealthy (R77); "" if there is none.
        awaits_hooks: Whether nothing but its probes speaks against the program. They may need the
            work of a `before` hook, so they hold only the raise itself (R46).
        answers: The latest answer to each probe of an agent.
    """

    state: HealthState
    note: str = ""
    required: bool = False
    restarts: int = 0
    by_checks: bool = False
    down_in: str = ""
    awaits_hooks: bool = False
    answers: tuple[ProbeAnswer, ...] = ()

    @property
    def awaits_samples(self) -> bool:
        """True if the health is unknown only because a check needs more samples."""
        return self.state is HealthState.UNKNOWN and is_samples_note(self.note)


class StartupNeed(StrEnum):
    """How far an upgrade may go for an application that is still in its startup (R68)."""

    HOOKS = "hooks"  # the `before` hooks may run
    RAISE = "raise"  # the acting version may rise, too


class JobState(StrEnum):
    """How a master job fares on a node that has begun it."""

    RUNNING = "running"
    FAILING = "failing"  # it has failed several times in a row, and is still repeated
    RETURNED = "returned"  # it runs again on the next master


class JobRun(Struct, frozen=True, omit_defaults=True):
    """A master job on one node.

    Attributes:
        since_ms: When the job got into its state, by the store's clock.
        until_ms: When the node stopped running it; 0 if it has not.
        error: The latest error of a failing job.
    """

    name: str
    state: JobState
    since_ms: int
    until_ms: int = 0
    error: str = ""


class PutBackJobs(Struct, frozen=True, order=True):
    """The queued jobs of one name and version that a worker has lately put back.

    Attributes:
        version: The release that they were made for, which the cluster may have forgotten.
        discard: Completes the sentence "To discard them, ...", which differs between queues.
    """

    name: str
    version: str
    discard: str
    count: int = 0


class Intake(Struct, frozen=True):
    """The queues of one backlog from which a process takes jobs; none if it only sends them."""

    backlog: str
    queues: tuple[str, ...]


class DueJobs(Struct, frozen=True):
    """How many jobs are due in one queue of a backlog."""

    backlog: str
    queue: str
    jobs: int


class LastStart(Struct, frozen=True):
    """The latest start of a program that its agent knows of (R101).

    Attributes:
        release: The version that was installed then.
        has_port: Whether the agent has seen the program at a probed port, where a start shows.
    """

    release: str
    has_port: bool


class ProcessReport(Struct, frozen=True, omit_defaults=True):
    """What a node has seen of its program's process, for the master and for its peers.

    Attributes:
        failed, answered: How many of its latest requests have failed, and of how many. Both are 0
            unless most of them have (R69).
        has_just_failed: Whether most requests have failed for a few seconds, which shows an outage
            before the counts do.
        may_vanish: Whether the process is expected to end without stopping its node, so that this
            is no crash.
        startup_need: Is set while the application is starting, but may be waiting for the upgrade.
        is_closed: Whether the program accepts no connections, because it starts or shuts down.
        announced: How often `is_closed` or the node's labels have changed.
        jobs: The names of the program's master jobs, sorted.
        runs: The jobs that the node runs, and those that were failing when it last did. This is
            None if it has no jobs.
        waits_for_peers: Whether the program keeps asking for its peers during its startup.
        program: The command that runs in the process of an ephemeral node, whose name does not say.
        job_sources, hook_sources: Where its jobs and hooks are defined. A hook's source is named
            like the key of its progress.
        put_back: The queued jobs that its release cannot run. Only screens read them.
        intakes: Which jobs it takes, for each backlog whose integration can tell.
        unattended: The due jobs that no member takes. Only a master reports them (R99).
        work: Its requests and jobs by name. An agent and a node of release 0.6.0 report None.
        has_stopped: Whether the node has stopped gracefully. Agents report this, too.
        last_start: Is reported only by an agent that must show which release its program runs.
        probes_miss: Whether an agent with `run_listen` has probes, none of which would reach a new
            release before that gets the clients.
    """

    failed: int = 0
    answered: int = 0
    may_vanish: bool = False
    startup_need: StartupNeed | None = None
    has_just_failed: bool = False
    is_closed: bool = False
    announced: int = 0
    jobs: tuple[str, ...] = ()
    runs: tuple[JobRun, ...] | None = None
    waits_for_peers: bool = False
    program: str = ""
    job_sources: Annotated[tuple[Source, ...], ANY] = ()
    hook_sources: Annotated[tuple[Source, ...], ANY] = ()
    put_back: Annotated[tuple[PutBackJobs, ...], ANY] = ()
    intakes: Annotated[tuple[Intake, ...], ANY] = ()
    unattended: Annotated[tuple[DueJobs, ...], ANY] = ()
    work: Annotated[WorkReport | None, ANY] = None
    has_stopped: Annotated[bool, ANY] = False
    last_start: Annotated[LastStart | None, ANY] = None
    probes_miss: Annotated[bool, ANY] = False


NOTHING_SEEN = ProcessReport()


class Profile(Struct, frozen=True, kw_only=True):
    """What a node announces about itself when it joins, and the store keeps unchanged.

    `NodeConfig`, `Admit` and `Member` inherit these fields, and both stores copy them without
    naming them. So a field that is declared here reaches every reader of the member. This is a base
    class, not a nested struct, because the store has a member as one flat map.
    """

    address: str = ""
    gossip: str = ""  # the `host:port` of its gossip; "" if it does not gossip
    # The address for gossip whose port was taken at its start. It gossips once that is free.
    taken_gossip: str = ""
    # The id of its loopback interface; see `networks`.
    loopback: str = ""
    zone: str = ""
    labels: Mapping[str, str] = msgspec.field(default_factory=dict)
    # The collections that its program can convert, each with the formats that it knows.
    collections: Mapping[str, tuple[Version, ...]] = msgspec.field(default_factory=dict)
    # Levels of the protocol that its release speaks; see `levels`.
    lowest_level: int = LOWEST_LEVEL
    highest_level: int = LOWEST_LEVEL
    release: str = ""  # its release of peerupgrade
    prepares: bool = False  # whether it has a prepare step
    installs_by_hand: bool = False  # it has no install step; only for plans
    bake_ms: int = 0  # the bake time that it asks for (R50)
    # Whether a platform replaces it, not a rollout. Its program serves even unconfirmed (R53).
    ephemeral: bool = False
    observes: bool = False  # whether it must not cause a raise (R54)
    # Whether the node is embedded in its program, so that neither can run without the other.
    has_own_program: bool = False
    # Whether it installs the last good release by itself if it is below the acting version (R84).
    catches_up: bool = False
    # The formats of its collections that have a `downgrade`.
    reversible: Mapping[str, tuple[Version, ...]] | None = None
    backlogs: tuple[str, ...] | None = None  # its collections in which a `Backlog` records jobs
    past_jobs: PastJobs | None = None  # None without an earlier release
    # No rule reads these two. A node sets them, and gives `reversible` and `backlogs` a value,
    # because release 0.6.0 would otherwise refuse some commands beside it.
    takes_job_locks: bool = False
    reports_probes: bool = False
    asks_version: bool = False  # whether it has a version probe
    # Whether it is an agent that has an install step, but no step that restarts the program.
    lacks_restart: bool = False
    # Whether it is an agent that restarts its program, and has neither a verify step nor a check.
    relies_on_probes: Annotated[bool, ANY] = False
    # Whether the agent or a built-in step starts the program. Only screens read it.
    starts_program: Annotated[bool, ANY] = False
    # Whether its prepare step fetches nothing, like that of an agent without `prepare_command`.
    prepare_only_checks: bool = False
    # How long its settings make each turn wait for a program that works; only for plans.
    turn_wait_ms: int = 0
    # Whether its install step replaces the pod that it runs in, as the Kubernetes step does.
    replaces_pod: Annotated[bool, ANY] = False
    has_bake_setting: Annotated[bool, ANY] = False  # whether it was given `bake_s`, even as 0

    @property
    def goes_back(self) -> bool:
        """True if the node can install an earlier release without an operator or a platform."""
        return not (self.installs_by_hand or self.ephemeral or self.replaces_pod)

    def profile_fields(self) -> dict[str, Any]:
        """Return the fields of `Profile` alone, as keyword arguments for another subclass."""
        return {name: getattr(self, name) for name in Profile.__struct_fields__}


class Member(Profile, frozen=True):
    """One registered node as the store knows it.

    Each start of a node proves its identity with a random `token`, and the store numbers its
    registration with a new `incarnation`.
    """

    id: str
    incarnation: int
    token: str
    installed: Version
    lowest: Version
    membership: MembershipState = MembershipState.STANDBY
    acknowledged_revision: int = 0
    operating: Version | None = None
    operating_revision: int = 0  # the revision of the record with which it confirmed `operating`
    # How long before that confirmation it saved the record to disk, and how long before the
    # confirmation it began to operate.
    delays_ms: tuple[int, int] = (0, 0)
    failure: str = ""  # why it could not switch; rules read `obstacle` instead
    turn_progress: TurnProgress | None = None  # the progress of its latest upgrade
    health: Health | None = None  # None if its program is not monitored
    preparation: TurnProgress | None = None  # its latest prepare step since it started
    lease_ms: int = 0  # 0 if its registration never expires
    lease_until_ms: int = 0
    # The versions for which its program has hooks, by phase.
    steps: Mapping[str, tuple[Version, ...]] = msgspec.field(default_factory=dict)
    # The sequence number of its latest request. Older requests that arrive late are refused.
    number: int = 0
    # The id of the last quarantine of the store in which it has sent its saved state.
    verification: int = 0
    joined_at_ms: int = 0
    changed_at_ms: int = 0
    health_since_ms: int = 0  # when the state of its health last changed
    # The longest time between two of its reports; 0 if it does not check in.
    check_in_ms: int = 0
    checked_in_at_ms: int = 0
    # When the first master took office after the end of its lease. A renewal outdates this time.
    missed_at_ms: int = 0
    # Whether this process has lost its lease before and come back, as a frozen container does.
    has_woken: bool = False
    listed: Version | None = None  # the end of its list of versions (R60)
    process: ProcessReport = NOTHING_SEEN
    # Whether it has had an older release under the same name (R70).
    is_upgraded_in_place: bool = False

    @property
    def seen_at_ms(self) -> int:
        """When the store last heard from a member that checks in."""
        return max(self.checked_in_at_ms, self.changed_at_ms)

    @property
    def obstacle(self) -> SwitchObstacle | None:
        """Why the member has not switched to the acting version; None if it gives no reason."""
        failure = read_failure(self.failure)
        return None if failure is None else failure.obstacle

    @property
    def awaits_contraction(self) -> bool:
        """True if `failure` only says why a contraction has not run yet."""
        return self.obstacle in (SwitchObstacle.DUE_CONTRACTION, SwitchObstacle.STUCK_CONTRACTION)

    @property
    def obstacle_detail(self) -> str:
        """The operation, schema change or error that keeps the member from switching, or ""."""
        failure = read_failure(self.failure)
        return "" if failure is None else failure.detail

    @property
    def network(self) -> str:
        """The network in which the member gossips; "" if unknown. See `networks`."""
        return network_of(self.gossip, self.loopback)

    def gossips_in(self, network: str) -> bool:
        """True if the member gossips, and the nodes of `network` may contact it."""
        return bool(self.gossip) and may_be_same(self.network, network)

    def gossips_here(self, unverified_since_ms: int) -> bool:
        """True if the member has a gossip address that can be trusted to belong to this cluster.

        A store that was copied from another cluster also has the addresses of that cluster's nodes.
        So an address counts only if the member's entry has changed since `unverified_since_ms`,
        when the store was last found to have restarted or been replaced.
        """
        return bool(self.gossip) and self.changed_at_ms >= unverified_since_ms

    def has_lease_ended(self, now_ms: int) -> bool:
        """True once the member's lease has expired; `now_ms` is on the store's clock."""
        return self.lease_ms > 0 and now_ms >= self.lease_until_ms


class StoppedNode(Struct, frozen=True):
    """The store's note about a node that has left at its stop, but is expected back (R70).

    An unverified store also notes the other nodes that have served until their stop (R74).
    """

    id: str
    installed: Version
    at_ms: int
    is_upgraded_in_place: bool = False
    was_serving: bool = False
    is_expected_back: bool = True

    @property
    def expected_until_ms(self) -> int:
        """When a raise stops waiting for the node, by the store's clock."""
        return self.at_ms + EXPECTED_BACK_MS


class VanishedMember(Struct, frozen=True):
    """The note about an ephemeral member that may serve on without its store (R98).

    Attributes:
        closed: The versions with a migration whose gates it may keep closed.
        at_ms, wait_ms: When the master has given up on it, and how long those migrations wait.
    """

    id: str
    closed: tuple[Version, ...]
    at_ms: int
    wait_ms: int

    @property
    def awaited_until_ms(self) -> int:
        """When the migrations stop waiting for the member, by the store's clock."""
        return self.at_ms + self.wait_ms


class ServedRelease(Struct, frozen=True):
    """The note of an unverified store that a member has served with a release (R74).

    Attributes:
        lowest: The oldest version that the release supports.
        verification: The id of the quarantine in which it has. The note says nothing in later ones.
    """

    installed: Version
    lowest: Version
    verification: int


class Crash(Struct, frozen=True):
    """A member that has vanished without leaving, or has left because its application failed.

    Attributes:
        joined_at_ms, seen_at_ms: Its admission, and its last sign of life.
        at_ms: When the crash could first be noticed.
    """

    id: str
    installed: Version
    joined_at_ms: int
    seen_at_ms: int
    at_ms: int


def crash_of(member: Member, now_ms: int) -> Crash | None:
    """Describe the sudden end of a member; None if it says nothing about its release (R58)."""
    # A member that has come back after losing its lease before is probably frozen, not dead.
    # mutant: R58 frozen
    if not member.bake_ms or member.has_woken or member.membership is not MembershipState.SERVING:
        return None
    # An end that was announced, or that of an observer, must not start the bake time over.
    if member.process.may_vanish or member.observes:  # mutant: R58 orderly
        return None
    at_ms = member.lease_until_ms if member.has_lease_ended(now_ms) else now_ms
    return Crash(member.id, member.installed, member.joined_at_ms, member.seen_at_ms, at_ms)


_ROLLOUT = "rollout "


def slot_owner(rollout_id: str) -> str:
    """Return the name under which a rollout holds slots."""
    return _ROLLOUT + rollout_id


def rollout_of(owner: str) -> str:
    """Return the id of the rollout that owns a slot; "" if an operator or a script does."""
    return owner.removeprefix(_ROLLOUT) if owner.startswith(_ROLLOUT) else ""


class Slot(Struct, frozen=True):
    """Permission to take one member down, until it is returned (R29)."""

    id: str
    by: str
    at_ms: int
    incarnation: int  # the member's incarnation when the slot was taken
    was_away: bool = False  # whether that incarnation, or its program, has been down since

    @property
    def rollout_id(self) -> str:
        """The id of the rollout that holds this slot; "" if an operator or a script holds it."""
        return rollout_of(self.by)

    @property
    def holder(self) -> str:
        """The owner in messages, which leave out a rollout's id because it looks like a version."""
        return "the rollout" if rollout_of(self.by) else self.by


class Tombstone(Struct, frozen=True):
    """Keeps an excluded process from joining again, and says who excluded it and why."""

    id: str
    incarnation: int
    token: str
    by: str
    reason: str
    at_ms: int
    # Whether the master excluded it because its lease had ended.
    by_lease: bool = False


def is_healthy(health: Health | None) -> bool:
    """True if the program is healthy or not monitored."""
    return health is None or health.state is HealthState.HEALTHY


def fails_probes(health: Health | None) -> bool:
    """True if the program is unhealthy by more than a check such as its error rate."""
    return health is not None and health.state is HealthState.UNHEALTHY and not health.by_checks


def health_text(health: Health) -> str:
    """Describe a program's health in words that follow its name, such as "is unhealthy: ..."."""
    restarts = f", restarted {health.restarts} times" if health.restarts > 1 else ""
    match health.state:
        case HealthState.HEALTHY if health.note:
            return f"has failed its latest probe: {health.note}"
        case HealthState.HEALTHY:
            return "shows no fault"  # it may have no health check
        case HealthState.UNHEALTHY:
            return f"is unhealthy{restarts}: {health.note}"
        case HealthState.UNKNOWN if health.note:
            return f"is not known to be healthy yet{restarts}: {health.note}"
        case HealthState.UNKNOWN:
            return "was started, and no probe has answered yet"
