"""Rollouts and the node upgrades in them, as part of the cluster record."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from functools import cached_property
from typing import Annotated

from msgspec import Struct

from peerupgrade.core.model import levels
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.rollout_kinds import (
    RolloutKind,
    RolloutPhase,
    derive_kind,
    derive_phase,
)
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Strategy
from peerupgrade.core.model.versions import Version


class TurnStep(StrEnum):
    """Steps of a node upgrade, in this order."""

    PREPARE = "prepare"  # while the node serves, before any member of the rollout is drained
    DRAIN = "drain"  # stop sending new work to the node
    LEAVE = "leave"  # stop operating, and report that to the store
    INSTALL = "install"
    RESTART = "restart"
    VERIFY = "verify"
    RETURN = "return"  # be admitted with the new version, and operate
    UNDRAIN = "undrain"


class TurnState(StrEnum):
    """State of the current step of a node upgrade."""

    RUNNING = "running"
    WAITING = "waiting"  # for an operator to do it
    FAILED = "failed"
    UNKNOWN = "unknown"  # interrupted, and its result cannot be determined
    ENDED = "ended"  # the whole upgrade is complete
    DRAINED = "drained"  # the upgrade has ended, and the node is still drained


class TurnProgress(Struct, frozen=True):
    """Progress of a node upgrade. A node saves it to disk before it acts on it.

    Attributes:
        turn: id of the `Turn`.
        version: to install.
        before: the version installed before.
        step, state: current step.
        attempt: 1, and one more for each retry of a failed step, and when it begins to restore.
        note: output of the step, or why it failed.
        restores: whether `version` is what the node had before its upgrade in this rollout.
        partly_installed: whether an installation has begun and was not completed. Any version may
            be on the disk then, or none, whatever the node reports.
        task: as in `Rollout`. The node then keeps `version`, and `before` is still what its last
            upgrade has replaced.
        undo_began: set once the node undoes an abandoned installation whose release has never
            served (R43). It is the number of `Turn.interrupts` at that moment, because only a
            further one gives up the undo as well.
    """

    turn: str
    version: Version
    before: Version
    step: TurnStep = TurnStep.DRAIN
    state: TurnState = TurnState.RUNNING
    attempt: int = 1
    note: str = ""
    restores: Annotated[bool, levels.ANY] = False
    partly_installed: Annotated[bool, levels.ANY] = False
    task: Annotated[str, levels.TASKS] = ""
    undo_began: Annotated[int | None, levels.ANY] = None

    @property
    def is_out_of_service(self) -> bool:
        """True during the steps in which the member must not serve (R26)."""
        between = (TurnStep.LEAVE, TurnStep.INSTALL, TurnStep.RESTART, TurnStep.VERIFY)
        return self.state is not TurnState.ENDED and self.step in between

    @property
    def is_over(self) -> bool:
        """True once the rollout no longer waits for the member."""
        return self.state in (TurnState.ENDED, TurnState.DRAINED)

    @property
    def is_restoring(self) -> bool:
        """True if an earlier version is brought back; release 0.1 shows that only by the order."""
        return self.restores or (not self.task and self.version < self.before)

    @property
    def is_undoing(self) -> bool:
        """True until the release that has served all the time is installed again (R43)."""
        return self.undo_began is not None and self.partly_installed

    def is_abandoned(self, turn: Turn | None) -> bool:
        """True if the node is to return without this version; `turn`: its turn now, if any."""
        if turn is None or turn.id != self.turn:  # nobody could retry a step that fails
            return not (self.is_undoing and self.state is TurnState.RUNNING)
        if self.is_undoing and turn.interrupts == self.undo_began:
            return False
        return turn.abandoned and not (turn.restores and self.is_restoring)

    def is_installed(self, installed: Version) -> bool:
        """True if the installed version is the wanted one; restoring needs exactly that build."""
        if self.is_restoring:
            return installed.is_same_build(self.version)
        return installed.satisfies(self.version)


class Turn(Struct, frozen=True):
    """The upgrade of one member in a rollout, for which it holds a slot; or its preparation.

    Attributes:
        id: unique; the epoch and revision in which the turn was given, and its number there.
        attempt: a failed step of an earlier attempt runs again.
        abandoned: whether the member returns without the upgrade.
        restores: whether the member gets back what it had before its upgrade in this rollout. If
            the turn is abandoned, too, it restores only what it has changed itself.
        interrupts: how often an operator has asked to end the running step.
        task: as in `Rollout`.
    """

    id: str
    node: str
    version: Version
    at_ms: int
    attempt: int = 1
    abandoned: bool = False
    interrupts: int = 0
    restores: Annotated[bool, levels.ANY] = False
    task: Annotated[str, levels.TASKS] = ""


class Rollout(Struct, frozen=True, dict=True):  # `dict` for its cached properties
    """An upgrade of all members that the master drives.

    Rules ask for `kind` and `phase`, never for the flags that these are derived from.

    Attributes:
        id: unique.
        version: to install on every member.
        turns: node upgrades under way.
        preparing: members that prepare the version now, or have failed to. They need no slot.
        prepare_only: whether the rollout ends once every member has prepared.
        stages_done: how many stages of the strategy are over.
        on_probation: whether all members have the version, and only the probation is left.
        skipped: members that keep their version.
        failed: members that the rollout itself has skipped since it was last resumed.
        rolling_back: members that return to their previous version because they became unhealthy.
            The acting version is held until the rollout ends.
        pause: no turn begins while it is set; running ones continue.
        aborted: whether the rollout ends with the running turns.
        rollback: whether all upgraded members return to their previous version. The acting version
            is held until the rollout ends.
        cause: why it is rolled back, if the rollout itself decided that.
        turns_done, turns_duration_ms: number and total duration of turns that were completed
            without a retry.
        task: what every member runs instead of an installation, such as `restart`; "" if `version`
            is installed. Members keep their versions, so it holds no raise.
        downgrade: whether the members get an older version than they have. The acting version is
            held until the rollout ends.
        lowers_later: whether a downgrade waits for the members to prepare before it lowers the
            acting version (R45). It needs protocol level 4.
    """

    id: str
    version: Version
    by: str
    reason: str
    started_at_ms: int
    strategy: Strategy = ONE_BY_ONE
    turns: tuple[Turn, ...] = ()
    turn_ended_at_ms: int = 0
    skipped: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    rolling_back: tuple[str, ...] = ()
    pause: Hold | None = None
    aborted: bool = False
    rollback: bool = False
    cause: str = ""
    turns_done: int = 0
    turns_duration_ms: int = 0
    preparing: tuple[Turn, ...] = ()
    prepare_only: Annotated[bool, levels.SCHEDULES] = False
    stages_done: int = 0
    on_probation: bool = False
    task: Annotated[str, levels.TASKS] = ""
    downgrade: Annotated[bool, levels.DOWNGRADE_ROLLOUTS] = False
    lowers_later: Annotated[bool, levels.PREPARED_DOWNGRADES] = False

    @cached_property
    def kind(self) -> RolloutKind:
        """What the rollout does on each node."""
        return derive_kind(self.task, downgrade=self.downgrade, prepare_only=self.prepare_only)

    @cached_property
    def phase(self) -> RolloutPhase:
        """Where the rollout is heading."""
        return derive_phase(
            aborted=self.aborted,
            rollback=self.rollback,
            on_probation=self.on_probation,
            lowers_later=self.lowers_later,
        )

    @property
    def holds_raise(self) -> bool:
        """True while it holds the acting version, and the admission floor below it.

        `commit.lua` has the same rule. A probation does not hold the floor, but needs it.
        """
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return False
            case RolloutKind.DOWNGRADE:
                return True  # mutant: R41 held
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return self._upgrade_holds_raise

    @property
    def _upgrade_holds_raise(self) -> bool:
        has_pause = self.pause is not None or self.strategy.canary > 0  # mutant: review raise
        if has_pause or bool(self.rolling_back):  # mutant: return raise
            return True
        match self.phase:
            case RolloutPhase.ROLLING_BACK | RolloutPhase.ABORTED:
                return True
            case RolloutPhase.PROBATION:
                return False
            case RolloutPhase.PREPARING | RolloutPhase.RUNNING:
                return self.strategy.delays_raise  # mutant: bake raise

    @property
    def title(self) -> str:
        """What operators call it."""
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return f"the task {self.task!r}"
            case RolloutKind.DOWNGRADE:
                return f"the downgrade to {self.version}"
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return f"the rollout to {self.version}"

    @property
    def mark(self) -> str:
        """What is true of the members that it is done with."""
        if self.kind.keeps_versions:
            return f"are done with {self.task!r}"
        return f"have {self.version}"

    def count_text(self, number: int, noun: str) -> str:
        """Say how many nodes or members it is done with, as in "1 node has 2.0"."""
        if number != 1:
            return f"{number} {noun}s {self.mark}"
        if self.kind.keeps_versions:
            return f"1 {noun} is done with {self.task!r}"
        return f"1 {noun} has {self.version}"

    def result_text(self, installed: Version) -> str:
        """Say what it has done on a node that has `installed` now."""
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return f"has run {self.task!r}"
            case RolloutKind.DOWNGRADE:
                return f"was downgraded to {installed}"
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return f"was upgraded to {installed}"

    def turn_of(self, node_id: str) -> Turn | None:
        """Return the member's turn, if it has one."""
        return self._turns.get(node_id)

    def preparation_of(self, node_id: str) -> Turn | None:
        """Return the member's preparation, if it is under way or has failed."""
        return self._preparations.get(node_id)

    @cached_property
    def skipped_set(self) -> frozenset[str]:
        """`skipped` as a set: it may name thousands, and each member is looked up."""
        return frozenset(self.skipped)

    @cached_property
    def rolling_back_set(self) -> frozenset[str]:
        """`rolling_back` as a set."""
        return frozenset(self.rolling_back)

    @cached_property
    def _turns(self) -> Mapping[str, Turn]:
        return {turn.node: turn for turn in self.turns}

    @cached_property
    def _preparations(self) -> Mapping[str, Turn]:
        return {turn.node: turn for turn in self.preparing}


