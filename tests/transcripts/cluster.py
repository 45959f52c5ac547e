"""A simulated cluster without chance, whose nodes answer with the product's own `Operations`."""

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from functools import partial
from random import Random
from types import SimpleNamespace

from msgspec.structs import replace

from peerupgrade.adapters.memory import MemoryDisk, MemoryStore
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.messages import effects, inputs
from peerupgrade.core.messages.broadcasts import MemberMessage, Subscribed
from peerupgrade.core.messages.replies import Failed
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.runtime.driving.driver import Ports
from peerupgrade.runtime.driving.event_log import Events
from peerupgrade.runtime.driving.waiters import Waiters
from peerupgrade.runtime.operators.operations import Operations
from peerupgrade.runtime.program.application import Application
from peerupgrade.runtime.program.guards import Guards
from peerupgrade.runtime.program.version_reader import VersionReader
from peerupgrade.settings import Settings
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.machine import Machine
from tests.sim.machines.network import Network
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import Programs
from tests.sim.world import World

VERSIONS = ("1.0", "2.0", "2.1", "3.0")
BEGIN_MS = int(datetime(2030, 1, 7, 9, tzinfo=UTC).timestamp()) * 1000  # a Monday
VISITOR = "command"  # stands for the temporary node of a command that asks the store
_LATER_S = 30.0  # how long a release works that fails "later"
_LEASE_S, _BAKE_MS = 30.0, 120_000  # of containers
_PROBING = Probing(interval_s=2.0, wait_s=30.0)
_SUPERVISION = Supervision(healthy_after_s=2.0, wait_s=30.0)
_REFUSED = Failed("connection refused")


class Kind(StrEnum):
    """What a cluster consists of."""

    AGENTS = "nodes"  # agents with a health probe, and every step of an upgrade
    CONTAINERS = "containers"  # ephemeral nodes, which a platform deploys
    PROGRAMS = "programs"  # embedded nodes that write the collection `notes`


class _Steady(Random):
    """Makes every delay its mean, so that one more message does not shift all later times."""

    def uniform(self, a, b):
        return (a + b) / 2


@dataclass(slots=True)
class _TappedNetwork(Network):
    """Also passes the store's broadcasts to the requests that follow them."""

    listeners: list = field(default_factory=list)

    def publish(self, messages, *more, **named):
        Network.publish(self, messages, *more, **named)
        for message in messages:
            for listener in self.listeners:
                listener(message)


