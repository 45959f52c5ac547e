"""Searches every order of events in small simulated clusters, called worlds.

Theory of operation: this is a breadth-first search over the states of a cluster, which checks the
invariants after each event. A state is skipped if an equivalent one was reached with at least as
many faults still allowed, because nothing new can follow from it. So the search ends, and it finds
a shortest path to a violation. In a sample of the states, and in every state without a successor,
the faults are also stopped. The upgrade must then complete, or `peerupgrade why` must name a reason
why it waits.
"""

from __future__ import annotations

import gc
from collections import Counter, deque
from collections.abc import Callable, Iterator, MutableSequence, Sequence
from concurrent.futures import wait
from copy import copy
from dataclasses import dataclass, field
from functools import partial
from multiprocessing import get_context
from time import perf_counter

from peerupgrade.adapters.memory_store import snapshot
from peerupgrade.core.explain.node_status import local_blockers, node_status
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import Commit
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.blockers import all_blockers
from tests.sim.explorer.manual_cluster import Journal
from tests.sim.explorer.manual_host import Host, Move
from tests.sim.explorer.small_world import (
    FAULT_MOVES,
    Config,
    Faults,
    Grain,
    SmallWorld,
    formed,
)
from tests.sim.story import of_effect, outcome
from tests.sim.workers import Workers

_ROUND_S, _ROUNDS = 10.0, 4
_POLL_S = 0.5
_PROGRESS_EVERY = 100

WORLDS = {
    "three nodes, every fault": Config(
        faults=Faults(crashes=1, losses=1, pauses=1), lost_writes=1, restarts_at_once=True
    ),
    "three nodes, put back": Config(faults=Faults(crashes=1, put_backs=1), restarts_at_once=True),
    "the master raises": Config(
        nodes=2,
        faults=Faults(crashes=1, put_backs=1),
        restarts_at_once=True,
        raises_ahead=False,
    ),
    "in place": Config(faults=Faults(crashes=1, losses=1), in_place=True),
    "three versions": Config(
        nodes=2,
        versions=("1.0", "2.0", "3.0"),
        faults=Faults(crashes=1, losses=1, pauses=1),
    ),
    "one server without a replica": Config(
        nodes=2, faults=Faults(crashes=1, losses=1, pauses=1), with_replica=False
    ),
    "a raise sent ahead": Config(
        faults=Faults(crashes=1, stalls=1, put_backs=1),
        restarts_at_once=True,
        with_replica=False,
        begins_before="floor",
    ),
    "a standing order": Config(
        nodes=2,
        faults=Faults(crashes=1, losses=1),
        restarts_at_once=True,
        grain=Grain.MEDIUM,
        lost_writes=1,
    ),
    "late subscriptions": Config(
        nodes=2, faults=Faults(losses=1, stalls=1), restarts_at_once=True, grain=Grain.MEDIUM
    ),
    "a probation is taken back": Config(
        nodes=2,
        faults=Faults(losses=1, pauses=1, put_backs=1),
        restarts_at_once=True,
        probation=True,
        begins_before="probation",
    ),
    "every answer": Config(nodes=2, restarts_at_once=True, grain=Grain.FINE),
    "every answer, every crash": Config(
        nodes=2,
        faults=Faults(crashes=1),
        restarts_at_once=True,
        grain=Grain.FINE,
        begins_before="floor",
    ),
}


@dataclass(slots=True)
class Result:
    """The outcome of exploring every order of events in one small cluster.

    In a sample of the states that it reaches, the search also stops all faults, and checks whether
    the upgrade then completes.

    Attributes:
        reached: How often each kind of fault, and of decision by the master, happened.
        recovered: The number of sampled states from which the upgrade completed once faults
            stopped.
        named: How often each reason kept the upgrade from completing in the other sampled states.
        problem: The violation of an invariant, or "" if there was none.
        path: The events that lead to the violation.
    """

    config: Config
    states: int = 0
    transitions: int = 0
    depth: int = 0
    seconds: float = 0.0
    reached: Counter[str] = field(default_factory=Counter)
    recovered: int = 0
    named: Counter[str] = field(default_factory=Counter)
    problem: str = ""
    path: list[Move] = field(default_factory=list)

    @property
    def missing(self) -> list[str]:
        """The expected kinds of faults, and of decisions by the master, that never occurred.

        Unless the list is empty, the search has not tested what it was meant to.
        """
        wanted = ["raised", "settled", "converted", "completed"]
        if not self.config.begins_before:
            wanted += ["upgrade began", "floor"]
            wanted += [] if self.config.grain is Grain.COARSE else ["order kept", "order overtaken"]
        faults = self.config.faults
        wanted += ["verified", "lose"] if faults.losses else []
        wanted += ["crash"] if faults.crashes else []
        wanted += ["resume"] if faults.pauses else []
        wanted += ["unstall"] if faults.stalls else []
        wanted += ["put back", "floor withdrawn"] if faults.put_backs else []
        return [what for what in wanted if not self.reached[what]]


