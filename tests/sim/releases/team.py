"""Lets several operators and pipelines act on one cluster at the same time (S90-S92).

Theory of operation: each actor follows a recipe of the guide, knows nothing of the others, and
repeats commands after a failure, and sometimes after a success. The story keeps its own list of
the orders that have been acknowledged, and compares the cluster with it twice a second.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from math import inf
from random import Random
from typing import TypeAlias

from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Act
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.reasons.cluster_reasons import hold
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from peerupgrade.errors import RefusedError
from tests.sim.advice.operator import Operator
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import require
from tests.sim.releases.hosts import Hosts
from tests.sim.releases.programs import OLD, Flaw, Programs
from tests.sim.releases.script import Script, draw_agents

_Actor: TypeAlias = Iterator[float]  # it yields how many seconds it waits

_VERSIONS = ("1.0", "2.0", "2.1")
_TICK_S = 0.5
_PATIENCE = 120  # polls, a second apart


class Team(Script):
    """One generated story of an operator, a backup script, a downgrade and two pipelines."""

    def __init__(self, rng: Random, coverage: Coverage, *, tracing: bool = False) -> None:
        config = draw_agents(rng, rng.choice((1, 2, 3)), runs=2, takes_over=1, versions=_VERSIONS)
        super().__init__(Hosts(config, rng, lambda *_: None, tracing=tracing))
        flaws = {one: rng.choice((Flaw.NONE, Flaw.NONE, Flaw.EXITS_AT_ONCE)) for one in (1, 2)}
        self.world.programs = Programs(self.world, rng, flaws, self.world.machines, 5.0)
        self._coverage, self._operator = coverage, Operator(self.world)
        # Until when each owner relies on a hold, on the store's clock, by owner and purpose.
        self._relied_on: dict[tuple[str, str], float] = {}

    def play(self) -> None:
        """Run the story; raise `ViolationError` if one actor undoes the order of another."""
        self.world.narrate("in another cluster, a team works at the same time")
        self._form()
        actors = [self._pipeline(1), self._pipeline(2), self._backups(), self._closing()]
        actors += self._rng.sample([self._downgrade(), self._outage()], self._rng.randint(0, 2))
        due = {actor: self._now_s + self._rng.uniform(0.0, 12.0) for actor in actors}
        while due:
            for actor in [actor for actor, at_s in due.items() if at_s <= self._now_s]:
                if (wait_s := next(actor, None)) is None:
                    del due[actor]
                else:
                    due[actor] = self._now_s + wait_s
                self._check_holds()
            acting = self._record.acting
            self._wait(_TICK_S)
            if self._check_holds() and acting and (self._record.acting or acting) > acting:
                require(f"S90: the version rises in spite of {sorted(self._relied_on)}")
        self._follow_advice_on_holds()

    @property
    def _now_s(self) -> float:
        return self.world.agenda.now_s

    def _check_holds(self) -> bool:
        """Check that every hold that somebody relies on is there, and return whether any is."""
        now_ms, owners = self._operator.state().now_ms, {one.by for one in holds_of(self._record)}
        relying = {owner for (owner, _), until_ms in self._relied_on.items() if now_ms < until_ms}
        if len(relying) > 1:
            self._coverage.note("S90")
        if lost := relying - owners:
            require(f"S90: the hold of {min(lost)} is gone, and nobody has asked for that")
        return bool(relying)

    # --- commands ---------------------------------------------------------------------------------

    def _refusal_of(self, command: Callable[[], None]) -> str:
        """Give a command, and return the rule that refuses it, or "" if it succeeds."""
        try:
            command()
        except RefusedError as refusal:
            return refusal.rule or Rule.UNVERIFIED  # without a rule, the store has not answered
        return ""

    def _insist(self, command: Callable[[], None]) -> _Actor:
        """Repeat a command while the store is down or unverified; nothing else may refuse it."""
        for _ in range(_PATIENCE):
            if (rule := self._refusal_of(command)) != Rule.UNVERIFIED:
                require(f"S91: a command of the guide is refused: {rule}" if rule else None)
                return
            yield 1.0

    def _hold(self, by: str, reason: str, for_s: float = 0.0) -> _Actor:
        def command() -> None:
            until_ms = round(for_s and self._operator.state().now_ms + for_s * 1000)
            self._operator.change_holds(SetHold(by, reason, until_ms))
            self._relied_on[by, reason] = until_ms or inf

        yield from self._insist(command)

    def _release(self, by: str) -> _Actor:
        """Release, and perhaps again, as a script does that has not seen the answer."""
        command = partial(self._operator.change_holds, ReleaseHold(by))
        self._relied_on = {key: end for key, end in self._relied_on.items() if key[0] != by}
        yield from self._insist(command)
        if self._rng.random() < 0.5 and self.world.store.up:
            self._coverage.note("S91")
            before = self._record
            if (rule := self._refusal_of(command)) or self._record != before:
                require(f"S91: a repeated release is refused, or changes something: {rule}")

    # --- the actors -------------------------------------------------------------------------------

    def _closing(self) -> _Actor:
        """An operator holds the version until her work is done."""
        yield from self._hold("ann@desk", "month-end closing")
        yield self._rng.uniform(5.0, 60.0)
        if self._rng.random() < 0.7:  # otherwise she forgets it, and a colleague asks `why`
            yield from self._release("ann@desk")

    def _backups(self) -> _Actor:
        """A script holds the version for five seconds, which the backup often outlasts."""
        for number in range(self._rng.randint(2, 5)):
            by = self._rng.choice((f"ci@runner-{number}", "backup@db"))
            yield from self._hold(by, "backup", 5.0)
            yield self._rng.uniform(1.0, 12.0)
            yield from self._release(by)
            yield self._rng.uniform(0.0, 15.0)

    def _downgrade(self) -> _Actor:
        """An operator lowers the acting version, and then takes a backup under the same name."""
        old, by = self.world.versions[OLD], "bob@desk"
        for _ in range(_PATIENCE):
            if self._record.rollout is None and self.world.command(RequestDowngrade(old, by, "")):
                break
            yield 1.0
        while self._record.downgrade is not None:
            yield _TICK_S
        if not self._record.downgrades:
            return
        self._relied_on[by, "downgrade"] = inf
        yield from self._hold(by, "backup", 3.0)
        yield self._rng.uniform(5.0, 30.0)
        if self._rng.random() < 0.5:  # otherwise he goes home, and a colleague asks `why`
            yield from self._release(by)

    def _outage(self) -> _Actor:
        self.world.store.up = False
        yield 3.0
        self.world.store.restart()
        self.world.network.resubscribe(*self._machines)

    def _pipeline(self, release: int) -> _Actor:
        """Start a rollout and wait for it. After any failure, roll back that very version."""
        version, by = self.world.versions[release], f"pipeline-{release}"
        reaction = self._rng.choice((OnUnhealthy.PAUSE, OnUnhealthy.ALL))
        start = StartRollout(version, by, "", Strategy(soak_ms=2000, on_unhealthy=reaction))
        attempts = _PATIENCE if self._rng.random() < 0.5 else 1  # it may wait for its turn
        for _ in range(attempts):
            rule = self._refusal_of(partial(self._operator.order, start))
            if rule not in (Rule.ROLLOUT_UNDER_WAY, Rule.UNVERIFIED):
                break
            yield 1.0
        for _ in range(0 if rule else _PATIENCE):
            rollout = self._record.rollout
            if rollout is None or rollout.by != by or rollout.pause is not None:
                break
            yield 1.0
        end = self._record.rollout_end
        if rule or not (end and end.version == version and end.has_succeeded):
            for _ in range(2):  # the failure handler is repeated, too
                yield self._rng.uniform(0.0, 5.0)
                self._handle_failure(by, version)

    def _handle_failure(self, by: str, version: Version) -> None:
        abort, before = AbortRollout(by, rollback=True, version=version, owner=by), self._record
        latest = before.rollout or before.rollout_end
        self._refusal_of(partial(self._operator.order, abort))
        if latest is None or self._record.rollout == before.rollout:
            return
        if latest.version != version:
            require(f"S90: {by} has rolled back the rollout to {latest.version}")
        if latest.rollback and before.rollout is not None:
            require("S91: a repeated abort has changed the rollback")

    def _follow_advice_on_holds(self) -> None:
        """Let somebody end each hold that is left, with the command that `why` names."""
        self._run_until(lambda: self._operator.state().verified)
        name = self._rng.choice(("ann@desk", "backup@db", "eve@home"))
        reader = Operator(self.world, name=name)
        for blocker in [one for one in reader.why().blockers if one.code is hold.code]:
            parts = (part for way in blocker.ways for part in (way, *way.then))
            release = next((part for part in parts if part.act == Act.RELEASE), None)
            if release is not None and blocker.evidence in self._advised(reader):
                self._coverage.note("S92")
                reader.follow(blocker.code, release)
                if blocker.evidence in self._advised(reader):
                    require(f"S92: {name} has followed the advice, and still: {blocker.evidence}")

    def _advised(self, reader: Operator) -> set[str]:
        return {blocker.evidence for blocker in reader.why().blockers}
