"""Follows the cluster's advice from a moment of any story, and checks the outcome (S64-S67, S92).

Theory of operation: while the stories of a seed play, `AdviceMoments` notes each time at which
`why` gives advice that it has not given before. One of those moments is drawn, and its story is
replayed up to that time. Then the faults end, except that a host which is down may be gone for
good. The operator may first try a command that nobody has advised. They then follow any one of the
printed remedies, and from then on always the first.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Protocol

from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.liveness.conditions import MemberCondition, condition_of
from peerupgrade.core.liveness.verdicts import Verdict
from peerupgrade.core.messages.inputs import SetAway
from peerupgrade.core.model.member import Member, MembershipState, fails_probes
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.service import (
    fails_requests,
    has_failed_verify,
    is_drained,
    is_unhealthy,
)
from peerupgrade.core.model.snapshot import is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import NO_ACTION, Act, Refusal, Way, change
from peerupgrade.core.rollout import commands
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from peerupgrade.errors import RefusedError, UnknownMemberError
from tests.sim.advice.operator import Advice, Operator
from tests.sim.advice.repetition import FollowedAdvice
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.machines.observed import Observed, StepBegins
from tests.sim.world import World

_POLL_S = 4.0
# More than twice the default time limit of a step, so that two steps can time out in a row.
_TIMEOUT_S = 1500.0
# The cluster must stay well for this long, because some releases fail only after up to 12 seconds.
_STABLE_S = 16.0
# The headlines of `peerupgrade status` which say that no operator is needed (R81).
_REASSURING_HEADLINES = ("All is well", "In progress")
_BY = "operator"


class Story(Protocol):
    """A sequence of events in a world of its own, which is the same for the same seed."""

    @property
    def world(self) -> World: ...  # noqa: D102
    def play(self) -> None: ...  # noqa: D102


class _MomentReached(Exception):  # noqa: N818 - it is no error
    """Ends the replay of a story."""


@dataclass(slots=True)
class AdviceMoments:
    """Records when each distinct advice first appeared, and how to recreate its story."""

    _found: dict[object, tuple[Callable[[], Story], float]] = field(default_factory=dict)

    def watch(self, make: Callable[[], Story], story: Story) -> None:
        """Read a story's advice every few seconds, without changing the course of the story.

        `make` must create the same story again, for a later replay.
        """
        operator, agenda = Operator(story.world), story.world.agenda

        def inspect() -> None:
            blockers = operator.why().blockers
            shown = frozenset(
                (blocker.code, *(way.act for way in blocker.ways)) for blocker in blockers
            )
            self._found.setdefault(shown, (make, agenda.now_s))
            agenda.inspect_at_s = agenda.now_s + _POLL_S

        agenda.inspect, agenda.inspect_at_s = inspect, _POLL_S

    def replay(self, rng: Random) -> World:
        """Play a story again up to one of the moments, and return its world."""
        make, at_s = rng.choice(list(self._found.values()))

        def stop() -> None:
            raise _MomentReached

        story = make()
        story.world.agenda.inspect, story.world.agenda.inspect_at_s = stop, at_s
        with suppress(_MomentReached):
            story.play()
        story.world.agenda.inspect = None
        return story.world


class AdviceFollower:
    """An operator who follows the advice, from a moment of a story until the cluster is well.

    Attributes:
        pairs: Each remedy that was followed, as the codes of all blockers at that time, the source
            of the advice, and the act.
    """

    def __init__(self, world: World, rng: Random, coverage: Coverage) -> None:
        self.world, self._rng, self._coverage = world, rng, coverage
        self.pairs: set[tuple[str, str, str]] = set()
        self._operator = Operator(world, is_patient=True)
        self._followed = FollowedAdvice()
        # The remedy that was followed last, which is blamed for any harm from now on.
        self._blamed_remedy = ""
        # The rollout that ran after that remedy. A pending fault may still start another rollout,
        # whose steps are not the fault of the advice.
        self._blamed_rollout: str | None = None
        # The releases that were known to be bad when that remedy was followed.
        self._bad_releases: set[int] = set()
        # The target of a downgrade that the operator has asked for and that was refused. The advice
        # of that refusal may install the target even if it is bad.
        self._requested_releases: set[int] = set()

    def play(self) -> None:
        """Follow the advice until the cluster is well.

        Raise `ViolationError` if advice is refused (S64), leads nowhere (S65), does harm (S66) or
        comes again after it was followed (S92), or if a screen is wrongly reassuring (S67).
        """
        world, operator, rng = self.world, self._operator, self._rng
        world.observe = self._observe
        world.end_faults()
        world.traps.clear()
        for machine in world.machines.values():
            world.feed(machine, SetAway(False))
        dead = [machine for machine in world.machines.values() if machine.node is None]
        world.narrate("the operator arrives")
        # A cluster that has not formed yet may wait for every machine, so none can be removed.
        is_needed = not is_formed(operator.state())
        if dead and not is_needed and len(world.machines) > 1 and rng.random() < 0.5:
            world.narrate(f"{world.machines.pop(rng.choice(dead).name).name} is gone for good")
        self._coverage.note("S65")
        refusal = self._try_a_command() if rng.random() < 0.5 else None
        if refusal is None and rng.random() < 0.1:
            world.narrate("the store is down")
            world.store.up = False
            world.run_for(rng.uniform(1.0, 20.0))
        report = operator.why()
        ways = [
            (advice, way) for advice in refusal or operator.advice(report) for way in advice.ways
        ]
        if possible := [pair for pair in ways if operator.can(pair[1])]:
            self._follow(report, *rng.choice(possible))
        end_s, stable_s = world.agenda.now_s + _TIMEOUT_S, 0.0
        while stable_s < _STABLE_S:
            world.run_for(_POLL_S)
            report = operator.why()
            headline = operator.headline(report)
            self._check_reassurance(report, headline)
            self._followed.check(operator.advice(report), world.agenda.now_s)
            # When half of the time is used up, the operator stops sitting out planned waits.
            operator.is_patient = world.agenda.now_s < end_s - _TIMEOUT_S / 2
            has_acted = self._follow_first(report)
            stable_s = 0.0 if has_acted or not self._is_over(report) else stable_s + _POLL_S
            if world.agenda.now_s > end_s:
                left = "; ".join(
                    f"{blocker.evidence} -> {blocker.remedy}" for blocker in report.blockers
                )
                invariant = "S67" if headline.startswith(_REASSURING_HEADLINES) else "S65"
                require(f"{invariant}: the advice leads nowhere. {headline}. {left}")

    def _try_a_command(self) -> list[Advice] | None:
        """Give a command that nobody has advised, and return the advice of its refusal."""
        world, rng = self.world, self._rng
        name, version = rng.choice(list(world.machines)), rng.choice(world.versions)
        command = rng.choice(
            (
                commands.AbortRollout(_BY, rollback=rng.random() < 0.5),
                commands.PauseRollout(_BY, "a closer look"),
                commands.ResumeRollout(_BY),
                commands.RetryNode(name, _BY),
                commands.SkipNode(name, _BY),
                commands.StartRollout(version, _BY),
                commands.StartTask("restart", _BY),
                StartDowngrade(version, _BY),
                EndBake(_BY),
            )
        )
        # These commands are about rollouts, which containers on a platform do not use.
        if world.config.bake_s:
            return None
        try:
            self._operator.order(command)
        except Refusal as refusal:
            if isinstance(command, StartDowngrade):
                self._requested_releases = {world.versions.index(version)}
            return [Advice(f"refusal {refusal.rule}", refusal.ways)]
        except (RefusedError, UnknownMemberError):
            return None
        world.narrate(f"the operator orders {command}")
        world.run_for(rng.uniform(0.0, 12.0))
        return None

    def _follow_first(self, report: ClusterReport) -> bool:
        """Follow the first remedy that asks for more than waiting; return False if none does."""
        for advice in self._operator.advice(report):
            if way := self._operator.first_remedy(advice):
                self._follow(report, advice, way)
                if way.act != Act.WAIT:
                    return True
        return False

    def _follow(self, report: ClusterReport, advice: Advice, way: Way) -> None:
        state = " ".join(sorted({blocker.code for blocker in report.blockers}))
        self.pairs.add((state, advice.source, way.act))
        if way.act == Act.WAIT:
            return
        self._coverage.note("S64")
        self._blamed_remedy, self._bad_releases = (
            f"`{way.act}` for {advice.source}",
            self._known_bad(),
        )
        self._bad_releases, self._requested_releases = (
            self._bad_releases - self._requested_releases,
            set(),
        )
        # The next turn begins with or without a bake time, so this remedy does not cause it. Nor
        # does the repair of the store, after which only what operators have ordered goes on.
        if way.command == change(bake_ms=0).command or advice.source == "store_unreachable":
            self._bad_releases = set()
        if self._bad_releases:
            self._coverage.note("S66")
        serving = self._serving()
        had = {machine: machine.version for machine in serving}
        self._operator.follow(advice.source, way)
        self._coverage.note("S92")
        self._followed.note(advice.source, way, self.world.agenda.now_s)
        self._blamed_rollout = self._rollout_id()
        for machine, release in had.items():
            if machine.version != release and way.act == Act.INSTALL:
                self._check_spread(machine, machine.version)
        if len(serving) == 1 and way.nodes and not self._serving():
            self._check_last_host(serving[0])

    # --- the checks -------------------------------------------------------------------------------

    def _serving(self) -> list[Machine]:
        return list(filter(self.world.serves, self.world.machines.values()))

    def _failing(self) -> list[Machine]:
        """Return the serving members whose program fails, and which have reported that."""
        world, members = self.world, self.world.store.state.members
        return [
            machine
            for machine in world.machines.values()
            if machine.node is not None
            and (member := members.get(machine.name)) is not None
            and member.membership is MembershipState.SERVING
            and _reports_failure(member)
            and not world.works(machine)
        ]

    def _known_bad(self) -> set[int]:
        """Return the releases that are known to fail, or that were rejected."""
        world = self.world
        # A member's report still counts if the member has died since.
        failing = filter(_reports_failure, world.store.state.members.values())
        indexes = (
            world.versions.index(member.installed)
            for member in failing
            if member.installed in world.versions
        )
        bad = set(filter(world.is_bad, (*self._bad_releases, *indexes)))
        return bad.union(map(world.versions.index, world.rejections.releases))

    def _rollout_id(self) -> str | None:
        record = self.world.store.state.record
        return record.rollout_id if record is not None else None

    def _observe(self, _: Kernel, event: Observed) -> None:
        """Check each drain in the rollout that the last remedy has started or continued (S66)."""
        if not isinstance(event, StepBegins) or self._rollout_id() != (self._blamed_rollout or ""):
            return
        world, machine, progress = self.world, event.machine, event.order.progress
        release = world.versions.index(progress.version)
        if progress.step is TurnStep.DRAIN and world.serves(machine):
            if release != machine.version and not progress.task:
                self._check_spread(machine, release)
            if self._serving() == [machine]:
                self._check_last_host(machine)

    def _check_spread(self, machine: Machine, release: int) -> None:
        if release in self._bad_releases:
            version = self.world.versions[release]
            require(
                f"S66: {self._blamed_remedy} puts {version} on {machine.name}, which has worked"
            )

    def _check_last_host(self, machine: Machine) -> None:
        """Check that the advice has not needlessly taken down the last host that serves (S66)."""
        world, rollout = self.world, self.world.rollout
        # A budget is no excuse if the advice itself has just changed the rollout's options.
        budget = rollout.strategy.budget if rollout and Act.CHANGE not in self._blamed_remedy else 0
        # The operator may have chosen a budget that lets all remaining hosts go down together.
        is_within_budget = rollout and (
            len(rollout.turns) > 1 or budget >= len(world.store.state.members)
        )
        lost = {other.name for other in (machine, *self._failing())}
        # The advice is not to blame if another host has failed without the cluster knowing.
        if any(map(self._seems_to_serve, world.store.state.members.keys() - lost)):
            return
        # Nor if this host has recovered since its latest probe.
        if (member := world.store.state.members.get(machine.name)) and fails_probes(member.health):
            return
        # A single node cannot be upgraded without an outage.
        if len(world.store.state.members) <= 1 or is_within_budget:
            return
        # A host with a bad release may be what breaks the others, so stopping it can be the repair.
        if world.is_bad(machine.version):
            return
        require(f"S66: {self._blamed_remedy} takes down {machine.name}, the last host that serves")

    def _seems_to_serve(self, name: str) -> bool:
        """True if the cluster has no evidence yet that a host has failed or died."""
        state = self.world.store.state
        member = state.members[name]
        is_down = self._operator.why().liveness.of(member.id) is Verdict.DOWN
        return not is_down and condition_of(state.record, member) is MemberCondition.SERVING

    def _check_reassurance(self, report: ClusterReport, headline: str) -> None:
        """Check that a reassuring screen hides no errors, and no need for an operator (S67)."""
        members = self.world.store.state.members
        is_reassuring = headline.startswith(_REASSURING_HEADLINES)
        reassurance = headline if is_reassuring else "no action needed"
        is_reassuring |= any(blocker.ways[0] == NO_ACTION for blocker in report.blockers)
        if is_reassuring:
            self._coverage.note("S67")
        # A drained host has no clients, so its failure does not contradict the screen.
        hidden = [
            f"clients get errors from {machine.name}"
            for machine in (self._failing() if is_reassuring else ())
            if not is_drained(members[machine.name])
        ]
        if headline.startswith(_REASSURING_HEADLINES):
            hidden += [
                f"{blocker.code} advises to {blocker.remedy}"
                for blocker in report.blockers
                if blocker.ways[0].act != Act.WAIT
            ]
        if hidden:
            require(f"S67: the screen says {reassurance!r}, although {hidden[0]}")

    def _is_over(self, report: ClusterReport) -> bool:
        """True if no blocker is left, and all living hosts serve with the same release."""
        world = self.world
        members = world.store.state.members
        living = [
            machine
            for machine in world.machines.values()
            if machine.node and machine.name in members
        ]
        is_uniform = len(set(map(self._visible_release, living))) <= 1 and not self._failing()
        return is_uniform and not report.blockers and all(map(world.may_serve, living))

    def _visible_release(self, machine: Machine) -> Version:
        """Return a machine's release as far as its node can know it.

        An embedded node knows only the release that it runs. If its restart was interrupted, the
        disk may have another one.
        """
        if machine.is_embedded:
            return machine.membership.config.installed
        return self.world.versions[machine.version]


def _reports_failure(member: Member) -> bool:
    """True if a member has told the store that its program fails."""
    return is_unhealthy(member) or fails_requests(member) or has_failed_verify(member)