def explore(
    config: Config, sample: int = 1000, progress: Callable[[Result, int], None] | None = None
) -> Result:
    """Explore all states of a small cluster breadth-first, stopping at the first violation.

    Args:
        config: The size of the cluster, and the faults that may strike.
        sample: How rarely recovery is checked; 10 means in every tenth state. The check stops all
            faults, and expects the upgrade to complete. It always runs in states with no successor.
        progress: Is called now and then with the result so far and the number of states left.
    """
    result, began_s = Result(config), perf_counter()
    for done, left in enumerate(_visit(formed(config), result, sample)):
        if progress is not None and done % _PROGRESS_EVERY == 0:
            progress(result, left)
    result.seconds = perf_counter() - began_s
    if progress is not None:
        progress(result, 0)
    return result


def _visit(start: SmallWorld, result: Result, sample: int) -> Iterator[int]:
    """Try every move from every state, and stop at the first violation.

    After each state, yield the number of states that are still queued.
    """
    seen = {start.key: [start.faults]}  # the faults that were still allowed at each visit
    queue: deque[tuple[int, bytes, SmallWorld, list[Move]]] = deque([(0, start.key, start, [])])
    result.states = 1
    while queue:
        number, key, world, path = queue.popleft()
        continues, result.depth = False, len(path) + 1
        for move in world.moves():
            result.transitions += 1
            try:
                reached, journal = world.after(move)
            except AssertionError as violation:
                result.problem = str(violation) or "an assertion of the core does not hold"
                result.path = [*path, move]
                return
            _count(result, move, journal)
            known = seen.setdefault(reached_key := reached.key, [])
            continues = continues or reached_key != key
            if not any(faults.cover(reached.faults) for faults in known):
                known.append(reached.faults)
                queue.append((result.states, reached_key, reached, [*path, move]))
                result.states += 1
        if (not continues or number % sample == 0) and (problem := _check_recovery(world, result)):
            result.problem, result.path = problem, path
            return
        yield len(queue)


# Shared memory with two counters for each world, written by the process that searches that world:
# the states found, and the states still queued. The last item is set when all searches must end.
_counters: MutableSequence[int] = [0, 0, 0]


def explore_all(
    names: Sequence[str], sample: int, processes: int, progress: Callable[[int, int, int], None]
) -> Iterator[tuple[str, Result]]:
    """Run `explore` for some of the `WORLDS` in parallel processes; yield the results in order.

    `progress` gets a world's index and its numbers of visited and queued states. An interruption
    ends all processes.
    """
    counters = get_context("spawn").RawArray("Q", 2 * len(names) + 1)
    with Workers(processes, partial(_share, counters)) as pool:
        try:
            searches = [
                pool.submit(_search, name, index, sample) for index, name in enumerate(names)
            ]
            for name, search in zip(names, searches, strict=True):
                while not wait([search], _POLL_S).done:
                    for index, other in enumerate(searches):
                        progress(index, *counters[2 * index : 2 * index + 2])
                        if other.done():
                            other.result()  # an error ends all searches
                yield name, search.result()
        finally:
            counters[-1] = 1
            pool.shutdown(wait=True, cancel_futures=True)


def _share(counters: MutableSequence[int]) -> None:
    global _counters  # noqa: PLW0603 - this is how a pool hands something to its processes
    _counters = counters


def _search(name: str, index: int, sample: int) -> Result:
    def count(result: Result, ahead: int) -> None:
        _counters[2 * index], _counters[2 * index + 1] = result.states, ahead
        if _counters[-1]:
            raise KeyboardInterrupt

    gc.disable()  # the states form no cycles, and scanning the queue takes a fifth of the time
    return explore(WORLDS[name], sample, count)


