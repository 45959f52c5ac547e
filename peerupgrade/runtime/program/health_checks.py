"""The health checks that the application has registered, or the probes of an agent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from peerupgrade.base.wording.foreign_text import clean_text, message_of
from peerupgrade.core.messages.inputs import Probed
from peerupgrade.core.model.member import ProbeAnswer
from peerupgrade.core.model.probing import Probing
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.calling import answering_within, call, check_callback

HealthCheck: TypeAlias = Callable[[], Awaitable[bool | None] | bool | None]

_ANSWER_CHARS_MAX = 300


@dataclass(slots=True)
class Received:
    """Where a probe notes what it has received, also if it then fails; see `ProbeAnswer`."""

    text: str = "no answer"
    proves_nothing: bool = False


class Probe(NamedTuple):
    """A health check of an agent, which also says what it has received.

    Attributes:
        setting: The setting that defines the probe; "" if its answer is not worth showing.
        ask: Raises an error if the program is unhealthy. It keeps its own time limit, because a
            slow redirect must not use up the time of the next probe.
    """

    setting: str
    ask: Callable[[Received], Awaitable[None]]


class HealthChecks:
    """A node's health checks, all of which must pass. `probing` is None if there are none."""

    def __init__(self) -> None:
        self._checks: list[HealthCheck] = []
        self._probes: list[Probe] = []
        self.probing: Probing | None = None

    def register(self, check: HealthCheck | Probe, probing: Probing) -> None:
        """Add a health check; raise `ConfigError` if it is no function, or `probing` differs."""
        check_callback("on_health", check.ask if isinstance(check, Probe) else check)
        if self.probing not in (None, probing):
            raise ConfigError(
                f"the health checks of a node must share one probing, not also have {probing}",
                hint=f"give each check {self.probing}",
            )
        if isinstance(check, Probe):
            self._probes.append(check)
        else:
            self._checks.append(check)
        self.probing = probing

    async def run(self) -> str:
        """Run all health checks; return the reason for the first failure, or "" if all pass."""
        return (await self.probed(0)).error

    async def probed(self, number: int) -> Probed:
        """Run all health checks, and return the result for the `RunProbes` with this number."""
        error, answers = "", []
        for probe in self._probes:
            received = Received()
            if error:
                received.text = "not asked, because another probe has failed"
            else:
                error = await _failure_of(probe.ask(received))
            if probe.setting:
                text = " ".join(clean_text(received.text, _ANSWER_CHARS_MAX).split())
                answers.append(ProbeAnswer(probe.setting, text, received.proves_nothing))
        return Probed(number, error or await _failure_of(self._run_checks()), tuple(answers))

    async def _run_checks(self) -> str | None:
        assert self.probing is not None
        async with answering_within(self.probing.timeout_s):
            for check in self._checks:
                if await call(check) is False:
                    return f"{getattr(check, '__name__', 'the check')} returned False"
        return None


async def _failure_of(checking: Awaitable[str | None]) -> str:
    """Return the reason for a failure that `checking` raises or returns; "" if there is none."""
    try:
        return await checking or ""
    except Exception as error:  # noqa: BLE001 - any error means unhealthy
        return message_of(error) or type(error).__name__
