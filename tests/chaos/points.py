"""The crash points of a node that runs: what happens at an armed one.

They are those of the core, by the same names. What the node is built from is wrapped, so the node
itself knows nothing of it.
"""

import os
import signal
from contextlib import asynccontextmanager

from peerupgrade.core.messages.locks import LockReply
from peerupgrade.core.messages.replies import Failed
from peerupgrade.runtime import node as runtime_node
from peerupgrade.runtime.collections import round_trips
from peerupgrade.runtime.life import lifetime
from peerupgrade.runtime.program import application
from tests.sim import crashpoints
from tests.sim.crashpoints import lock_action_name, store_action_name
from tests.support.values import replace

# A chaos run never lowers the acting version. An older release of peerupgrade takes part, so the
# protocol level stays, and with it what rollouts and partitions can do.
_NOT_HERE = {
    *("downgrade", "downgraded", "formats", "level", "preparing", "stage", "probation"),
    *("repartition", "repartitioned", "writes", "moving", "movedocuments"),
}
CRASH_POINTS = tuple(
    name for name in crashpoints.CRASH_POINTS if _NOT_HERE.isdisjoint(name.split())
)
# Only the very beginning of a cluster passes these.
FIRST_POINTS = ("before init", "after init", "before commit formed", "after commit formed")
# Nodes seldom come here, so these are always armed. A floor is withdrawn because of a hold, which
# the run begins when a floor was committed.
SELDOM_POINTS = (
    "after commit floor",
    *("before commit floor withdrawn", "after commit floor withdrawn"),
    *("before commit upgrade withdrawn", "after commit upgrade withdrawn"),
    *("before turn", "after turn"),
    *("before commit rollout paused", "after commit rollout paused"),
    *("before commit rollout adjusted", "after commit rollout adjusted"),
    *("before commit hold ended", "after commit hold ended"),
    *("before commit rollout ended", "after commit rollout ended"),
    *("before leave", "after leave"),
)
# Many nodes pass these, often at the same time; the others one node at a time.
_COMMON = ("persist", "switch", "drain", "admit", "report", "attach", "lock acquire")
COMMON_POINTS = tuple(name for name in CRASH_POINTS if name.partition(" ")[2] in _COMMON)
RARE_POINTS = tuple(sorted({*CRASH_POINTS} - {*COMMON_POINTS} - {*FIRST_POINTS} - {*SELDOM_POINTS}))


def actions(name):
    """What can be done at a point.

    Waiting for operations to end cannot fail, and a codec that fails is the operator's to mend.
    What comes only once must not cost the node its mastership, or another one passes the next.
    """
    if name in FIRST_POINTS:
        return ("fail",)
    deed = name.partition(" ")[2]
    return ("die", "pause") if deed in ("drain", "codec") else ("die", "pause", "fail")


class _FailedHereError(Exception):
    """The armed point says that this fails."""


class Points:
    """At most one point for each slot is armed; it disarms itself when it is reached.

    Args:
        reached: called with the name and the action, before that is taken.
        armed: slot -> (name, action), from the start on.
    """

    def __init__(self, reached, armed):
        self._reached = reached
        self.arm(armed)

    def arm(self, armed):
        """These, and no others."""
        self._armed = dict(armed)

    def passed(self, name):
        """The node is at this point.

        Raises:
            _FailedHereError: what comes next shall fail, or what was done seems to have failed.
        """
        for slot, (armed, action) in list(self._armed.items()):
            if armed != name:
                continue
            del self._armed[slot]
            self._reached(name, action)
            if action == "die":
                os.kill(os.getpid(), signal.SIGKILL)
            elif action == "pause":
                os.kill(os.getpid(), signal.SIGSTOP)  # until somebody continues it
            else:
                raise _FailedHereError(name)

    async def around(self, deed, doing):
        """Do something between its two points."""
        try:
            self.passed(f"before {deed}")
        except _FailedHereError:
            doing.close()  # it is never begun
            raise
        result = await doing
        self.passed(f"after {deed}")
        return result


class _Store:
    def __init__(self, inner, points):
        self._inner, self._points = inner, points

    def __getattr__(self, name):
        return getattr(self._inner, name)

    async def call(self, request):
        try:
            return await self._points.around(store_action_name(request), self._inner.call(request))
        except _FailedHereError as error:
            return Failed(f"failed {error}")


class _Lock:
    def __init__(self, inner, points):
        self._inner, self._points = inner, points
        self.aclose = inner.aclose

    async def call(self, request):
        try:
            return await self._points.around(lock_action_name(request), self._inner.call(request))
        except _FailedHereError:
            return LockReply(granted=False, answered=False)


class _Disk:
    def __init__(self, inner, points):
        self._inner, self._points = inner, points
        self.load = inner.load

    def save(self, memory):
        try:
            self._points.passed("before persist")
            self._inner.save(memory)
            self._points.passed("after persist")
        except _FailedHereError as error:
            raise OSError(f"failed {error}") from None


def install(points):
    """Every node that this process builds from here on has the points."""
    open_ports = runtime_node.open_ports

    @asynccontextmanager
    async def armed(settings):
        async with open_ports(settings) as (ports, links):
            yield (
                replace(
                    ports,
                    store=_Store(ports.store, points),
                    locks=[_Lock(lock, points) for lock in ports.locks],
                    disk=_Disk(ports.disk, points),
                ),
                links,
            )

    class SwitchCallbacks(application.SwitchCallbacks):
        async def run(self, *args):
            await points.around("switch", super().run(*args))

    class Hooks(application.Hooks):
        async def run(self, *args):
            await points.around("preparation", super().run(*args))

    class TurnCallbacks(application.TurnCallbacks):
        async def run(self, *args):
            return await points.around("turn", super().run(*args))

    class Guards(lifetime.Guards):
        async def wait_finished(self, *args):
            await points.around("drain", super().wait_finished(*args))

    convert_all = round_trips.convert_all

    def armed_convert_all(formats, *args):
        points.passed("before codec")
        done = convert_all(formats, *args)
        points.passed("after codec")
        return done

    round_trips.convert_all = armed_convert_all
    runtime_node.Node.__init__.__kwdefaults__["connect"] = armed
    lifetime.Guards = Guards
    application.SwitchCallbacks, application.Hooks, application.TurnCallbacks = (
        SwitchCallbacks,
        Hooks,
        TurnCallbacks,
    )
