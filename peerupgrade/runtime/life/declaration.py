"""What the author has declared about a node. It outlives every start, and every fork."""

from __future__ import annotations

import dataclasses
import re
import secrets
import socket
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from msgspec.structs import replace

from peerupgrade import __version__
from peerupgrade.adapters.addresses import loopback_id, resolve
from peerupgrade.adapters.migrations.missing_fields import with_missing_fields
from peerupgrade.adapters.ports import Transport
from peerupgrade.adapters.redis.url import place_of
from peerupgrade.api.listener import Listener
from peerupgrade.core.data.pace import Pace
from peerupgrade.core.gossip.machine import GossipConfig
from peerupgrade.core.membership.config import NodeConfig
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.messages.inputs import CallbacksChanged
from peerupgrade.core.model.member import LastStart
from peerupgrade.core.model.networks import network_of
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.core.model.versions import Version
from peerupgrade.core.node import MastershipConfig, NodeCore
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.life.application_startup import ApplicationStartup
from peerupgrade.runtime.life.clustered import Clustered
from peerupgrade.runtime.life.mode import Mode
from peerupgrade.runtime.operators.receivers import Notifying
from peerupgrade.runtime.program.answers import Answers
from peerupgrade.runtime.program.application import Application
from peerupgrade.runtime.program.version_reader import VersionReader, supported
from peerupgrade.runtime.program.work import Work
from peerupgrade.runtime.resources.connections import Connect, open_ports
from peerupgrade.settings import Settings, WorkerSettings

# A stopped worker stays a member this long, so that its successor can join before the version
# rises. It is the time that gunicorn allows for a start.
_LINGER_S = 30.0


@dataclass(slots=True)
class Role:
    """Options that set a special node, such as an agent's, apart from one embedded in a program.

    The node reads these options at each start.

    Attributes:
        joins: Whether the node becomes a member, and does not only watch the cluster.
        has_own_program: Whether the program runs in this process. It is False for an agent.
        continues: Whether this agent has replaced another one in the same process.
        takes_over: Whether a new release of the program starts beside the one that serves.
        catches_up: Whether the node installs the last good release if it is too old to serve.
        asks_version: Whether a health probe asks the program which release it runs.
        relies_on_probes: Whether only probes could show that a restarted program works.
        starts_program: Whether the agent or a built-in step starts the program.
        last_start: The start of the program that the node reports when it joins.
        replaces_pod: Whether the install step replaces the pod that the node runs in.
        prepare_only_checks: Whether the prepare step checks the host, and fetches nothing.
        has_lasting_switches: Whether a switch to another acting version alters something that
            outlives the node, such as a database.
        supervision: How the health of a program that the node's agent runs is judged.
        receivers: Who is sent notifications.
        read_store: Reads the URL of the store again, in case its password has changed.
        listener: Open sockets for the HTTP server; None if it opens its own.
        program: What operators see beside a generated name; by default, the process's command.
    """

    joins: bool = True
    has_own_program: bool = True
    continues: bool = False
    takes_over: bool = False
    catches_up: bool = False
    asks_version: bool = False
    relies_on_probes: bool = False
    starts_program: bool = False
    last_start: LastStart | None = None
    replaces_pod: bool = False
    prepare_only_checks: bool = False
    has_lasting_switches: bool = False
    supervision: Supervision | None = None
    receivers: tuple[Notifying, ...] = ()
    read_store: Callable[[], str] | None = None
    listener: Listener | None = None
    program: str = ""


