"""Callbacks for the upgrade of this node in a rollout, one per step.

A step without a callback is skipped, except that an operator must install the version if `install`
has none. The end of this process may interrupt a step. The next process checks whether the step was
completed, and never repeats a completed one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from typing import Literal, Protocol, TypeAlias

from peerupgrade.core.messages.effects import TurnStepOrder
from peerupgrade.core.messages.inputs import InstalledChanged, StepOutcome
from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.interruptions import Ending, was_install_completed, weigh_answer
from peerupgrade.errors import ConfigError, PeerUpgradeError, TimeLimitError
from peerupgrade.runtime.program.calling import call_step, check_callback
from peerupgrade.runtime.program.install_endings import InstallEndings, noticing_own_end

_OWN_STEPS = (TurnStep.LEAVE, TurnStep.RETURN)  # the node itself performs them


def _ignore(_reason: str) -> None:
    """Do nothing. This stands in when nobody listens to what an upgrade step is waiting for."""


@dataclass(frozen=True, slots=True)
class TurnContext:
    """The argument of a callback for one step of a node's upgrade, such as `install`.

    Such callbacks are registered with `Node.on_turn`.

    Attributes:
        step: The name of the step.
        version: The version to install on the node.
        before: The version that was installed when the node's upgrade started.
        attempt: 1, or more if an operator has retried the step.
        task: The name of a task that an operator has ordered to run on each node, which the restart
            step should carry out; "" or `restart` for a plain restart.
        report_wait: A function to call with what the step waits for, and with "" once it goes on.
            Operators see the text, and the time limit of the step starts again with each call.
    """

    step: str
    version: str
    before: str
    attempt: int
    report_wait: Callable[[str], None] = field(default=_ignore, compare=False, repr=False)
    task: str = ""

    def __reduce__(self) -> tuple[object, ...]:
        """Pickle the context without `report_wait`, which works only in this process."""
        return type(self), (self.step, self.version, self.before, self.attempt, _ignore, self.task)


# Editors complete these names. `str` stays allowed, because programs keep names in variables.
StepName: TypeAlias = Literal["prepare", "drain", "install", "restart", "verify", "undrain"] | str  # noqa: PYI051
RunStep: TypeAlias = Callable[[TurnContext], Awaitable[str | None] | str | None]
IsStepDone: TypeAlias = Callable[[TurnContext], Awaitable[bool | None] | bool | None]
ReadInstalled: TypeAlias = Callable[[], Awaitable[tuple[str, str]]]


def with_timeout(run: RunStep, where: str, timeout_s: float) -> RunStep:
    """Wrap an upgrade step so that it is cancelled with a `TimeLimitError` after `timeout_s`.

    `where` names the step in the error's message. Each call of `report_wait` restarts the limit.
    """

    async def run_within(context: TurnContext) -> str | None:
        def report_wait(reason: str) -> None:
            if not limit.expired():
                limit.reschedule(asyncio.get_running_loop().time() + timeout_s)
            context.report_wait(reason)

        try:
            async with asyncio.timeout(timeout_s) as limit:
                return await call_step(run, replace(context, report_wait=report_wait))
        except TimeoutError:
            if not limit.expired():
                raise
            raise TimeLimitError(
                f"{where} did not finish within {timeout_s:g} s",
                hint="the setting step_timeout_s is the limit",
            ) from None

    return run_within


class BuiltInSteps(Protocol):
    """The interface of a plug-in that carries out the steps of a node's upgrade.

    The factory of an entry point `peerupgrade.steps` returns such an object.

    Every method is optional (or None) and may be asynchronous. A step fails if it raises an
    exception, or takes longer than the setting `step_timeout_s`. A step may return a text for
    operators. Set the attribute `replaces_agent` to true if the method `restart` also ends the
    agent. That method then runs only for the command `peerupgrade restart`, and not during
    upgrades.
    """

    def prepare(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Get `context.version` ready, for example by downloading it, while the program serves.

        This step may be run more than once.
        """

    def drain(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Stop new requests to the program and let running ones finish."""

    def install(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Install `context.version`, which may be older than the installed version."""

    def restart(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Restart the program in the installed version."""

    def verify(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Check that the program runs, without changing anything."""

    def undrain(self, context: TurnContext) -> Awaitable[str | None] | str | None:
        """Let the program receive requests again."""

    def is_done(self, context: TurnContext) -> Awaitable[bool | None] | bool | None:
        """Return True if an interrupted step was completed, or False if it must run again.

        None lets an operator decide.
        """

    def installed(self) -> Awaitable[str] | str:
        """Return the installed version.

        The agent calls this when it starts, when it gets SIGHUP, and after each step of an upgrade.
        """


@dataclass(frozen=True, slots=True)
class SharedCheck:
    """An `is_done` function that serves all steps, and may know nothing about `install`."""

    ask: Callable[[TurnContext], Awaitable[bool | None]]

    def __call__(self, context: TurnContext) -> Awaitable[bool | None]:
        """Ask the function."""
        return self.ask(context)


@dataclass(frozen=True, slots=True)
class _Callbacks:
    run: RunStep
    is_done: IsStepDone | None


class TurnCallbacks:
    """The callbacks that carry out the steps of one node's upgrade, such as install and restart.

    `installed` is the version that was installed when this process started.
    """

    def __init__(self, installed: Version) -> None:
        self._installed = installed
        self.endings = InstallEndings()
        self._callbacks: dict[TurnStep, _Callbacks] = {}
        self._read: Callable[[], Awaitable[InstalledChanged]] | None = None

    @property
    def installs(self) -> bool:
        """True if a callback installs versions, False if an operator does."""
        return TurnStep.INSTALL in self._callbacks

    @property
    def restarts(self) -> bool:
        """True if a callback restarts the program, False if an operator does."""
        return TurnStep.RESTART in self._callbacks

    @property
    def prepares(self) -> bool:
        """True if a callback gets a version ready, such as by downloading it, before an upgrade."""
        return TurnStep.PREPARE in self._callbacks

    def register(self, step: str, run: RunStep, is_done: IsStepDone | None) -> None:
        """Register the callbacks of a step, as `Node.on_turn` describes."""
        check_callback("on_turn", run)
        known = [kind for kind in TurnStep if kind not in _OWN_STEPS]
        if step not in known:
            raise ConfigError(
                f"a node upgrade has no step {step!r}", hint=f"the steps are {', '.join(known)}"
            )
        if TurnStep(step) in self._callbacks:
            raise ConfigError(
                f"step {step!r} already has a callback", hint="register only one per step"
            )
        self._callbacks[TurnStep(step)] = _Callbacks(run, is_done)

    def read_with(self, read: Callable[[], Awaitable[InstalledChanged]]) -> None:
        """Set the function that reads the installed version while this process runs."""
        self._read = read

    async def read(self) -> InstalledChanged | None:
        """Read which version is installed now, with the function that was given to `read_with`.

        Return the event that tells the node about that version, or None if there is no such
        function. Without one, the installed version changes only with a restart of this process.

        Raises:
            PeerUpgradeError: The version cannot be read.
        """
        return None if self._read is None else await self._read()

    async def run(
        self, order: TurnStepOrder, report_wait: Callable[[str], None] = _ignore
    ) -> tuple[StepOutcome, str]:
        """Run a step, or check an interrupted one. Return the outcome and a text for operators."""
        work = order.progress
        context = TurnContext(
            work.step, str(work.version), str(work.before), work.attempt, report_wait, work.task
        )
        if work.step is TurnStep.DRAIN:  # the ids of turns begin anew with a new store
            self.endings.forget()
        callbacks = self._callbacks.get(work.step)
        if callbacks is None:
            return StepOutcome.DONE, ""
        if order.check_only:
            return await self._check(callbacks, context, work), ""
        if work.step is TurnStep.INSTALL:
            return StepOutcome.DONE, await self._install(callbacks.run, context, work) or ""
        return StepOutcome.DONE, await call_step(callbacks.run, context) or ""

    async def _install(self, run: RunStep, context: TurnContext, work: TurnProgress) -> str | None:
        self.endings.begin(work)
        try:  # an agent watches its commands itself
            with noticing_own_end(self.endings) if self._read is None else nullcontext():
                output = await call_step(run, context)
        except Exception:
            self.endings.note(Ending.CRASH)  # in case the process ends before the failure is saved
            raise
        self.endings.note(Ending.FINISHED)
        return output

    async def _check(
        self, callbacks: _Callbacks, context: TurnContext, work: TurnProgress
    ) -> StepOutcome:
        is_done: bool | None
        if callbacks.is_done is not None:
            is_done = await call_step(callbacks.is_done, context)
            if work.step is TurnStep.INSTALL and isinstance(callbacks.is_done, SharedCheck):
                installed = work.before
                with suppress(PeerUpgradeError):  # a partial install may have no readable version
                    installed = await self._installed_now()
                is_done = weigh_answer(work, installed, self.endings.read(work), answer=is_done)
        else:
            is_done = await self._is_done(work)
        return StepOutcome.of(is_done)

    async def _installed_now(self) -> Version:
        reading = await self.read()
        return reading.installed if reading is not None else self._installed

    async def _is_done(self, work: TurnProgress) -> bool | None:
        """The default of `is_done` for an interrupted step; None if its outcome is unknown."""
        match work.step:
            case TurnStep.INSTALL:
                installed, endings = await self._installed_now(), self.endings.read(work)
                is_running = self._read is None
                return was_install_completed(work, installed, endings, is_running=is_running)
            case TurnStep.RESTART:  # this process is the program, and has started since
                return True if self._read is None else None
            case TurnStep.VERIFY:  # it changes nothing, so it can run again
                return False
            case _:
                return None
