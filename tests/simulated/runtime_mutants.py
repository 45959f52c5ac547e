"""Mutants of `runtime/` and `integrations/`, which the simulator never runs."""

from tests.simulated.tags import Mutant

_UNLOCKED = """
lifetime = self._next_lifetime()
if lifetime.thread is not None or lifetime.state is not State.NEW:
    return None
lifetime.thread = thread = NodeThread()
"""
_LOOKS_AT_ONCE = """
if self._guards.have_finished(behaviour):
    asyncio.get_running_loop().call_soon(self._feed, OperationsFinished(attempt))
else:
    self._tasks.keep(partial(self._finish_operations, behaviour, attempt))
"""

RUNTIME_MUTANTS = [
    Mutant("ASGI startup", "the acting version rises during an ASGI startup"),
    Mutant("ASGI error", "the error of a startup is hidden", "self._has_answered"),
    Mutant("aiohttp startup", "the acting version rises during a startup of aiohttp"),
    Mutant("startup limit", "a rollout goes on during a long startup", "False"),
    Mutant("startup timer", "a timer raises the version for any slow startup", "True"),
    Mutant("warm-up", "the next node is drained while the last one is not ready", "False"),
    Mutant("never ready", "the errors of a warm-up that never ends are forgotten", "False"),
    Mutant("rare probes", "a rollout outruns a readiness probe that comes seldom", "False"),
    Mutant("late recovery", "a warm-up that ends late in its minute counts as errors", "False"),
    Mutant("drained probe", "the probe of a drained node stops the rollout", "False"),
    Mutant("stop unready", "a release passes that is replaced before it is ready", "False"),
    Mutant("boundary", "a callback's CancelledError ends its task", "True"),
    Mutant("ask Sentinels", "a write is acknowledged before the Sentinels have answered"),
    Mutant("unlisted Sentinel", "a failover by a Sentinel behind one address loses writes"),
    Mutant("stale Sentinel", "one Sentinel with a dead primary stops all writes", "is_newer"),
    Mutant("hook thread", "a plain hook blocks the event loop", "True"),
    Mutant("hook twice", "a hook runs beside its cancelled attempt"),
    Mutant("hook at stop", "the next master repeats a hook that still runs", "False"),
    Mutant("kept task", "health checks end when the program cancels all tasks", "False"),
    Mutant("dead driver", "a node without a driver admits work", "False"),
    Mutant("late timer", "an operation begins after the end of the lease", "self.serving"),
    Mutant("cached gate", "a long operation keeps a gate closed after the migration", "False"),
    Mutant("gate in callback", "a callback that asks a gate keeps its node from joining", "False"),
    Mutant("job unanswered", "a worker begins jobs that fail at a gate", "False"),
    Mutant("guard race", "an operation begins although the node has changed meanwhile", "True"),
    Mutant("steady race", "a cached operation begins after the drain", "False"),
    Mutant(
        "steady before drain",
        "the old version is still cached when the drain looks",
        _LOOKS_AT_ONCE,
        whole=True,
    ),
    Mutant("fork run", "a child keeps the lifetime of its parent"),
    Mutant("fork lock", "two threads of a child each start a node", _UNLOCKED, whole=True),
    Mutant("fork checksum", "a torn entry is used", "entry"),
    Mutant("child guard", "a switch is confirmed while a child's operation runs"),
    Mutant("dead parent", "an orphan serves on at the last version", "False"),
    Mutant("hanging parent", "a child misses a raise together with its parent", "True"),
    Mutant("reaper", "the member of an ended child stays", "False"),
    Mutant("living child", "the member of a running child is removed", "True"),
    Mutant("uwsgi", "a thread runs while uWSGI forks", "False"),
    Mutant("R53 full", "gates have no answer while the store is full"),
    Mutant("R53 unverified", "a new worker waits for the verification of the store"),
]
