"""A cluster for scenarios: the test decides what happens, and the invariants judge every event."""

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.schemes import parse_version
from tests.sim.explorer.manual_cluster import Move
from tests.sim.explorer.observer import Observer, judge, writes_lost
from tests.simulated.scene_cluster import SceneCluster, SceneConfig
from tests.support.values import replace

V = parse_version
LOWEST = {"1.0": "1.0", "2.0": "1.0", "3.0": "2.0"}
IMMEDIATE = frozenset(("received", "drained", "read", "reply", "saved"))


def asks(name, kind):
    """Match the requests of one type that a node sends."""
    return lambda host, asked: host.name == name and isinstance(asked.call.request, kind)


def commits(step):
    """Match the commits of one kind."""
    return lambda _, asked: (
        isinstance(asked.call.request, Commit) and asked.call.request.kind == step
    )


class Scene:
    """Nodes of one cluster that has formed; "a" is its master."""

    def __init__(self, names="abc", installed="1.0", immediate=IMMEDIATE, **config):
        self.cluster = SceneCluster(SceneConfig(hosts=len(names), immediate=immediate, **config))
        for name in names:
            self.cluster.add(name, V("1.0"), V("1.0"))
            self.cluster.start(name)
        self.cluster.live(8.0)
        self.cluster.replicate()
        self.cluster.take_journal()
        self.observer = Observer.of(self.cluster)
        for name in names if installed != "1.0" else ():
            self.upgrade(name, installed)

    # --- what is ----------------------------------------------------------------------------------

    @property
    def record(self):
        return self.cluster.store.state.record

    @property
    def acting(self):
        return str(self.record.acting)

    @property
    def members(self):
        return self.cluster.store.state.members

    def node(self, name):
        return self.cluster.hosts[name].node

    def operates(self, name):
        version = self.node(name).membership.operating
        return str(version) if version else None

    def awaited(self):
        """Return code and subject of every blocker."""
        now_ms = self.cluster.store_now_ms
        view = snapshot(self.cluster.store.state, now_ms, self.cluster.store.identity)
        return [(str(blocker.code), blocker.subject) for blocker in find_blockers(view, now_ms)]

    # --- what happens -----------------------------------------------------------------------------

    def happen(self, event):
        self.cluster.do(event)
        return self.judge()

    def judge(self):
        happened = self.cluster.take_journal()
        self.observer = judge(self.cluster, self.observer, happened)
        self.cluster.check_steps()
        return happened

    def run(self, seconds=0.0, without=lambda host, asked: False, but=()):
        """Let everything happen when it is due, except `without` requests and `but` events."""
        for passed in range(round(seconds / 0.1) + 1):
            if passed:
                self.cluster.pass_time(0.1)
            for _ in range(1000):
                event = self._next(without, but)
                if event is None:
                    break
                self.happen(event)
            else:
                raise AssertionError("it never comes to rest")

    def _next(self, without, but):
        for event in self.cluster.possible():
            host = self.cluster.hosts[event.host]
            if event.timer is not None and host.timers[event.timer].at_s > self.cluster.clock_s:
                continue
            if event.kind == "store" and without(host, host.asked[event.which]):
                continue
            if event.kind not in but and (event.kind, event.host) not in but:
                return event
        return None

    def let(self, what):
        """Let a request that was held back reach the store, and return the answer."""
        for host in list(self.cluster.hosts.values()):
            for which, asked in enumerate(host.asked):
                if what(host, asked):
                    return self.happen(Move("store", host.name, which)).served[0].reply
        raise AssertionError("nobody asks that")

    def waits(self, what):
        """True while a matching request is on its way."""
        hosts = self.cluster.hosts.values()
        return any(what(host, asked) for host in hosts for asked in host.asked)

    def operate(self, request):
        """Send an operator's request to the store."""
        reply = self.cluster.operate(request)
        self.judge()
        return reply

    def feed(self, name, event):
        self.cluster.feed(name, event)
        self.judge()

    def start(self, name, installed=None):
        """Start a node, new or again, with a version."""
        if installed is not None and name not in self.cluster.hosts:
            self.cluster.add(name, V(installed), V(LOWEST[installed]))
        elif installed is not None:
            self.cluster.install(name, V(installed), V(LOWEST[installed]))
        self.cluster.start(name)
        self.judge()

    def upgrade(self, name, version):
        """Restart a node with another version."""
        self.cluster.kill(name)
        self.start(name, version)

    def forget(self):
        """Fail over to the copy, which may lack the last writes."""
        self.cluster.fail_over()
        self.observer = writes_lost(self.cluster, self.observer)
        self.judge()

    def slow(self, *kinds):
        """Make kinds of events wait that were immediate."""
        self.cluster.config = replace(
            self.cluster.config, immediate=self.cluster.config.immediate - {*kinds}
        )

    def in_place(self, name, version):
        """Replace the software under the running process."""
        self.cluster.install(name, V(version), V(LOWEST[version]))
        self.feed(name, InstalledChanged(V(version), V(LOWEST[version])))
