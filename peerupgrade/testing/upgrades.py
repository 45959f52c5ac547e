"""Tests an application through rolling upgrades whose events happen in a seeded random order."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from random import Random
from typing import Any, TypeAlias

from peerupgrade.base.reading.declarations import check_ordered
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.schemes import Scheme
from peerupgrade.errors import (
    ConfigError,
    RefusedError,
)
from peerupgrade.testing.environments import Installed, InstalledCluster, release_processes
from peerupgrade.testing.local_cluster import Cluster
from peerupgrade.testing.programs import of_rolling
from peerupgrade.testing.reach import ORDINARY, NotReachedError, Reach
from peerupgrade.testing.shrink import shortest_failure
from peerupgrade.testing.slow_writes import STEP_S, delay_next_write
from peerupgrade.testing.standstill import StandstillError
from peerupgrade.testing.virtual_time import VirtualTimeLoop

# A release registers its callbacks and collections on a node and returns the program.
# `shared` stands for whatever outlives the nodes, such as databases and queues.
SharedRelease: TypeAlias = Callable[[Any, dict[str, Any]], Any] | Installed
Operation: TypeAlias = Callable[[Any, dict[str, Any], Random], Awaitable[None]]

_Settings: TypeAlias = dict[str, dict[str, Any]]  # by version, the old one first

_REPLAYS_MAX = 200


class _Kind(StrEnum):
    OPERATE = "an operation on {node}"
    UPGRADE = "{node} gets the new release"
    PUT_BACK = "{node} gets the old release back"
    CRASH = "{node} crashes and starts again"
    WAIT = "time passes"
    COMPLETE = "every other node gets the new release"
    DOWNGRADE = "an operator lowers the acting version again"


_WEIGHTS = {_Kind.OPERATE: 12, _Kind.UPGRADE: 3, _Kind.PUT_BACK: 1, _Kind.CRASH: 1, _Kind.WAIT: 1}
_RETURN = [_Kind.COMPLETE, *[_Kind.OPERATE] * 4, _Kind.DOWNGRADE, _Kind.PUT_BACK]
_OVERTAKEN = "An operation also ran while the last node got the new release."
_END_S, _POLL_S = 120.0, 0.1
_DURING_WRITE = 0.75  # the share of raises that are given a write to overtake


@dataclass(frozen=True, slots=True)
class _Move:
    kind: _Kind
    node: str
    seed: int

    def __str__(self) -> str:
        return self.kind.format(node=self.node)


def rolling(  # noqa: PLR0913 - all are keywords
    *,
    old: SharedRelease,
    new: SharedRelease,
    nodes: int = 3,
    seeds: int = 100,
    first_seed: int = 0,
    moves: int = 30,
    downgrades: bool = False,
    changes: Sequence[str] = (),
    versions: tuple[str, str] | None = None,
    version_scheme: str = "pep440",
) -> Callable[[Operation], Callable[[], None]]:
    """Decorator: make a test that repeats an operation while a cluster is upgraded at random.

        @rolling(old=release_1, new=release_2)
        async def test_notes_survive(program, shared, rng):
            await program.write("monday", rng.random())
            ...

    The function is called with the program of one node, a dictionary that lasts for one seed, and a
    random generator. What it raises is a failure, except for the errors that every program meets
    in an upgrade (`StaleVersionError`, `SuspendedError`, `ConflictError`, `UnavailableError`).
    The same goes for what a master job raises.
    In the end every node has the new release, and the operation runs once more on each.

    Operations never overlap. But if the new release has a new format for a collection, one of them
    can run while the last node is upgraded, so that the raise overtakes its first write.

    Args:
        old: The release before the upgrade, as a function `old(node, shared)` that returns a
            program. It may be an async function, or a context manager that ends with its node. It
            may give the node labels with `update_labels`, and open ports for its peers. For a
            release in an environment of its own, see `Installed`.
        new: The release after the upgrade.
        nodes: The size of the cluster.
        seeds: The number of upgrades to run, each with another order of events.
        first_seed: The seed of the first upgrade. Use it to repeat a failure.
        moves: The number of events in each upgrade.
        downgrades: Whether to complete the upgrade halfway through, and then let an operator try to
            lower the acting version again and to put the old release back.
        changes: The named changes of the new release, if you use those in place of version numbers.
            The old release lacks the last change.
        versions: The versions of the old and the new release; by default 1.0 and 2.0. The test
            fails if a gate, format or hook names a later one.
        version_scheme: The scheme of `versions`.

    Returns:
        A test without parameters. A failure has notes: its seed, and the shortest sequence of
        events that still fails.
    """
    check_ordered("changes", changes)
    settings = _settings(tuple(changes), versions, version_scheme)

    def decorate(operation: Operation) -> Callable[[], None]:
        def test() -> None:
            with release_processes((old, new)) as processes:

                def make_cluster(seed: int, shared: dict[str, Any]) -> Cluster | InstalledCluster:
                    return InstalledCluster(seed, processes, shared) if processes else Cluster(seed)

                for seed in range(first_seed, first_seed + seeds):
                    drawn = _draw(Random(seed), nodes, moves, downgrades)
                    make = partial(make_cluster, seed)
                    play = partial(_run, operation, (old, new), settings, nodes, make, seed)
                    try:
                        error = play(drawn)
                    except StandstillError as standstill:  # each replay would take as long again
                        standstill.add_note(f"To repeat it: first_seed={seed}, seeds=1")
                        raise
                    if isinstance(error, NotReachedError):
                        raise error
                    if error is not None:
                        raise _shortest_error(play, drawn, error, seed)

        test.__name__, test.__doc__ = operation.__name__, operation.__doc__
        test.__module__, test.__qualname__ = operation.__module__, operation.__qualname__
        return test

    return decorate


def _settings(changes: tuple[str, ...], versions: tuple[str, str] | None, scheme: str) -> _Settings:
    listed = ("0", *changes)
    if versions is None:
        versions = (listed[-2], listed[-1]) if changes else ("1.0", "2.0")
    parse = (Scheme("list", changes, are_changes=True) if changes else Scheme(scheme)).parse
    if parse(versions[0]) >= parse(versions[1]):
        raise ConfigError(
            f"rolling got versions={versions!r}",
            hint='give the old and the new one, as in ("2.0", "2.1")',
        )
    if changes:
        return {name: {"changes": changes[: listed.index(name)]} for name in versions}
    return {str(parse(version)): {"version_scheme": scheme} for version in versions}


def _draw(rng: Random, nodes: int, moves: int, downgrades: bool) -> list[_Move]:
    kinds = rng.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=moves)
    if downgrades:
        kinds[moves // 2 : moves // 2] = _RETURN
    return [_Move(kind, f"n{rng.randint(1, nodes)}", rng.getrandbits(32)) for kind in kinds]


def _run(
    operation: Operation,
    releases: tuple[SharedRelease, SharedRelease],
    settings: _Settings,
    nodes: int,
    make_cluster: Callable[[dict[str, Any]], Cluster | InstalledCluster],
    seed: int,
    moves: Sequence[_Move],
) -> Exception | None:
    """Run one test upgrade with the given events; return its error, or None if it passes.

    `make_cluster` gets the dictionary that the test and all nodes share.
    """

    async def play() -> Exception | None:
        shared: dict[str, Any] = {}
        upgrade = _Upgrade(make_cluster(shared), operation, releases, settings, shared)
        try:
            await upgrade.play(nodes, moves, seed)
        except Exception as error:  # noqa: BLE001 - it is the application's
            if upgrade.has_operated_at_raise:
                error.add_note(_OVERTAKEN)
            return error
        finally:
            await upgrade.cluster.stop_all()
        return None

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        return runner.run(play())


class _Upgrade:
    def __init__(
        self,
        cluster: Cluster | InstalledCluster,
        operation: Operation,
        releases: tuple[SharedRelease, SharedRelease],
        settings: _Settings,
        shared: dict[str, Any],
    ) -> None:
        self.cluster: Any = cluster
        self._operation = operation
        self._shared = shared
        self._old, self._new = self._settings = settings
        self._reach = Reach(self._new)
        self._releases = dict(zip(settings, releases, strict=True))
        self._installed: dict[str, str] = {}
        self.has_operated_at_raise = False

    async def play(self, nodes: int, moves: Sequence[_Move], seed: int) -> None:
        names = [f"n{number}" for number in range(1, nodes + 1)]
        for name in names:
            await self._start(name, self._old)
        for move in moves:
            await self._do(move)
        if holds_of(self.cluster.store.state.record):  # since a downgrade
            await self.cluster.release_hold()
        await self._complete(seed)
        for number, name in enumerate(names):
            await self._operate(name, number)
        self._reach.check()

    async def _complete(self, seed: int) -> None:
        """Install the new release on every test node, and wait until the upgrade is complete."""
        for name, installed in self._installed.items():
            if installed == self._old:
                await self._upgrade(name, seed)
        waited_s = 0.0
        while str(self.cluster.store.state.record.data) != self._new:
            if waited_s > _END_S:
                steps = self.cluster.store.state.steps.values()
                failures = "; ".join(step.failure for step in steps if step.failure)
                raise TimeoutError(f"the upgrade does not end: {failures or self._blockers()}")
            await self.cluster.advance(seconds=_POLL_S)
            waited_s += _POLL_S

    def _blockers(self) -> str:
        state = self.cluster.store.snapshot()
        blockers = find_blockers(state, state.now_ms)
        return "; ".join(blocker.evidence for blocker in blockers) or "see the log"

    async def _do(self, move: _Move) -> None:
        name, installed = move.node, self._installed[move.node]
        match move.kind:
            case _Kind.OPERATE:
                await self._operate(name, move.seed)
            case _Kind.UPGRADE if installed == self._old:
                await self._upgrade(name, move.seed)
            case _Kind.PUT_BACK if installed == self._new and self._acts_at(self._old):
                await self._install(name, self._old)
            case _Kind.CRASH:
                await self.cluster.crash(name)
                await self._start(name, installed)
            case _Kind.WAIT:
                await self.cluster.advance(seconds=Random(move.seed).random())
            case _Kind.COMPLETE:
                await self._complete(move.seed)
            case _Kind.DOWNGRADE if self._acts_at(self._new):
                with suppress(RefusedError):
                    await self.cluster.downgrade(self._old)
            case _:  # the node has this release already
                pass

    async def _operate(self, name: str, seed: int) -> None:
        with suppress(*ORDINARY):
            await self._operation(self.cluster.programs[name], self._shared, Random(seed))

    async def _upgrade(self, name: str, seed: int) -> None:
        """Give a node the new release. If a raise will follow, mostly do so during a write."""
        rng = Random(seed)
        writers = self._writers_at_raise(name)
        # Otherwise the next event comes at once, and can meet a raise that is still under way.
        if writers and rng.random() < _DURING_WRITE:
            await self._upgrade_during_write(name, rng.choice(writers), rng.getrandbits(32))
        else:
            await self._install(name, self._new)

    def _writers_at_raise(self, last: str) -> list[str]:
        """Return the nodes whose writes change their format once the node `last` is upgraded."""
        others = [name for name in self._installed if name != last]
        if any(self._installed[name] == self._old for name in others):
            return []
        snapshot = self.cluster.store.snapshot()
        has_new_format = any(
            version > snapshot.record.acting
            for member in snapshot.members.values()
            for versions in member.collections.values()
            if versions and versions[0] <= snapshot.record.acting
            for version in versions
        )
        return others if has_new_format else []

    async def _upgrade_during_write(self, name: str, writer: str, seed: int) -> None:
        self.has_operated_at_raise = True
        await self._delay_next_write(writer, True)
        operation = asyncio.create_task(self._operate(writer, seed))
        try:
            # Until it writes, the operation finds every node running, as all other operations do.
            while not operation.done() and await self._delay_next_write(writer, None):
                await self.cluster.advance(seconds=STEP_S)
            await self._delay_next_write(writer, False)
            await self._install(name, self._new)
            while not operation.done():
                await self.cluster.advance(seconds=STEP_S)
        finally:
            operation.cancel()
        operation.result()

    async def _delay_next_write(self, name: str, wanted: bool | None) -> bool:
        if isinstance(self.cluster, InstalledCluster):
            return await self.cluster.delay_next_write(name, wanted)
        return delay_next_write(self.cluster.nodes[name], wanted)

    async def _install(self, name: str, version: str) -> None:
        await self.cluster.stop(name)
        try:
            await self._start(name, version)
        except RefusedError:  # the cluster has risen in the meantime
            with suppress(KeyError):  # a program that starts its node has ended by itself
                await self.cluster.crash(name)
            await self._start(name, self._new)

    async def _start(self, name: str, version: str) -> None:
        self._installed[name] = version
        release, settings = self._releases[version], self._settings[version]
        if isinstance(release, Installed):
            await self.cluster.start(name, version, release, newest=self._new, **settings)
        else:
            await self.cluster.start(
                name, version, of_rolling(release, self._shared, self._reach), **settings
            )

    def _acts_at(self, version: str) -> bool:
        return str(self.cluster.store.state.record.acting) == version


def _shortest_error(
    play: Callable[[Sequence[_Move]], Exception | None],
    moves: list[_Move],
    error: Exception,
    seed: int,
) -> Exception:
    """Shrink a failing test upgrade to as few events as possible, and return its error.

    The error gets a note that lists the remaining events. `play` runs the upgrade with a list of
    events, and returns its error or None. `moves` are the events that caused `error`. Only an error
    of the same type counts as the same failure.
    """

    def fails(fewer: list[_Move]) -> bool:
        nonlocal error
        failure = play(fewer)
        if failure is not None and type(failure) is type(error):
            error = failure
        return error is failure

    shortest = shortest_failure(moves, fails, _REPLAYS_MAX)
    story = [f"{number}. {move}" for number, move in enumerate(shortest, 1)]
    story.append(f"{len(shortest) + 1}. every other node gets the new release")
    title = f"The shortest upgrade that fails (first_seed={seed}, seeds=1):"
    notes = getattr(error, "__notes__", [])
    if notes[-1:] == [_OVERTAKEN]:
        story.append(notes.pop())  # the whole story is one note
    error.add_note("\n".join((title, *story)))
    return error
