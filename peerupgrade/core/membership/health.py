"""Health of a node's program, determined by probes and by its uptime.

Theory of operation: there are three sources, and the worst result counts.

    probes    The next probe is sent some time after the last one was answered. Several consecutive
              failures make the program unhealthy, several consecutive successes make it healthy
              again. A flapping program is unhealthy, too: among the latest answers, the share of
              successes must reach a ratio.
    program   (R33) A program that the agent runs is healthy once it has run for `healthy_after_s`,
              and has passed a probe if it has any. An exit makes it unhealthy until both hold.
              Exits are counted from the last intended start. If it exited soon after its start, it
              must run for twice as long as it did then: otherwise, one that crashes again and
              again would be healthy in between.
    checks    After an upgrade, numbers must stay within bounds; see `core.rollout.judgement`.

The node reports to the store when the state changes, and when the probes of a healthy program begin
or cease to fail. A new message for the same state is reported less often, because messages may
differ each time. So may the answers to probes, which are reported only once they repeat. That a
probe proves nothing is reported at once, because screens must then stop relying on it.

After the program was replaced, its health is unknown and pending probes are ignored.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.base.wording.sentences import explained
from peerupgrade.core.membership.following import Follower
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Effect, Emit, RunProbes, Timer
from peerupgrade.core.messages.inputs import Probed, ProcessSeen, ProgramChanged, ProgramState
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.events import EventName
from peerupgrade.core.model.member import Health, HealthState, ProbeAnswer
from peerupgrade.core.model.notes import STARTUP_NOTE
from peerupgrade.core.model.probing import Probing
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.versions import Version

EXITS_MAX = 3  # after that many exits since its start, a program counts as crashing
STEADY_S = 60.0  # a program that ran for this long did not exit soon after its start
_DRAINED = "its undrain step has not succeeded since its agent was started or told to stop"
_NOTE_CHARS_MAX = 400
_NOTE_INTERVAL_S = 10.0  # between reports that differ only in their message


class Supervision(Struct, frozen=True):
    """The settings for judging a program's health by how long it has been running.

    They apply to a program that the agent runs, and to an application whose web framework starts
    the node.

    Attributes:
        healthy_after_s: The seconds that the program must run to count as healthy.
        wait_s: The seconds that it may take to become healthy after a node upgrade.
    """

    healthy_after_s: float = 10.0
    wait_s: float = 600.0

    def turn_wait_ms(self, probing: Probing | None, *, takes_over: bool) -> int:
        """Return how long a turn waits for a program that starts quickly and works."""
        if takes_over:  # it must run that long beside the old release, and then in its place
            return round(2000 * self.healthy_after_s)
        # The first probe is sent as the program starts, so only the later ones can pass.
        probes_s = probing.interval_s * probing.successes if probing is not None else 0.0
        return round(1000 * max(self.healthy_after_s, probes_s))


@dataclass(slots=True)
class Prober:
    """Decides whether the node's program is healthy, and reports changes to the store."""

    probing: Probing | None
    membership: Membership
    timers: Timers
    supervision: Supervision | None = None
    exits: int = 0  # unexpected exits since the program's last intended start
    restarts: int = 0  # restarts of the program since the agent was started
    _earlier_restarts: int = 0  # how many of these came before the present release
    _probe_number: int = 0
    _failures: int = 0  # consecutive failed probes
    _successes: int = 0
    _answers: tuple[bool, ...] = ()  # the latest probe results, from the first success on
    _received: tuple[ProbeAnswer, ...] = ()  # what the probes have last received from the program
    _is_repeated: bool = False  # whether they have received the same the time before
    _probe_state: HealthState = HealthState.UNKNOWN
    _probe_note: str = ""
    _probe_error: str = ""  # the error of the last failed probe
    _runs_since_s: float | None = None  # None while the program is not running
    _exited_after_s: float = 0.0  # how long it ran before the last unexpected exit
    _has_answered: bool = False  # whether a probe has succeeded since the program was started
    _last_exit: str = ""
    _starting_note: str = STARTUP_NOTE
    _reported_s: float = 0.0
    _check_result: tuple[HealthState, str] = (HealthState.HEALTHY, "")  # from a rollout's checks
    _is_drained: bool = False  # whether it awaits an undrain step outside of a turn
    _failures_in_turn: int = 0  # consecutive failed probes since the node left service for its turn
    _down_in: str = ""  # see `Health`

    @property
    def wait_s(self) -> float | None:
        """Seconds that the program may take to become healthy; None if it is not monitored."""
        sources = [
            source.wait_s for source in (self.probing, self.supervision) if source is not None
        ]
        return max(sources, default=None)

    def reset(self) -> list[Effect]:
        """Forget the results of earlier health probes, because the program was replaced."""
        if self.probing is None and self.supervision is None:
            return []
        self._failures = self._successes = self.exits = 0
        self._answers, self._received, self._has_answered = (), (), False
        self._probe_state, self._probe_note = HealthState.UNKNOWN, ""
        self.membership.health = self._current_health(self.membership.now_s)
        return self.send_probe() if self.probing is not None else []

    def count_restarts_of(self, release: Version) -> None:
        """Start the reported count of restarts over if `release` replaces the installed one.

        Otherwise, a good release would be blamed for the crashes of the one that was rolled back.
        """
        if not release.is_same_build(self.membership.config.installed):
            self._earlier_restarts = self.restarts

    def handle(self, now: float, event: Probed | ProgramChanged | ProcessSeen) -> list[Effect]:
        """Update the program's health after a health probe, or after it started or stopped."""
        match event:
            case Probed(call, error, received):
                return self.probe_answered(now, call, error, received)
            case ProgramChanged(state, detail):
                return self.program_changed(now, state, detail)
            case ProcessSeen(report):
                before = self.membership.process
                self.membership.process = replace(
                    report, announced=before.announced, runs=before.runs
                )
                if (report.is_closed, report.jobs) != (before.is_closed, before.jobs):
                    self.membership.announce()
                return Follower(self.membership).request_next(now)

    # --- probes -----------------------------------------------------------------------------------

    def send_probe(self) -> list[Effect]:
        """Return the effect that runs the next health probe of the program."""
        self._probe_number += 1
        return [RunProbes(self._probe_number)]

    def probe_answered(
        self, now: float, call: int, error: str, received: tuple[ProbeAnswer, ...] = ()
    ) -> list[Effect]:
        """Record the result of the latest health probe; `error` is "" if it succeeded."""
        probing = self.probing
        # A late answer to an earlier probe may come from a program that was replaced since.
        # mutant: health late
        if probing is None or self.membership.health is None or call != self._probe_number:
            return []
        self._is_repeated, self._received = received == self._received, received
        self._failures = self._failures + 1 if error else 0
        self._successes = 0 if error else self._successes + 1
        self._has_answered = self._has_answered or not error
        self._add_answer(probing, passed=not error)
        self._update_probe_state(probing, error)
        self._note_downtime(probing, failed=bool(error))
        timer = self.timers.set(Timer.HEALTH, now + probing.interval_s)
        return [timer, *self._report_change(now), *self._save_probe_trust(failed=bool(error))]

    def _note_downtime(self, probing: Probing, *, failed: bool) -> None:
        """Note a turn in which the program was down for long enough that its peers would notice."""
        progress = self.membership.disk.newest.turn_progress
        # A program that is being drained may fail its probes on purpose, and still serve its peers.
        if not failed or progress is None or progress.is_over or progress.step is TurnStep.DRAIN:
            self._failures_in_turn = 0
            return
        self._failures_in_turn += 1
        if self._failures_in_turn > probing.failures:
            self._down_in = progress.turn

    def _save_probe_trust(self, *, failed: bool) -> list[Effect]:
        """Note on disk whether a failing probe may be blamed on the next release (R46).

        A probe that already fails with the old release says nothing about the new one. It is
        trusted again once it passes.
        """
        own, state = self.membership, self.membership.persisted_state
        passes = self._probe_state is HealthState.HEALTHY
        is_in_turn = state.turn_progress and state.turn_progress.state is not TurnState.ENDED
        if own.operating is None or own.saving or is_in_turn:
            return []
        # A failure with the new release must not end the trust, or a bad release would excuse
        # itself.
        # mutant: R46 new
        fails_with_old_release = failed and own.config.installed <= own.operating
        if not (passes or fails_with_old_release) or state.trusts_probes == passes:
            return []
        return own.disk.save(replace(state, trusts_probes=passes))

    def _add_answer(self, probing: Probing, *, passed: bool) -> None:
        """Add the result of a probe to the sliding window that detects a flapping program.

        An outage, however many probes it lasts, counts as one failure. Failures while the program
        is starting do not count.
        """
        if not self._answers and not passed:
            return
        # This failure makes it an outage, so its earlier failures are taken out of the window.
        if self._failures == probing.failures:
            self._answers = self._answers[: len(self._answers) - probing.failures + 1]
        if self._failures <= probing.failures:
            self._answers = (*self._answers, passed)[-probing.window :]

    def _update_probe_state(self, probing: Probing, error: str) -> None:
        failed = len(self._answers) - sum(self._answers)
        self._probe_error = error or self._probe_error
        if self._failures >= probing.failures:
            self._probe_state, self._probe_note = HealthState.UNHEALTHY, error
        # A program that fails every other probe never has enough consecutive failures.
        elif failed > probing.failures_tolerated:  # mutant: R33w
            counted = f"{failed} of its last {len(self._answers)} probes failed"
            self._probe_note = f"it is flapping: {counted}, the last one: {self._probe_error}"
            self._probe_state = HealthState.UNHEALTHY
        elif self._successes >= probing.successes:
            self._probe_state, self._probe_note = HealthState.HEALTHY, ""
        elif error:
            self._probe_note = error

    # --- the program ------------------------------------------------------------------------------

    def program_changed(self, now: float, state: ProgramState, detail: str) -> list[Effect]:
        """Record that the program was started, exited unexpectedly, was stopped or restarted.

        After an unexpected exit, `detail` says how the program exited.
        """
        if state is ProgramState.DRAINED or state is ProgramState.UNDRAINED:
            self._is_drained = state is ProgramState.DRAINED
            return self._check_program(now)
        if state is ProgramState.RESTARTED:
            if not self._has_answered or self.membership.operating is None:
                return []  # its own upgrade has restarted it
            self.restarts += 1
            return self._report_change(now)
        began_s, self._runs_since_s = self._runs_since_s, None
        self._has_answered, self._received = False, ()
        match state:
            case ProgramState.EXITED:
                self._exited_after_s = now - began_s if began_s is not None else 0.0
                self._last_exit = detail
                # This count makes the program unhealthy. Without it, a crash would look like a
                # start.
                self.exits += 1  # mutant: R33e
                self.restarts += 1
            case ProgramState.STOPPED:
                self._last_exit, self.exits = "", 0
            case ProgramState.STARTING:
                self._starting_note = detail or STARTUP_NOTE
                self.supervision = Supervision(healthy_after_s=0.0)
                self.membership.health = self.membership.health or Health(HealthState.HEALTHY)
            case ProgramState.STARTED:
                self._runs_since_s = now
        return self._check_program(now)

    def timer_fired(self, now: float, timer: Timer) -> list[Effect]:
        """Send the next health probe, or check if the program has run long enough to be healthy."""
        return self.send_probe() if timer is Timer.HEALTH else self._check_program(now)

    def _check_program(self, now: float) -> list[Effect]:
        if self.supervision is None or self.membership.health is None:
            return []
        wake: list[Effect] = []
        steady_s = self._healthy_at_s
        if now < steady_s < inf:
            wake = [self.timers.set(Timer.HEALTHY_AFTER, steady_s)]
        return [*wake, *self._report_change(now)]

    @property
    def _healthy_at_s(self) -> float:
        """When the program will have run long enough to be healthy; infinity if it is down."""
        if self._runs_since_s is None or self.supervision is None:
            return inf
        exited_soon = self.exits > 0 and self._exited_after_s < STEADY_S
        outlived_s = 2 * self._exited_after_s if exited_soon else 0.0
        return self._runs_since_s + max(self.supervision.healthy_after_s, outlived_s)

    def _program_health(self, now: float) -> tuple[HealthState, str]:
        if self.supervision is None:
            return HealthState.HEALTHY, ""
        has_run = now >= self._healthy_at_s
        if has_run and (self.probing is None or self._has_answered):
            self._last_exit, self.exits = "", 0
        if has_run and not self.exits:
            return HealthState.HEALTHY, ""
        if self.exits:
            times = f" ({self.exits} times)" if self.exits > 1 else ""
            return HealthState.UNHEALTHY, f"it {self._last_exit}{times}"
        if self.membership.config.has_own_program:
            return HealthState.UNKNOWN, self._starting_note
        return HealthState.UNKNOWN, "" if self._runs_since_s is None else "it has just been started"

    # --- checks -----------------------------------------------------------------------------------

    def judged(self, now: float, state: HealthState, note: str) -> list[Effect]:
        """Record the health that a rollout's checks have found; `note` says what is wrong."""
        self._check_result = (state, note)
        if self.membership.health is None:  # nothing else tells whether the program is healthy
            self.membership.health = Health(HealthState.HEALTHY)
        return self._report_change(now)

    # --- combined ---------------------------------------------------------------------------------

    def newest_note(self, now: float) -> str:
        """Return why the program is not healthy, even if the store has not been told yet."""
        return self._current_health(now).note

    @property
    def is_stopped(self) -> bool:
        """True if the agent runs the program, and no process of it is there."""
        return self.supervision is not None and self._runs_since_s is None

    def is_only_drained(self, now: float) -> bool:
        """True if the program awaits the undrain step of its start, and is otherwise healthy."""
        return self.newest_note(now) == _DRAINED

    def _current_health(self, now: float) -> Health:
        """Return the program's health: the worst result of its uptime, probes and checks."""
        results = [self._program_health(now), self._check_result]
        if self.probing is not None:
            results.append((self._probe_state, self._probe_note))
        may_await_hooks = self._may_await_hooks(results)
        if self._is_drained:  # it comes last, so it is shown only if all else is healthy
            results.append((HealthState.UNKNOWN, _DRAINED))
        state, note = max(results, key=lambda source: WORSE[source[0]])
        if state is HealthState.HEALTHY:
            note = self._probe_error if self._failures else ""
        note = " ".join(note.split())[:_NOTE_CHARS_MAX]
        required = self.supervision is not None or self.probing is None or self.probing.required
        required |= self._check_result[0] is not HealthState.HEALTHY
        # A bake time counts only while the program is healthy (R50).
        required |= self.membership.config.bake_ms > 0
        unhealthy = [result for result in results if result[0] is HealthState.UNHEALTHY]
        by_checks = unhealthy == [self._check_result]
        awaits_hooks = required and may_await_hooks
        down_in, answers = self._down_in, self._received
        restarts = self.restarts - self._earlier_restarts
        return Health(state, note, required, restarts, by_checks, down_in, awaits_hooks, answers)

    def _may_await_hooks(self, results: list[tuple[HealthState, str]]) -> bool:
        """True if only the probes fail, so that the program may be waiting for a `before` hook.

        Required probes get no such excuse, because they also fail if the wrong release runs (R33),
        which no hook can change. Nor does a node with a bake time, because the operator then wants
        to see the release healthy before anything is changed.
        """
        if self.probing is None or self.probing.required or self.membership.config.bake_ms:
            return False
        faults = [result for result in results if result[0] is not HealthState.HEALTHY]
        is_failing = self._probe_state is HealthState.UNHEALTHY
        return is_failing and len(faults) == 1

    def _report_change(self, now: float) -> list[Effect]:
        known, health = self.membership.health, self._current_health(now)
        assert known is not None
        if health.state is known.state and not self._is_worth_reporting(now, known, health):
            return []
        self.membership.health, self._reported_s = health, now
        effects: list[Effect] = []
        if health.state is not known.state:
            effects.append(_health_event(health, is_probed=self.probing is not None))
        return [*effects, *Follower(self.membership).request_next(now)]

    def _is_worth_reporting(self, now: float, known: Health, health: Health) -> bool:
        """True if a change in the details of a program's health should be sent to the store.

        Changed details of a program that is not healthy are sent only from time to time.
        """
        if self._are_answers_due(now, known.answers, health.answers):
            return True
        is_same = (health.note or known.note, health.restarts) == (known.note, known.restarts)
        if known.state is HealthState.HEALTHY:
            # A slot may be waiting for a restart (R29), and a rollout for a successful probe (R64).
            return health.restarts != known.restarts or bool(health.note) != bool(known.note)
        if (health.by_checks, health.awaits_hooks) != (known.by_checks, known.awaits_hooks):
            return True
        return not is_same and (not known.note or now >= self._reported_s + _NOTE_INTERVAL_S)

    def _are_answers_due(
        self, now: float, known: tuple[ProbeAnswer, ...], answers: tuple[ProbeAnswer, ...]
    ) -> bool:
        """True if a change in what the probes have received is worth a report of its own."""
        if answers == known:
            return False
        if not answers or _proving_nothing(answers) != _proving_nothing(known):
            return True
        return self._is_repeated and now >= self._reported_s + _NOTE_INTERVAL_S


def _proving_nothing(answers: tuple[ProbeAnswer, ...]) -> list[str]:
    return [answer.setting for answer in answers if answer.proves_nothing]


WORSE = {HealthState.HEALTHY: 0, HealthState.UNKNOWN: 1, HealthState.UNHEALTHY: 2}
_EVENTS = {
    HealthState.HEALTHY: (EventName.HEALTHY, "The program is healthy now"),
    HealthState.UNHEALTHY: (EventName.UNHEALTHY, "The program is unhealthy now"),
    HealthState.UNKNOWN: (EventName.UNKNOWN, "The health of the program is not known for now"),
}


def _health_event(health: Health, *, is_probed: bool) -> Emit:
    event, statement = _EVENTS[health.state]
    if health.state is HealthState.HEALTHY and not is_probed:
        statement = "The program is running. It has no health check"
    return Emit(event, health.note, explained(statement, health.note))