class EndedRollout(Struct, frozen=True):
    """The last rollout that ended; fields as in `Rollout`, at its end.

    Attributes:
        all_left_out: whether every member that it was to change was skipped, or has failed.
    """

    id: str
    version: Version
    started_at_ms: int
    ended_at_ms: int
    aborted: bool = False
    skipped: tuple[str, ...] = ()
    rollback: bool = False
    cause: str = ""
    turns_done: int = 0
    turns_duration_ms: int = 0
    prepare_only: bool = False
    task: Annotated[str, levels.TASKS] = ""
    downgrade: Annotated[bool, levels.DOWNGRADE_ROLLOUTS] = False
    all_left_out: Annotated[bool, levels.ANY] = False

    @property
    def kind(self) -> RolloutKind:
        """What the rollout did on each node."""
        return derive_kind(self.task, downgrade=self.downgrade, prepare_only=self.prepare_only)

    @property
    def phase(self) -> RolloutPhase:
        """Where the rollout was heading at its end."""
        return derive_phase(aborted=self.aborted, rollback=self.rollback)

    @classmethod
    def of(cls, rollout: Rollout, now_ms: int, *, all_left_out: bool) -> EndedRollout:
        """Return what is kept of a rollout that ends now."""
        shared = set(cls.__struct_fields__) & set(Rollout.__struct_fields__)
        kept = {name: getattr(rollout, name) for name in shared}
        return cls(**kept, ended_at_ms=now_ms, all_left_out=all_left_out)