class Declaration:
    """The settings, callbacks and role of a node, from which each of its lifetimes is built.

    Attributes:
        settings: The settings, with the present name if the node is ephemeral.
        mode: Answers for the node, either from its cluster or as a standalone node.
        startup, answers, work: What is known of the application's startup, requests and jobs.
        before_join: Functions that are awaited before each join, and may still register hooks.
        after_input: Functions that are called whenever the state of the node may have changed.
        parents_jobs: In a forked process, the master jobs that were registered before the fork.
    """

    def __init__(self, settings: Settings, connect: Connect) -> None:
        if settings.standalone and connect is not open_ports:
            # A variable may apply to a whole test suite, but this test has a cluster for the node.
            settings = dataclasses.replace(settings, standalone=False)
        self.settings, self._given_name = settings, settings.name
        self._given_connect = connect
        self.versions = VersionReader(settings)
        self.config = _config(settings, self.versions.scheme)
        self.application = Application(
            settings.name, settings.cluster, self.parse, self.config.installed
        )
        self.role = Role()
        self.startup, self.answers, self.work = ApplicationStartup(), Answers(), Work()
        self.before_join: list[Callable[[], Awaitable[None]]] = []
        self.after_input: list[Callable[[], None]] = []
        self.parents_jobs = frozenset[str]()
        self.mode: Mode
        self.choose_mode()

    def choose_mode(self) -> None:
        """Make the node standalone, or a member of its cluster, as its settings say."""
        if self.settings.standalone:
            from peerupgrade.runtime.life.standalone import Standalone

            self.mode = Standalone(self.config.installed, self.config.lowest)
        else:
            self.mode = Clustered(self._given_connect)
        self.config = _config(self.effective_settings, self.versions.scheme)

    @property
    def effective_settings(self) -> Settings:
        """The settings that are in effect; a standalone node ignores most of the given ones."""
        return self.mode.effective_settings(self.settings)

    def parse(self, version: str) -> Version:
        """Parse a version by the node's present scheme."""
        return self.versions.scheme.parse(version)

    @property
    def serves_on_demand(self) -> bool:
        """Whether the HTTP server is loaded only when its first client connects.

        That is so for most embedded nodes. Agents, and the temporary nodes of commands, load it at
        once, because they exist to answer requests. So does a node that installs releases, because
        an installation may replace the server's files.
        """
        role = self.role
        return role.joins and role.has_own_program and not self.application.turns.installs

    def generate_name(self) -> None:
        """Give an ephemeral node a new name, which no other start or process has."""
        name = self.application.name = _generated_name(self._given_name)
        self.settings = dataclasses.replace(self.settings, name=name)
        self.config = replace(self.config, id=name)

    def update_labels(self, changes: Mapping[str, str | None]) -> None:
        """Set labels, or remove those whose value is None. The settings check the result."""
        merged = {**self.settings.labels, **changes}
        labels = {name: value for name, value in merged.items() if value is not None}
        self.settings = dataclasses.replace(self.settings, labels=labels)
        self.config = replace(self.config, labels=self.settings.shown_labels)

    @property
    def runs_hooks(self) -> bool:
        """Whether the node takes part in running hooks and contractions."""
        return self.mode.has_cluster and not self.settings.observer

    def callbacks(self, probing: Probing | None = None) -> CallbacksChanged:
        """Return what the core must know about the things that the program has registered."""
        application = self.application
        return CallbacksChanged(
            steps=application.steps if self.runs_hooks else application.announced_databases,
            collections={name: formats.versions for name, formats in application.formats.items()},
            reversible={name: formats.reversible for name, formats in application.formats.items()},
            backlogs=tuple(sorted(application.backlogs)),
            installs=application.turns.installs,
            restarts=application.turns.restarts,
            prepares=application.turns.prepares,
            checks=application.upgrade_checks.all,
            probing=probing,
        )

    async def make_core(self, ports: Ports) -> NodeCore:
        """Return a new core for a node that has opened these ports."""
        settings, application, role = self.effective_settings, self.application, self.role
        gossiping = await self._gossip_config(ports.transport)
        callbacks = self.callbacks()
        has_startup, probing = self.startup.is_expected, application.health_checks.probing
        turn_wait_ms = 0
        if role.supervision is not None:
            turn_wait_ms = role.supervision.turn_wait_ms(probing, takes_over=role.takes_over)
        config = replace(
            self.config,
            joins=role.joins,
            has_own_program=role.has_own_program,
            is_worker=role.has_own_program and servers.is_worker(),
            continues=role.continues,
            takes_over=role.takes_over,
            catches_up=role.catches_up,
            has_lasting_switches=role.has_lasting_switches,
            collections=callbacks.collections,
            reversible=callbacks.reversible,
            backlogs=callbacks.backlogs,
            steps=callbacks.steps,
            installs=callbacks.installs,
            installs_by_hand=not callbacks.installs,
            restarts=callbacks.restarts,
            lacks_restart=callbacks.installs and not (callbacks.restarts or role.has_own_program),
            asks_version=role.asks_version,
            relies_on_probes=role.relies_on_probes,
            starts_program=role.starts_program,
            prepares=callbacks.prepares,
            prepare_only_checks=role.prepare_only_checks,
            replaces_pod=role.replaces_pod,
            turn_wait_ms=turn_wait_ms,
            gossip=gossiping.address if gossiping else "",
            taken_gossip=settings.gossip if gossiping and not gossiping.address else "",
            loopback=loopback_id(),
            is_new_cluster=ports.is_new_cluster,
            is_store_intact=ports.is_store_intact,
            store=ports.store_place,
        )
        state = ports.disk.load()
        if state.store and state.store == place_of(settings.moved_from):
            state = replace(state, store="")
        core = NodeCore(
            config=config,
            lock=MastershipConfig(len(ports.locks), settings.lock_ttl_s, self.mode.has_cluster),
            initial_state=state,
            rng=ports.rng,
            pace=Pace(full=settings.conversion_pace == "full"),
            probing=probing,
            supervision=Supervision(healthy_after_s=0.0) if has_startup else role.supervision,
            checks=callbacks.checks,
            gossiping=gossiping,
            complete_record=with_missing_fields,
        )
        core.membership.process = replace(core.membership.process, last_start=role.last_start)
        return core

    async def _gossip_config(self, transport: Transport | None) -> GossipConfig | None:
        if transport is None:
            return None
        address, join = transport.address, tuple(await resolve(self.settings.join))
        return GossipConfig(address, join, network=address and network_of(address, loopback_id()))


def _config(settings: Settings, scheme: Scheme) -> NodeConfig:
    installed, lowest = supported(scheme, settings.installed, settings.lowest_supported)
    linger_s = (settings.lease_s or _LINGER_S) if isinstance(settings, WorkerSettings) else 0.0
    return NodeConfig(
        id=settings.name,
        installed=installed,
        lowest=lowest,
        scheme=scheme.text,
        release=__version__,
        lease_s=settings.lease_s,
        lease_margin_s=settings.guard_max_s,
        address=settings.address,
        zone=settings.zone,
        labels=settings.shown_labels,
        bootstrap_expect=settings.bootstrap_expect,
        partitions=settings.partitions,
        quarantine_s=settings.quarantine_s,
        bake_ms=round((settings.bake_s or 0) * 1000),
        has_bake_setting=settings.bake_s is not None,
        linger_ms=round(linger_s * 1000),
        ephemeral=settings.ephemeral,
        observes=settings.observer,
    )


def _generated_name(prefix: str) -> str:
    """Return a unique node name, made of the prefix or the host name, and random characters."""
    host = re.sub(r"[^A-Za-z0-9.-]", "", socket.gethostname()).lstrip(".-")
    return (
        f"{(prefix or host or 'node').encode()[:63].decode(errors='ignore')}-{secrets.token_hex(4)}"
    )
