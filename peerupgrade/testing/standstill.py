"""Ends a test that waits for something that cannot happen.

Theory of operation: nodes send heartbeats for ever, so in virtual time a test that waits in vain
never runs out of timers. Virtual time alone is no limit, because a test may rightly let a new
release run for a month before the acting version rises. So the test fails only if all of this
holds:

- For ten real seconds and six virtual hours, nothing in the store has changed.
- No `sleep` or timeout is still running that began in the first half of that time.
- Nothing has begun to sleep for a minute or longer, as a test does that steps through a year. If
  the test waits for a node, such sleeps are only the routine of its program, and do not count.
- The cluster itself does not wait for a time, such as the end of a period in which upgrades are
  forbidden.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Iterator, Mapping
from time import monotonic  # bound now, because tests may replace the clocks of that module
from types import FrameType
from typing import Any

from peerupgrade.adapters.memory import MemoryCluster
from peerupgrade.adapters.memory_store.state import StoreState
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.runtime.life import conditions
from peerupgrade.runtime.node import Node
from peerupgrade.testing.virtual_time import VirtualTimeLoop

PATIENCE_S = 10.0
_VIRTUAL_S = 6 * 3600.0
_LOOK_S = 600.0  # virtual time between two looks at the store


class StandstillError(AssertionError):
    """Raised when a test waits for something that can no longer happen."""


class Standstill:
    """Watches a test cluster, and fails the test if it waits for something that cannot happen."""

    def __init__(self, store: MemoryCluster, nodes: Mapping[str, Node]) -> None:
        self._store, self._nodes = store, nodes
        self._seen: object = None
        self._since_s = self._since_real_s = self._look_at_s = 0.0

    def check(self, loop: VirtualTimeLoop, patience_s: float) -> None:
        """Check whether the test is stuck. Call this before each jump of the virtual clock.

        A test is stuck if the cluster has made no progress for a long virtual time and for
        `patience_s` real seconds, and is not merely waiting for a timer or a deadline.

        Raises:
            StandstillError: The test waits in vain.
        """
        now_s = loop.time()
        if now_s < self._look_at_s or loop.main is None:
            return
        self._look_at_s = now_s + _LOOK_S
        frames = list(_awaiting(loop.main))
        waits_for_node = any(frame.f_globals is vars(conditions) for frame in frames)
        slept_s = None if waits_for_node else loop.last_long_timer_s
        seen = (loop.main, slept_s, _progress(self._store.state))
        if seen != self._seen:
            self._seen, self._since_s, self._since_real_s = seen, now_s, monotonic()
            return
        passed_s = now_s - self._since_s
        if passed_s < _VIRTUAL_S or monotonic() - self._since_real_s < patience_s:
            return
        if loop.has_long_timer(set_before_s=now_s - passed_s / 2):
            return
        state = self._store.snapshot()
        blockers = find_blockers(state, state.now_ms)
        if not _waits_for_time(state, blockers):
            self._seen = None  # the nodes can still be stopped afterwards
            raise StandstillError("\n".join(self._report(passed_s, blockers, frames)))

    def _report(
        self, passed_s: float, blockers: list[Blocker], frames: list[FrameType]
    ) -> Iterator[str]:
        record = self._store.state.record
        yield (
            "The test waits for something that cannot happen. Nothing has changed for"
            f" {passed_s / 3600:.0f} hours of virtual time, and the cluster acts at"
            f" {(record and record.acting) or 'no version yet'}."
        )
        yield from (f"- {blocker.evidence}. To do: {blocker.remedy}" for blocker in blockers)
        if self._store.down:
            yield "- The store is down."
        for name, node in self._nodes.items():
            if failure := node.status().store_failure:
                yield f"- {name} cannot use the store: {failure}"
        if not blockers:
            yield "No upgrade is in progress. Check the version for which the test waits."
        own = [frame for frame in frames if not _is_library(frame)]
        yield "The test waits here:"
        stack = traceback.StackSummary.extract((frame, frame.f_lineno) for frame in own)
        yield "".join(stack.format()).rstrip()
        yield "If the wait is meant to be that long, set `cluster.patience_s = None`."


def _progress(state: StoreState) -> object:
    """Return a summary of the store's state that changes whenever the cluster makes progress.

    Writes of shared data and steps of an upgrade change the summary. Renewals of leases do not.
    """
    stamps = [(data.last_stamp, len(data.documents)) for data in state.collections.values()]
    hooks = [(hook.checkpoint, hook.done, hook.finished) for hook in state.steps.values()]
    return state.record, state.members_revision, stamps, hooks


def _waits_for_time(state: Snapshot, blockers: list[Blocker]) -> bool:
    record = state.record
    if record is None:
        return False
    ends_ms = [state.quarantine_ends_ms]
    ends_ms += [record.bake.ends_at_ms] if record.bake is not None else []
    ends_ms += [hold.until_ms for hold in holds_of(record)]
    ends_ms += [blocker.until_ms for blocker in blockers]
    return max(ends_ms) > state.now_ms


def _awaiting(task: asyncio.Task[Any]) -> Iterator[FrameType]:
    """Yield all frames of a suspended task, outermost first; `Task.get_stack` has only one."""
    awaited: Any = task.get_coro()
    while (frame := getattr(awaited, "cr_frame", None)) is not None:
        yield frame
        awaited = awaited.cr_await


def _is_library(frame: FrameType) -> bool:
    return frame.f_globals.get("__name__", "").partition(".")[0] in ("asyncio", "peerupgrade")
