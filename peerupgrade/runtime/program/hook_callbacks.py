"""Registers and runs hooks: the application's functions that run once in each upgrade.

Theory of operation: `before` hooks run before the acting version rises, and migrations after it.
The master runs the hooks that are due one after the other, each from its checkpoint in the store.
Every checkpoint carries the master's epoch, a number that grows with each new master. It serves as
a fencing token: the store rejects the checkpoints of a former master. A hook has succeeded once the
store has recorded its success; a new master continues with the remaining hooks.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, TypeAlias, TypeVar

import msgspec
from msgspec.structs import replace

from peerupgrade.adapters.ports import Store
from peerupgrade.adapters.threads import in_loop
from peerupgrade.base.wording.foreign_text import error_text
from peerupgrade.core.data.migrations import may_run
from peerupgrade.core.data.progress import due_hooks, has_both_kinds
from peerupgrade.core.messages.effects import RunHooks
from peerupgrade.core.messages.replies import (
    Conflict,
    Done,
    Failed,
    Fenced,
    Refused,
    Reply,
    SnapshotRead,
)
from peerupgrade.core.messages.requests import ReadSnapshot, SaveHook
from peerupgrade.core.model.hook_names import announced_names
from peerupgrade.core.model.hooks import (
    NO_CHECKPOINT,
    REVERSIBLE,
    HookPhase,
    HookState,
    Job,
    command_hook_name,
)
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.sources import Source
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.data_reasons import ONE_KIND_OF_HOOKS
from peerupgrade.errors import (
    ConfigError,
    DataError,
    PeerUpgradeError,
    RefusedError,
    UnavailableError,
)
from peerupgrade.runtime.collections.types import decode_json, encode_json
from peerupgrade.runtime.program.calling import check_callback
from peerupgrade.runtime.program.hook_thread import HookThread
from peerupgrade.runtime.program.sources import sources_of
from peerupgrade.settings import check_name

log = logging.getLogger("peerupgrade")

_CHECKPOINT_BYTES_MAX = 64 * 1024
_ERROR_CHARS_MAX = 500
_LET_IT_FAIL = "do not catch this error: the hook runs again from its last saved checkpoint"


class StepContext:
    """The argument of a hook: a function that the master runs once in an upgrade.

    Hooks are registered with `Node.before` or `Node.migration`.

    Attributes:
        version: The version that the hook was registered for.
        name: The name of the hook.
        epoch: A number that grows with each new master. Another system can use it as a fencing
            token: if it keeps the highest epoch, it can refuse a master that was replaced.
        checkpoint: The progress that the hook last passed to `save`, on any master; None on the
            first run.
    """

    def __init__(self, progress: HookRecorder) -> None:
        state = progress.state
        self._progress = progress
        self.version = str(state.version)
        self.name = state.name
        self.epoch = progress.epoch
        self.checkpoint: Any = decode_json(state.checkpoint)

    async def save(self, checkpoint: Any, *, done: int = 0, total: int = 0) -> None:
        """Save the progress of a hook in the store.

        If the hook is interrupted, its next run finds the saved value in `context.checkpoint`.
        In a plain `def` hook, write `node.run_sync(context.save(...))`.

        Args:
            checkpoint: Any value that a collection can store. If it is a dict, operators see the
                text under its key "note".
            done: The units of work that are done, which operators see.
            total: The units of work in total, or 0 if that is unknown.

        Raises:
            RefusedError: Another node has become master, or the hook is no longer due; nothing was
                saved.
            UnavailableError: The store did not answer; the checkpoint may have been saved.
            DataError: The checkpoint is too large, or cannot be stored.
        """
        text = _encode(checkpoint, self.name)
        await self._progress.save(
            checkpoint=text, done=max(0, done), total=max(0, total), failure=""
        )
        self.checkpoint = checkpoint


class HookRecorder:
    """Saves the progress of one hook in the store. `state` is the progress so far."""

    def __init__(self, store: Store, run: RunHooks, state: HookState) -> None:
        self._store, self._loop = store, asyncio.get_running_loop()
        self._run, self.epoch = run, run.epoch
        self.state = state

    async def save(self, **changes: Any) -> None:
        """Save the progress of a hook in the store, with these fields changed.

        Raises:
            RefusedError: Another node has become master, or the function is no longer due.
            UnavailableError: The store did not answer; the progress may have been saved.
        """
        # An attempt counts even without an answer: it may still reach the store.
        state = self.state = replace(self.state, number=self.state.number + 1)
        new = replace(state, **changes)
        request = SaveHook(
            self._run.token,
            self._run.epoch,
            new.phase,
            new.version,
            new.name,
            new.checkpoint,
            new.done,
            new.total,
            new.number,
            finished=new.finished,
            failure=new.failure,
            is_repeatable=new.is_repeatable,
        )
        reply = await in_loop(self._loop, self._store.call(request))  # a hook may have a thread
        if not isinstance(reply, Done):
            raise self._error(reply)
        self.state = new

    async def save_failure(self, error: Exception) -> None:
        """Save the error of a hook for operators, unless the store is down."""
        with contextlib.suppress(PeerUpgradeError):
            await self.save(failure=error_text(error)[:_ERROR_CHARS_MAX])

    def _error(self, reply: Reply) -> PeerUpgradeError:
        what = f"progress of hook {self.state.name!r} for {self.state.version} was not saved: "
        match reply:
            case Failed():
                return UnavailableError(what + str(reply), hint=_LET_IT_FAIL)
            case Fenced(view):
                master = view.record.master if view.record else ""
                rule: str = Rule.FENCED
                reason = f"this node lost mastership{f' to {master}' if master else ''}"
            case Refused(rule=Rule.HOOK_FINISHED as rule):
                reason = "the hook has already succeeded, or an operator has skipped it"
            case Refused(rule=rule):
                reason = "the hook is no longer due, because the raise was withdrawn or paused"
            case Conflict():
                rule, reason = Rule.LATE, "a later run of the hook has saved its own"
            case _:
                rule, reason = Rule.UNVERIFIED, "the store has changed and is not verified yet"
        return RefusedError(what + reason, rule=rule, hint=_LET_IT_FAIL)


def _encode(checkpoint: Any, name: str) -> str:
    try:
        text = encode_json(checkpoint, is_exact=True)
    except (TypeError, ValueError, OverflowError, msgspec.MsgspecError) as error:
        raise DataError(
            f"the checkpoint of hook {name!r} cannot be stored ({error})",
            hint="save only numbers, strings, lists and dicts",
        ) from error
    size = len(text.encode())
    if size > _CHECKPOINT_BYTES_MAX:
        raise DataError(
            f"the checkpoint of hook {name!r} has {size} bytes, the limit is"
            f" {_CHECKPOINT_BYTES_MAX}",
            hint="save a position to continue from instead of results",
        )
    return text


HookFunction: TypeAlias = Callable[[StepContext], Awaitable[None] | None]
# An agent's hook, which also gets the version from which the cluster rises.
HookOfCommand: TypeAlias = Callable[[HookRecorder, str], Awaitable[None]]
_Function = TypeVar("_Function", bound=HookFunction)


class Register(Protocol):
    """A decorator that registers a function to run once in an upgrade, without changing it."""

    def __call__(self, hook: _Function, /) -> _Function:
        """Register a function that the master runs once in an upgrade."""
        ...


@dataclass(frozen=True, slots=True)
class _Hook:
    version: Version
    name: str
    run: Callable[[HookRecorder, HookThread], Awaitable[None]]
    last: bool
    is_repeatable: bool = False

    def at_start(self, phase: HookPhase) -> HookState:
        return HookState(phase, self.version, self.name, is_repeatable=self.is_repeatable)


class Hooks:
    """The application's hooks: `before` hooks, and the migrations that follow a raise."""

    def __init__(self, parse: Callable[[str], Version] = parse_version) -> None:
        self._parse = parse
        self._hooks: dict[HookPhase, list[_Hook]] = {phase: [] for phase in HookPhase}
        self._commands: dict[HookPhase, HookOfCommand] = {}
        self._tried: set[str] = set()  # the keys of the hooks that this process has started
        self.sources: tuple[Source, ...] = ()

    def register(
        self,
        phase: HookPhase,
        version: str,
        name: str,
        added: Callable[[HookState], None],
        *,
        last: bool = False,
        is_repeatable: bool = False,
    ) -> Register:
        """Return the decorator of `Node.before` or `Node.migration`, which also calls `added`."""
        parsed = self._parse(version)

        def add(hook: _Function, /) -> _Function:
            check_callback(phase, hook)
            hook_name = name or getattr(hook, "__name__", "")
            check_name("hook", hook_name.strip("_"))
            if any(
                (other.version, other.name) == (parsed, hook_name) for other in self._hooks[phase]
            ):
                raise ConfigError(
                    f"{phase} {version} has two hooks with the name {hook_name!r}",
                    hint="rename one of them: progress is stored under the name",
                )
            new = _Hook(parsed, hook_name, partial(_run_function, hook), last, is_repeatable)
            self._hooks[phase].append(new)
            if not (name or is_repeatable):
                self.sources += sources_of(new.at_start(phase).key, hook)
            added(new.at_start(phase))
            return hook

        return add

    def register_command(self, phase: HookPhase, hook: HookOfCommand) -> None:
        """Register a command that an agent runs once for each rise of the acting version."""
        self._commands[phase] = hook

    @property
    def versions(self) -> Mapping[str, frozenset[Version]]:
        """The versions that have hooks, by phase, as the node announces them."""
        by_phase: dict[str, frozenset[Version]] = {
            phase: frozenset(hook.version for hook in hooks) for phase, hooks in self._hooks.items()
        }
        return by_phase | {phase.command: frozenset() for phase in self._commands}

    @property
    def names(self) -> Mapping[str, frozenset[Version]]:
        """The names of the hooks, as the node announces them."""
        every = self._hooks.items()
        return announced_names(hook.at_start(phase) for phase, hooks in every for hook in hooks)

    async def run(self, effect: RunHooks, store: Store, thread: HookThread) -> None:
        """Run the hooks that are due and have not finished. The first error ends the run."""
        reply = await store.call(ReadSnapshot(all_hooks=bool(effect.job.only)))
        if not isinstance(reply, SnapshotRead):
            raise UnavailableError("the hooks cannot start: the store does not answer")
        job, saved = effect.job, reply.snapshot.steps
        commands: list[_Hook] = []
        record = reply.snapshot.record
        if has_both_kinds(reply.snapshot, job):
            raise ConfigError(
                f"agents have a {job.phase.command}, and programs have hooks for {job.upto}, but"
                " one master must run them all",
                hint=ONE_KIND_OF_HOOKS,
            )
        if job.phase in self._commands and record is not None:
            names = job.only or (command_hook_name(job.phase, record.downgrades),)
            run = partial(_run_command, self._commands[job.phase], str(_previous(record, job)))
            versions = due_hooks(reply.snapshot) if record.job == job else {job.upto}
            commands = [
                _Hook(version, name, run, last=False) for version in versions for name in names
            ]
        handled: list[_Hook] = []

        def next_hook() -> _Hook | None:
            # The program may register one meanwhile. Of equal hooks, `min` takes the earliest.
            known = (hook for hook in self._hooks[job.phase] + commands if hook not in handled)
            left = (hook for hook in known if may_run(record, job, hook.at_start(job.phase)))
            return min(left, key=lambda hook: (hook.version, hook.last), default=None)

        while hook := next_hook():
            handled.append(hook)
            state = _resumed(hook.at_start(job.phase), saved, record)
            if not state.finished:
                progress = HookRecorder(store, effect, state)
                await self._run(hook, progress, thread)

    async def _run(self, hook: _Hook, progress: HookRecorder, thread: HookThread) -> None:
        # This shows operators that the hook has started. The error of another process is cleared,
        # because this one may have the release that fixes it.
        if not progress.state.number or progress.state.key not in self._tried:
            await progress.save(failure="")
            self._tried.add(progress.state.key)
        try:
            await hook.run(progress, thread)
        except Exception as error:
            await progress.save_failure(error)
            raise
        await progress.save(finished=True, failure="")


def _previous(record: ClusterRecord, job: Job) -> Version:
    """Return the version from which a command starts, so that it repeats no finished migration."""
    if record.migrated is not None and record.migrated < job.upto:
        return max(job.above, record.migrated)
    return job.above


def _resumed(
    new: HookState, saved: Mapping[str, HookState], record: ClusterRecord | None
) -> HookState:
    """Return the progress from which the next attempt of a hook starts."""
    state = saved.get(new.key, new)
    if not state.is_command:
        return state
    if record is None or record.may_have_lost_hooks:  # a forgotten attempt may have changed data
        return replace(state, checkpoint=NO_CHECKPOINT)
    return state if new.key in saved else replace(new, checkpoint=REVERSIBLE)


async def _run_function(hook: HookFunction, progress: HookRecorder, thread: HookThread) -> None:
    await thread.call(hook, StepContext(progress))


async def _run_command(
    hook: HookOfCommand, previous: str, progress: HookRecorder, _thread: HookThread
) -> None:
    await hook(progress, previous)