class Cluster(Hosts):
    """The machines and the store of one cluster.

    Unless `runs` is set, agents only probe their programs, as without the setting `run`.

    Attributes:
        failing_steps: The step of an upgrade that fails on a machine, by the machine's name.
    """

    def __init__(self, name, kind, size, agenda, *, runs=True):
        config = WorldConfig(
            bootstrap_expect=1 if kind is Kind.CONTAINERS else size,
            versions=VERSIONS,
            before=(),
            migrations=(),
            probing=_PROBING,
            supervision=_SUPERVISION if runs and kind is Kind.AGENTS else None,
            writes=kind is Kind.PROGRAMS,
        )
        super().__init__(config, _Steady(name), lambda *_: None, agenda)
        self.name, self.kind = name, kind
        self.failing_steps, self.down_since_s = {}, 0.0
        self._views = {}
        self.network = self.application.network = _TappedNetwork(self, self.rng)
        self.programs = Programs(self, self.rng, hosts=self.machines, later_s=_LATER_S)
        self.steps.rng, self.application.rng = _Steady(0), _Steady(0)
        self.store.skew_ms = BEGIN_MS - self.store.now_ms(0.0)

    def join(self, name, version, *, installs=True, asks_version=True):
        """Add a machine, and start its node."""
        if asks_version and self.kind is Kind.AGENTS:
            self.probed |= {name}
        installs = installs and self.kind is not Kind.CONTAINERS
        release, is_embedded = VERSIONS.index(version), self.kind is not Kind.AGENTS
        self.machines[name] = Machine(name, release, is_embedded, name, installs=installs)
        self.downloads.add((name, release))
        self.tried.add((name, release))
        self.start(self.machines[name])

    def view(self, machine):
        """Return the `NodeView` of a running node. It lasts as long as the node's process."""
        view = self._views.get(machine.name)
        if view is None or view.core is not machine.node:
            view = self._views[machine.name] = _operations(self, machine)
        return view

    def configured(self, config):
        config = replace(super().configured(config), installs_by_hand=not config.installs)
        if self.kind is Kind.AGENTS:
            runs = self.config.supervision is not None
            turn_wait_ms = _SUPERVISION.turn_wait_ms(_PROBING, takes_over=False) if runs else 0
            return replace(config, prepares=config.installs, turn_wait_ms=turn_wait_ms)
        if self.kind is Kind.CONTAINERS:
            config = replace(config, collections={}, ephemeral=True, lease_s=_LEASE_S)
            is_visitor = config.id == VISITOR
            return replace(config, bake_ms=_BAKE_MS, joins=not is_visitor, observes=is_visitor)
        return config

    def why_unhealthy(self, machine):
        return "status 500" if machine.unhealthy else super().why_unhealthy(machine)

    def perform(self, machine, effect):
        if isinstance(effect, effects.Emit) and machine.node is not None:
            self.view(machine).event_log.publish(effect, machine.membership.record)
        if machine.is_embedded:
            World.perform(self, machine, effect)
        else:
            super().perform(machine, effect)

    def feed(self, machine, event):
        if isinstance(event, inputs.TurnStepEnded) and event.outcome is inputs.StepOutcome.FAILED:
            # A real agent always says why a step has failed.
            event = replace(event, note=event.note or "exited with status 1")
        super().feed(machine, event)
        if view := self._views.get(machine.name):
            view.waiters.notify()

    def _run(self, machine, progress):
        fails = self.failing_steps.get(machine.name) is progress.step
        return not fails and super()._run(machine, progress)

    def _end_download(self, machine, order, *, fails):
        fails = fails or self.failing_steps.get(machine.name) is TurnStep.PREPARE
        super()._end_download(machine, order, fails=fails)


class _Connection:
    """A node's connection to the simulated store: `memory.Server` and `ports.Bus` in one.

    A request takes no time, so a screen does not depend on how many requests it needs.
    """

    def __init__(self, cluster):
        self._cluster = cluster

    @property
    def down(self):
        return not self._cluster.store.up

    @property
    def state(self):
        return self._cluster.store.state

    @property
    def failure(self):
        return _REFUSED if self.down else None

    @property
    def failing_s(self):
        return self._cluster.agenda.now_s - self._cluster.down_since_s if self.down else 0.0

    def execute(self, request):
        return self.failure or self._cluster.execute(request, "operator")

    async def listen(self, receive, *, members):
        loop, listeners = asyncio.get_running_loop(), self._cluster.network.listeners

        def listener(message):
            if isinstance(message, MemberMessage) is members:
                loop.call_soon(receive, message)

        listeners.append(listener)
        loop.call_soon(receive, Subscribed())
        try:
            await loop.create_future()
        finally:
            listeners.remove(listener)


def _operations(cluster, machine):
    connection, installed = _Connection(cluster), machine.node.config.installed
    versions = VersionReader(Settings(name=machine.name, installed=str(installed)))
    clock = SimpleNamespace(now_s=partial(cluster.clock_s, machine))
    feed = partial(cluster.feed, machine)
    return Operations(
        cluster=cluster.name,
        versions=versions,
        core=machine.node,
        driver=SimpleNamespace(feed=feed, stopped=asyncio.Event(), store_refusal=None),
        ports=Ports(MemoryStore(connection), (), connection, MemoryDisk(), clock),
        links=(),
        application=Application(machine.name, cluster.name, versions.scheme.parse, installed),
        guards=Guards(),
        waiters=Waiters(),
        event_log=Events(machine.name),
    )
