"""Checks of values such as error rates, which decide whether this node's upgrade went well.

Theory of operation: from the end of the node's upgrade to the end of the rollout, all checks are
measured regularly, and the latest samples are judged. The verdict becomes part of the program's
health. Until there are enough samples, the rollout therefore takes no further node down, and the
acting version does not rise. The rollout's options decide what happens if a value is out of bounds.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from peerupgrade.core.membership.health import WORSE, Prober
from peerupgrade.core.membership.knowledge import Membership
from peerupgrade.core.messages.effects import Effect, MeasureChecks, Timer
from peerupgrade.core.messages.timers import Timers
from peerupgrade.core.model.checks import Check, Sample, judge
from peerupgrade.core.model.member import HealthState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.rollout import TurnState
from peerupgrade.core.rollout.members import is_work_of

_COMPARED_NODES_MAX = 3  # how many nodes without the new version are measured for comparison


@dataclass(slots=True)
class Judgement:
    """Measures values such as error rates after this node's upgrade, and judges its health.

    `others` returns the nodes that respond and have another version, for comparison.
    """

    checks: Collection[Check]
    membership: Membership
    prober: Prober
    timers: Timers
    others: Callable[[], Collection[str]] = tuple
    _turn: str = ""  # the upgrade that is being judged
    _call: int = 0  # numbers the requests for samples, so that late answers are ignored
    _samples: Mapping[str, tuple[Sample, ...]] = field(default_factory=dict)

    def reconcile(self, now: float) -> list[Effect]:
        """Measure this node's checks from the end of its turn to the end of the rollout."""
        turn = self._turn_to_judge()
        if turn == self._turn:
            return []
        self._turn, self._samples = turn, {}
        return self._judge(now) + (self.measure() if turn else [])

    def _turn_to_judge(self) -> str:
        """Return the id of this node's upgrade if its checks should be measured now; else "".

        Checks run only if the node was upgraded successfully in the current rollout.
        """
        membership, view = self.membership, self.membership.view
        if view is None or not view.verified or view.record is None:
            return self._turn
        # This reads the newest progress, even if it is not on disk yet. The report that the turn
        # has ended must already say that the node is being judged, or the master would take it for
        # healthy.
        # mutant: CHECK late
        rollout, progress = view.record.rollout, membership.disk.newest.turn_progress
        if rollout is None or progress is None or progress.state is not TurnState.ENDED:
            return ""
        name = membership.config.id
        if not rollout.phase.is_careful or name in rollout.rolling_back:
            # In a rollback, the checks go on until this node's own rollback turn begins. Otherwise
            # a node that has failed them would pass for healthy, and wait behind the others (R64).
            return self._turn if self._turn == progress.turn else ""  # mutant: R64 checks
        if name in rollout.skipped:
            return ""
        has_release = membership.config.installed.satisfies(rollout.version)
        return progress.turn if has_release and is_work_of(rollout, progress) else ""

    def measure(self) -> list[Effect]:
        """Request a sample of each check here, and on a few other nodes for those that compare."""
        self._call += 1
        compares = any(check.at_most_times is not None for check in self.checks)
        others = sort_naturally(self.others())[:_COMPARED_NODES_MAX] if compares else []
        return [MeasureChecks(self._call, self.membership.config.id, tuple(others))]

    def measured(self, now: float, call: int, samples: Mapping[str, Sample]) -> list[Effect]:
        """Add the samples of the latest request, and update the program's health from them."""
        if call != self._call or not self._turn:
            return []
        # Twice the required number of samples is kept, so that enough are left after a failed
        # measurement.
        self._samples = {
            check.name: (*self._samples.get(check.name, ()), samples[check.name])[
                -2 * check.samples :
            ]
            for check in self.checks
        }
        interval_s = min(check.interval_s for check in self.checks)
        return [self.timers.set(Timer.CHECKS, now + interval_s), *self._judge(now)]

    def _judge(self, now: float) -> list[Effect]:
        verdicts = [(HealthState.HEALTHY, "")]
        if self._turn:
            verdicts += [judge(check, self._samples.get(check.name, ())) for check in self.checks]
        return self.prober.judged(now, *max(verdicts, key=lambda judged: WORSE[judged[0]]))
