"""Keeps the current lifetime of a node in this process, and replaces it after a stop or a fork.

Theory of operation: only the forking thread survives a fork, so the child's copy of the lifetime is
useless, and some of its locks may be held for ever. A handler for forks therefore gives the child a
new lifetime at once, which is not started. Nothing else checks which process it is in.

Until that lifetime starts, the child follows its parent's node (`forks/family.py`). It starts by
itself only if the node is ephemeral and ran in a thread, and only when following is not enough: the
child needs the store, has callbacks that must run in each process, or its parent has ended or
hangs. The callbacks of an asyncio program never move to a child, because they use the parent's
sockets.

uWSGI forks in a way that no thread is safe from. There, the first start is put off until after the
fork (`forks/servers.py`).

A standalone node answers without a lifetime (`standalone.py`), so its children follow nobody.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from weakref import WeakSet

from peerupgrade.adapters.posix import IS_POSIX, after_fork
from peerupgrade.adapters.threads import refuse_eventlet, result_of, unpatched, wait_done
from peerupgrade.core.explain.node_status import NodeStatus, node_status
from peerupgrade.errors import ConfigError, UnavailableError
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.forks.family import Parent
from peerupgrade.runtime.forks.fork_memory import ForkMemory
from peerupgrade.runtime.life.connected_node import ConnectedNode
from peerupgrade.runtime.life.declaration import Declaration
from peerupgrade.runtime.life.lifetime import Lifetime
from peerupgrade.runtime.life.node_thread import NodeThread
from peerupgrade.runtime.life.states import State
from peerupgrade.runtime.program.gate_state import NOT_STARTED, GateState
from peerupgrade.tricks.stop_signals import wait_or_exit

_processes: WeakSet[Process] = WeakSet()


class Process:
    """The life of one node in this process.

    Args:
        declared: What each lifetime is built from.
        start: Starts the node in the running event loop, and waits until it may serve.
    """

    def __init__(self, declared: Declaration, start: Callable[[], Awaitable[None]]) -> None:
        self._declared, self._start = declared, start
        self.reset()
        _processes.add(self)

    def reset(self) -> None:
        """Forget all lifetimes and forks of a node that does not run."""
        declared = self._declared
        self._memory = ForkMemory() if IS_POSIX and declared.config.ephemeral else None
        self._children = declared.mode.new_children()  # a pool may fork before the start
        self._parent: Parent | None = None
        self._starts_on_use = False
        self._claiming = unpatched("_thread", "allocate_lock")()
        self.lifetime = Lifetime(declared, self._memory)

    # --- which lifetime ---------------------------------------------------------------------------

    def after_fork(self) -> None:
        """In a forked child, replace the lifetime that belongs to the parent."""
        inherited = self.lifetime
        self._declared.mode.after_fork()
        if inherited.thread is not None and self._declared.config.ephemeral:
            self._starts_on_use = True
        if inherited.stop_at_end is not None:
            inherited.stop_at_end.disown()
            self._declared.startup.forget()
        self._declared.parents_jobs = frozenset(self._declared.application.master_jobs)
        self._become_child()
        self._claiming = unpatched("_thread", "allocate_lock")()
        # The parent's thread does not exist in the child, so its lifetime would never see a raise.
        self.lifetime = Lifetime(self._declared, self._memory, self._parent)  # mutant: fork run

    def _become_child(self) -> None:
        if self._children is not None:
            self._parent = Parent(self._children.file, self._children.told)
        elif self._parent is not None:
            self._parent = self._parent.forked()
        self._children = None

    def _next_lifetime(self) -> Lifetime:
        """Return the lifetime for a start: the current one, unless that has ended."""
        lifetime = self.lifetime
        if lifetime.is_spent:
            if lifetime.thread is not None:
                lifetime.thread.close()
            self.lifetime = Lifetime(
                self._declared, self._memory, self._parent, lifetime.gate_state
            )
        return self.lifetime

    @property
    def followed(self) -> Parent | None:
        """The parent whose node answers for this process, or None if its own lifetime does."""
        lifetime, parent = self.lifetime, self._parent
        if parent is None or lifetime.state is State.NEW or lifetime.state is State.STARTING:
            return parent
        thread = lifetime.thread
        is_starting = thread is not None and not thread.started.done()
        return parent if is_starting and parent.gate_state().is_running else None

    @property
    def is_running(self) -> bool:
        """True if the node runs here or in the parent, or will start when it is used."""
        if self.lifetime.state not in (State.NEW, State.STOPPED) or self._starts_on_use:
            return True
        return (parent := self.followed) is not None and parent.gate_state().is_running

    @property
    def has_started(self) -> bool:
        """True if the node has connected in this process, and has not begun to stop."""
        return self.lifetime.state in (State.RUNNING, State.FAILED)

    def gate_state(self) -> GateState:
        """Return the gate state of the node that answers for this process."""
        parent = self.followed
        published = self.lifetime.gate_state if parent is None else parent.gate_state()
        return self._declared.mode.gate_state(published)

    # --- start and stop ---------------------------------------------------------------------------

    async def start(self) -> None:
        """Start the node in the running event loop."""
        refuse_eventlet()
        if self._children is None or not self._children.file.is_open:
            self._children = self._declared.mode.new_children()
        lifetime = self._next_lifetime()
        self._starts_on_use &= lifetime.thread is not None  # otherwise the program has taken charge
        if lifetime.thread is None and lifetime.state is State.NEW:
            self._declared.startup.task = self._declared.startup.task or asyncio.current_task()
        await lifetime.start(self._children)

    def start_in_thread(self) -> None:
        """Start the node in a thread, unless it runs already; see `Node.start_in_thread`."""
        ephemeral, has_cluster = self._declared.settings.ephemeral, self._declared.mode.has_cluster
        servers.check_uwsgi(ephemeral=ephemeral or not has_cluster)
        # A thread does not survive the fork, and may leave its locks held in the workers.
        if servers.is_before_uwsgi_fork():  # mutant: uwsgi
            self._starts_on_use = has_cluster  # in case the application replaces the hook
            self._become_child()
            self.lifetime = Lifetime(self._declared, self._memory, self._parent)
            servers.start_in_uwsgi_workers(self._begin_thread)
        elif ephemeral or self.followed is None or not self.gate_state().is_running:
            self._start_thread(is_start=True)

    def _begin_thread(self) -> Future[None] | None:
        """Begin the start in a thread, and return its outcome; None if one has begun already."""
        refuse_eventlet()  # before a greenlet runs an event loop, which all others would see
        # Without the lock, two threads could each start a node, and only one would ever be stopped.
        with self._claiming:  # mutant: fork lock
            lifetime = self._next_lifetime()
            if lifetime.thread is not None or lifetime.state is not State.NEW:
                return None
            lifetime.thread = thread = NodeThread()
        thread.begin(self._start)
        return thread.started

    def _start_thread(self, *, joins_wait: bool = True, is_start: bool = False) -> None:
        """Start the thread once. Later callers wait for that start only with `joins_wait`.

        `is_start` says that the program itself is starting, and so may end at a signal.
        """
        if (own := self._begin_thread()) is not None:
            if is_start:
                wait_or_exit(own)
            result_of(own)
        thread = self.lifetime.thread
        if thread is None or thread.is_caller:
            return
        if joins_wait:  # with a limit, because a callback of the start may wait for this thread
            wait_done(thread.started, self._declared.settings.start_timeout_s or None)
        if thread.started.done():
            thread.started.result()
            self._starts_on_use = False

    def stop_thread(self) -> None:
        """Stop a node that runs in a thread of this process, and wait for the thread."""
        lifetime, thread = self.lifetime, self.lifetime.thread
        if thread is None:
            return
        if lifetime.connected is not None and thread.started.done() and not thread.ended.done():
            result_of(asyncio.run_coroutine_threadsafe(lifetime.stop(), lifetime.connected.loop))
        thread.close()
        wait_done(thread.ended)
        if lifetime.state is State.STOPPED:
            lifetime.thread = None

    def startup_changed(self) -> None:
        """Tell the node at once, if it runs, what is now known of the application's startup."""
        if self.lifetime.watch is not None:
            self.lifetime.watch.update()

    async def announce_shutdown(self) -> None:
        """Do what `Node.announce_shutdown` describes."""
        lifetime = self.lifetime
        if lifetime.watch is not None and lifetime.state is State.RUNNING:
            await lifetime.in_own_loop(lifetime.watch.announce_shutdown())

    async def announce_end(self) -> None:
        """Tell the store that the process was asked to end, so that this is no crash."""
        lifetime = self.lifetime
        if lifetime.watch is not None and lifetime.state is State.RUNNING:
            await lifetime.in_own_loop(lifetime.watch.announce_end())

    # --- use --------------------------------------------------------------------------------------

    def prepare(self, *, needs_store: bool = False, is_gate: bool = False) -> None:
        """Start the node of a forked process if following its parent is not enough.

        A gate does not wait for a start that another thread has begun, if the parent can answer.

        Raises:
            PeerUpgradeError: The start has failed. The next use tries again.
        """
        if not self._starts_on_use or (
            self.lifetime.thread is not None and self.lifetime.thread.is_caller
        ):
            return
        if servers.is_before_uwsgi_fork():
            raise ConfigError(
                "the node is used while uWSGI loads the application, but it can start only after"
                " uWSGI has forked its workers",
                hint=f"{servers.LAZY_APPS}, or use the node only in requests",
            )
        gate_state = self.gate_state()
        # A parent that has not even noticed the end of its lease hangs, and may miss a raise.
        is_awake = self.lifetime.guards.now_s() < gate_state.lease_until_s  # mutant: hanging parent
        is_told = self.followed is not None and gate_state.is_running
        can_follow = is_told and is_awake
        if needs_store or not can_follow or self._declared.application.has_process_callbacks:
            self._start_thread(joins_wait=not (is_gate and is_told))

    def connected(self) -> ConnectedNode:
        """Return the connections of this process's own lifetime, or raise `UnavailableError`."""
        self.prepare(needs_store=True)
        connected, name = self.lifetime.connected, self._declared.settings.name
        if connected is not None:
            return connected
        if self.followed is not None and self.gate_state() != NOT_STARTED:
            raise UnavailableError(
                f"node {name!r} runs in the process from which this one was forked, so only gates"
                " and guards work here",
                hint="ask it there, or start another node in this process",
            )
        raise UnavailableError(f"node {name!r} was not started", hint="await node.start() first")

    def status(self) -> NodeStatus:
        """Return the status of the connected node, which counts as asking for the version."""
        self._declared.startup.has_asked = True
        connected = self.connected()
        return node_status(connected.core, connected.ports.clock.now_s())


def _after_fork() -> None:
    for process in _processes:
        process.after_fork()


after_fork(_after_fork)