def _count(result: Result, move: Move, journal: Journal) -> None:
    for served in journal.served:
        if isinstance(served.request, Commit) and isinstance(served.reply, Done):
            result.reached[served.request.kind] += 1
            if served.request.awaited:
                result.reached["order kept" if move.kind == "moves on" else "order overtaken"] += 1
    if move.kind in FAULT_MOVES or move.kind == "put back":
        result.reached[move.kind] += 1


def _check_recovery(world: SmallWorld, result: Result) -> str:
    """Check that once the faults stop, the upgrade completes or the cluster can say why not.

    If the upgrade completes, or `peerupgrade why` would name a reason why it is stuck, count that
    outcome in `result` and return "". Otherwise return the text of the violation.
    """
    world = copy(world)
    world.cluster = cluster = world.cluster.clone()
    try:
        if _recovers(world):
            result.recovered += 1
            return ""
    except AssertionError as error:
        return str(error)
    state, now_ms = cluster.store.state, cluster.store_now_ms
    blockers = all_blockers(snapshot(state, now_ms, cluster.store.identity), now_ms)
    for host in cluster.hosts.values():
        if host.node is not None:
            status = node_status(host.node, cluster.clock_s)
            blockers += local_blockers(status, now_ms, store_answers=True)
    result.named.update({str(blocker.code) for blocker in blockers})
    return "" if blockers else "L1: the upgrade does not complete, and no reason is named"


def _recovers(world: SmallWorld) -> bool:
    """End all faults, act as an operator would, and return whether the upgrade completes."""
    cluster = world.cluster
    if world.lagging:
        cluster.reconnect_replica()
    for name, host in list(cluster.hosts.items()):
        if host.paused:
            cluster.resume(name)
        if host.stalled:
            cluster.unstall(name)
    for _ in range(_ROUNDS * len(world.config.versions)):
        for host in list(cluster.hosts.values()):
            _maintain(world, host)
        cluster.live(_ROUND_S)
        if world.is_complete:
            return True
    return False


def _maintain(world: SmallWorld, host: Host) -> None:
    """Act on one machine as an operator would, to help the upgrade complete.

    Start the node if it is down. Otherwise upgrade it if the cluster is ready for that, or restart
    it if the cluster has refused to admit it.
    """
    record = world.cluster.store.state.record
    acting = record.acting if record is not None else None
    newest = parse_version(world.config.versions[-1])
    if host.node and host.installed < newest and acting is not None and host.installed <= acting:
        world.do(Move("replace in place" if world.config.in_place else "replace", host.name))
    elif host.node and host.node.membership.refusal is not None:
        world.cluster.kill(host.name)
    if world.cluster.hosts[host.name].node is None:
        world.do(Move("start", host.name))


def story(config: Config, path: list[Move]) -> list[str]:
    """Replay a sequence of explorer moves, and describe each of them in one line."""
    world, lines = formed(config), []
    for number, move in enumerate(path, 1):
        what = _description(world, move)
        try:
            world, journal = world.after(move)
        except AssertionError:
            lines.append(f"{number:3d}  {what}")
            break
        outcomes = [outcome(served.request, served.reply) for served in journal.served]
        outcomes += [of_effect(name, effect) for name, effect in journal.operated]
        lines.append(f"{number:3d}  {'; '.join([what, *filter(None, outcomes)])}")
    return lines


def _description(world: SmallWorld, move: Move) -> str:
    host = world.cluster.hosts.get(move.host)
    match move.kind:
        case "store" if host is not None:
            request = host.asked[move.which].call.request
            return f"{move.host}'s {type(request).__name__} reaches the store"
        case "reply" if host is not None:
            reply = host.replies[move.which].reply
            return f"{move.host} receives {type(reply).__name__}"
        case _:
            return _DESCRIPTIONS.get(move.kind, "{host}: {kind}").format(**move._asdict())


_DESCRIPTIONS = {
    "timer": "{host}: timer {timer}",
    "moves on": "the store writes the standing order of {host}",
    "saved": "{host} has written its state to disk",
    "switched": "{host}'s callbacks have run",
    "start": "{host} starts",
    "replace": "{host} is stopped and gets the next version",
    "replace in place": "{host}'s software is replaced while it runs",
    "stop": "{host} is asked to stop for the version before",
    "put back": "{host} starts with the version before",
    "wait": "seconds pass",
    "crash": "{host} dies",
    "pause": "{host} is paused",
    "resume": "{host} resumes",
    "stall": "{host}'s subscriptions stall",
    "unstall": "{host}'s subscriptions deliver again",
    "lag": "the store begins to lose its writes",
    "lose": "the copy takes over, without the lost writes",
}
