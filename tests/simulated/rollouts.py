"""A simulated cluster for scenarios of rollouts."""

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.membership.health import Probing
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.rollout.commands import StartRollout, apply_command
from tests.sim.explorer.manual_cluster import Move
from tests.simulated.scene import Scene, commits

NOTHING = commits("nothing")


class Rollouts(Scene):
    """A cluster with a rollout to 2.0: "b" goes first, the master "a" last."""

    def __init__(self, names="abc", strategy=Strategy(), **config):  # noqa: B008 - it is frozen
        super().__init__(names, **config)
        if strategy is not None:  # else the test begins a rollout of its own
            self.steer(StartRollout(V("2.0"), "ann", "new", strategy))

    @property
    def snapshot(self):
        store = self.cluster.store
        return snapshot(store.state, self.cluster.store_now_ms, store.identity)

    def steer(self, asked):
        assert isinstance(self.operate(apply_command(self.snapshot, asked)), Done)

    def come_to(self, name, step, without=NOTHING):
        """Run until a step begins on a node, but do not end it."""
        for _ in range(200):
            self.run(0.1, without=without, but=[("stepped", name)])
            order = self.cluster.hosts[name].ordered
            if order is not None and order.progress.step is step:
                return order
            if order is not None:
                self.happen(Move("stepped", name))
        raise AssertionError(f"{name} does not come to {step}")

    def turn_progress(self, name):
        """Return a node's turn progress from the store."""
        return self.members[name].turn_progress

    @property
    def rollout(self):
        return self.record.rollout

    @property
    def slots(self):
        return self.cluster.store.state.slots

    def ended(self, names="abc", version="2.0"):
        self.run(40.0)
        assert self.rollout is None, self.awaited()
        assert self.slots == {}
        assert {name: str(self.members[name].installed) for name in names} == dict.fromkeys(
            names, version
        )
        return True


PROBING = Probing(interval_s=0.5, failures=2, wait_s=5.0)


def ill(scene, name, why="503"):
    scene.cluster._own(name).unhealthy = why


def comes(scene, reached, but=(), without=NOTHING):
    for _ in range(200):
        scene.run(0.1, without=without, but=but)
        if reached():
            return
    raise AssertionError("it does not come")


def started(scene, without=lambda host, asked: False, but=()):
    """The same cluster, with a rollout to 2.0."""
    scene.__class__ = Rollouts
    scene.steer(StartRollout(V("2.0"), "ann"))
    scene.run(0.5, without=without, but=but)
    return scene
