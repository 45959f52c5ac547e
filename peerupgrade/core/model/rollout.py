"""Rollouts and the node upgrades in them, as part of the cluster record."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from functools import cached_property
from typing import Annotated

from msgspec import Struct

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import ANY
from peerupgrade.core.model.notes import is_prepare_note
from peerupgrade.core.model.rollout_kinds import (
    RolloutKind,
    RolloutPhase,
    TurnKind,
    derive_kind,
    derive_phase,
)
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Strategy
from peerupgrade.core.model.versions import Version

# Begins the id of a turn that a node gives itself. No master has the epoch 0, so such a turn sorts
# before every rollout, and is never taken for the work of one.
CATCH_UP_TURN = "0."


class TurnStep(StrEnum):
    """The steps of one node's upgrade, such as drain and install, in their order."""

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
    """The progress of a node's upgrade, which the node saves to disk before it acts on it.

    Attributes:
        turn: The id of the turn.
        version: The version to install.
        before: The version that was installed before.
        attempt: Begins at 1. It grows with each retry of a failed step, and when the node begins to
            return to the last good release.
        note: The output of the step, or why it failed.
        restores: Whether the node goes back to `version`, in a rollback or a downgrade.
        partly_installed: Whether an installation has begun and was not completed. Any version may
            be on the disk then, or none, whatever the node reports.
        task: The task, such as `restart`, that runs instead of an installation. The node then keeps
            `version`, and `before` is still what its last upgrade has replaced.
        undo_began: None unless the node has begun to undo an installation whose release never
            served (R43). The value is the number of times that operators had interrupted this
            upgrade when the undoing began. Only a further interruption stops the undoing.
        repeated_attempt: The attempt in which an interrupted installation was repeated although its
            version was there already (R66); otherwise 0.
        stops_first: Whether the running program is stopped before its successor starts, even on a
            node that lets releases take over. A broken program may hold what its successor needs.
        verify_failure: Why the verify step has failed, until it has succeeded for some release.
        has_had: Whether the node of a prepare step has run `version` before (R76). It is set only
            if that step was skipped for this reason, or has failed.
        replaces_half: Whether the node is replacing a partial install, so that `before` must not
            serve (R66).
        skipped_prepare: Whether the node installs a release that it has had without preparing it,
            and that release has yet to come up (R76).
        may_return: Whether `before` had not failed on this node when it began to go back, so that
            it is worth restoring if the older release fails and nobody serves (R82).
        gave_up: Whether the node has abandoned the turn by itself, for lack of a store (R83).
        is_unprepared: Whether the node goes back without a successful prepare step, so that it
            installs whatever is on its disk (R76). Unlike `skipped_prepare`, it outlasts the turn.
        install_failed: Whether an install step has failed, and none has succeeded since (R66).
    """

    turn: str
    version: Version
    before: Version
    step: TurnStep = TurnStep.DRAIN
    state: TurnState = TurnState.RUNNING
    attempt: int = 1
    note: str = ""
    restores: bool = False
    partly_installed: bool = False
    task: str = ""
    undo_began: int | None = None
    repeated_attempt: int = 0
    stops_first: bool = False
    verify_failure: str = ""
    has_had: bool = False
    replaces_half: bool = False
    skipped_prepare: bool = False
    may_return: bool = False
    gave_up: bool = False
    is_unprepared: bool = False
    install_failed: Annotated[bool, ANY] = False

    @property
    def kind(self) -> TurnKind:
        """What the node does in this turn."""
        return TurnKind.of(self.task)

    @property
    def change_text(self) -> str:
        """The versions of the turn for a message: "from 1.0 to 2.0", or only "to 2.0".

        A node whose installation has failed still reports the release to which it returns.
        """
        is_same = self.before.is_same_build(self.version)
        return f"to {self.version}" if is_same else f"from {self.before} to {self.version}"

    @property
    def is_out_of_service(self) -> bool:
        """True during the steps of a node upgrade in which the member must not serve (R26)."""
        between = (TurnStep.LEAVE, TurnStep.INSTALL, TurnStep.RESTART, TurnStep.VERIFY)
        return self.state is not TurnState.ENDED and self.step in between

    @property
    def awaits_preparation(self) -> bool:
        """True if the node has not begun its current step, because it prepares first (R76)."""
        return is_prepare_note(self.note)

    @property
    def has_installed(self) -> bool:
        """True while the node starts and verifies a release that its install step has completed."""
        return self.step in (TurnStep.RESTART, TurnStep.VERIFY)

    @property
    def is_over(self) -> bool:
        """True once this node upgrade has ended, even if the node gets no work yet ("drained")."""
        return self.state in (TurnState.ENDED, TurnState.DRAINED)

    @property
    def is_restoring(self) -> bool:
        """True if the node is being returned to an earlier version instead of upgraded.

        A turn that installs a lower version does so even if `restores` is not set.
        """
        return self.restores or (not self.kind.keeps_version and self.version < self.before)

    @property
    def is_undoing(self) -> bool:
        """True while the node reinstalls its old release, because the new one never took over.

        The old release has kept serving all along, and must be on the disk for the next start
        (R43).
        """
        return self.undo_began is not None and self.partly_installed

    @property
    def catches_up(self) -> bool:
        """True until a host has ended the turn that it has given itself (R84, R100)."""
        return self.turn.startswith(CATCH_UP_TURN) and self.undo_began is None and not self.is_over

    @property
    def needs_second_turn(self) -> bool:
        """True if the node went back unprepared, and the release has not come up (R76).

        Its prepare step was skipped, or has failed.
        """
        has_failed = self.is_unprepared and self.step is not TurnStep.UNDRAIN
        is_unprepared = self.skipped_prepare or has_failed
        return is_unprepared and self.is_restoring and self.state is TurnState.DRAINED

    def is_partly_installed(self, installed: Version) -> bool:
        """True if the install step has not succeeded, and no complete release is installed."""
        # The step may have copied half of the files before it would have changed the version.
        if self.install_failed:  # mutant: R66 failed
            return True
        is_back = installed.is_same_build(self.version)
        if self.replaces_half and self.step in (TurnStep.LEAVE, TurnStep.INSTALL):
            return not is_back
        has_begun = self.step is TurnStep.INSTALL and self.partly_installed
        is_whole = installed.is_same_build(self.before) or (self.is_undoing and is_back)
        return has_begun and not is_whole

    def is_abandoned(self, turn: Turn | None) -> bool:
        """True if this turn was abandoned, so the node should serve without finishing it."""
        if self.gave_up:
            return True
        if self.catches_up:  # an order takes over, unless the installation has begun
            return turn is not None and self.step is TurnStep.DRAIN
        # Without an order, nobody could retry a step that fails.
        if turn is None or turn.id != self.turn:
            return not (self.is_undoing and self.state is TurnState.RUNNING)
        if self.is_undoing and turn.interrupts == self.undo_began:
            return False
        return turn.abandoned and not (turn.restores and self.is_restoring)

    def is_installed(self, installed: Version) -> bool:
        """True if `installed` is the version that this node upgrade is to reach.

        In an upgrade, a version newer than the target also counts. A rollback needs exactly the
        build that it installs.
        """
        if self.is_restoring:
            return installed.is_same_build(self.version)
        return installed.satisfies(self.version)


# Every node receives and keeps all turns of a wave, so they are short and not scanned for cycles.
class Turn(Struct, frozen=True, omit_defaults=True, gc=False):
    """The master's order, in a rollout, that one member upgrade now or get the release ready.

    For an upgrade, the rollout holds a slot.

    Attributes:
        id: Identifies this order. The ids of later orders have higher numbers.
        attempt: Grows when an operator retries. A step that failed in an earlier attempt then runs
            again.
        abandoned: Whether the member returns to service without the upgrade.
        restores: Whether the member goes back to an earlier release. If `abandoned` is set as well,
            `version` is the rejected release, and the member installs the last good one.
        interrupts: How often an operator has asked to end the running step.
        task: The task, such as `restart`, that runs instead of an installation; otherwise "".
        as_is: Whether an operator lets the member return with its partial install (R66).
    """

    id: str
    node: str
    version: Version
    at_ms: int
    attempt: int = 1
    abandoned: bool = False
    interrupts: int = 0
    restores: bool = False
    task: str = ""
    as_is: Annotated[bool, ANY] = False

    @property
    def kind(self) -> TurnKind:
        """What the node does in this turn."""
        return TurnKind.of(self.task)


class Rollout(Struct, frozen=True, dict=True):  # `dict` for its cached properties
    """An upgrade of all members, node by node, which the master drives.

    Code that makes decisions uses the properties `kind` and `phase`, and not the flags below.

    Attributes:
        version: The version to install on every member.
        preparing: The preparations that run or have failed. Their members keep serving.
        prepare_only: Whether the rollout ends once every member has prepared.
        stages_done: How many stages are over.
        on_probation: Whether all members have the version, and only its probation is left.
        skipped: The members that keep their version.
        failed: The members that the rollout itself has skipped after a failure, since it was last
            resumed.
        rolling_back: The members that return to the last good release because they became
            unhealthy. The acting version cannot rise until the rollout ends.
        pause: While it is set, no node upgrade begins. Running ones continue.
        aborted: Whether the rollout ends as soon as the running node upgrades have ended.
        rollback: Whether all members return to the last good release. The acting version cannot
            rise until the rollout ends.
        cause: Why the rollout is rolled back, if it has decided that itself.
        turns_done, turns_duration_ms: The number and total duration of the node upgrades that were
            completed without a retry.
        task: What every member runs instead of an installation, such as `restart`; "" if `version`
            is installed. Members keep their versions, so a task never keeps the acting version from
            rising.
        downgrade: Whether the members get an older version than they have. The acting version
            cannot rise until the rollout ends.
        lowers_later: Whether a downgrade waits for the members to prepare before it lowers the
            acting version (R45).
        converts_back: Whether a downgrade converts documents in newer formats back.
        task_given_up: The members on which the task was begun, but not completed. Their own reports
            do not tell them apart from the members that are done.
        excused: The members whose failure is not blamed on the new release (R65), because they were
            not healthy at the first turn, or an operator has resumed in spite of them. It is None
            until the first turn.
        continues: The id of the aborted rollout of the same version that came before, or "". The
            members that it has upgraded are judged as if this one had done so.
        last_good: The release that a rollback installs; see `good_release`. It is None in tasks and
            downgrades.
        failing_before: The members whose failed requests and crashes are not blamed on the new
            release (R69), for the same reasons as in `excused`. It is None at the same times.
        others_coped: Whether the other members stayed healthy in every turn whose program was seen
            to be down (R77). It is None until such a turn has been completed.
        prepare_waived: The members that an operator has told to go back without their prepare step,
            which has failed (R76).
        is_ordered: Whether a person has ordered the rollback, and not a pipeline or the master.
            It is None if only `cause` can tell.
        may_get_bake: Whether nobody has chosen a bake time, so that a migration brings one.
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
    prepare_only: bool = False
    stages_done: int = 0
    on_probation: bool = False
    task: str = ""
    downgrade: bool = False
    lowers_later: bool = False
    task_given_up: tuple[str, ...] = ()
    excused: tuple[str, ...] | None = None
    continues: str = ""
    last_good: Version | None = None
    failing_before: tuple[str, ...] | None = None
    others_coped: bool | None = None
    converts_back: bool = False
    prepare_waived: tuple[str, ...] = ()
    aborted_by: str = ""  # who owns the hold that the abort may cause
    is_ordered: Annotated[bool | None, ANY] = None
    may_get_bake: Annotated[bool, ANY] = False

    @cached_property
    def kind(self) -> RolloutKind:
        """What the rollout does on each node, such as an upgrade, a downgrade or a restart."""
        return derive_kind(self.task, downgrade=self.downgrade, prepare_only=self.prepare_only)

    @cached_property
    def phase(self) -> RolloutPhase:
        """The phase of the rollout: preparing, running, on probation, rolling back or aborted."""
        return derive_phase(
            aborted=self.aborted,
            rollback=self.rollback,
            on_probation=self.on_probation,
            lowers_later=self.lowers_later,
        )

    @property
    def takes_all_back(self) -> bool:
        """True during a rollback of all members, and during a downgrade that was not aborted."""
        is_downgrade = self.kind is RolloutKind.DOWNGRADE and self.phase.goes_forward
        return is_downgrade or self.phase is RolloutPhase.ROLLING_BACK

    @property
    def rolls_back_unattended(self) -> bool:
        """True during a rollback that no person has ordered, so that nobody may be watching."""
        is_ordered = not self.cause if self.is_ordered is None else self.is_ordered
        return self.phase is RolloutPhase.ROLLING_BACK and not is_ordered

    @property
    def holds_raise(self) -> bool:
        """True while this rollout keeps a rise of the acting version from beginning.

        A rise begins by barring older releases from joining. That step is needed for a probation,
        so a rollout does not prevent it merely by being on probation. `commit.lua` has the same
        rule.
        """
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return False
            case RolloutKind.DOWNGRADE:
                # Members still have the newer release, so the version would rise again at once
                # (R41).
                return True  # mutant: R41 held
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return self._upgrade_holds_raise

    @property
    def _upgrade_holds_raise(self) -> bool:
        # During a pause or a node's rollback, the old release must still be able to return.
        has_pause = self.pause is not None or self.strategy.canary > 0  # mutant: review raise
        if has_pause or bool(self.rolling_back):  # mutant: return raise
            return True
        match self.phase:
            case RolloutPhase.ROLLING_BACK | RolloutPhase.ABORTED:
                return True
            case RolloutPhase.PROBATION:
                return False
            case RolloutPhase.PREPARING | RolloutPhase.RUNNING:
                # A raise would lock out the old release before the rollout has finished judging the
                # new one.
                return self.strategy.delays_raise  # mutant: bake raise

    @property
    def title(self) -> str:
        """The name of the rollout in messages, such as "the rollout to 2.0"."""
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return f"the task {self.task!r}"
            case RolloutKind.DOWNGRADE:
                return f"the downgrade to {self.version}"
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return f"the rollout to {self.version}"

    @property
    def mark(self) -> str:
        """The words, such as "have 2.0", that describe the members this rollout is done with."""
        if self.kind.keeps_versions:
            return f"are done with {self.task!r}"
        return f"have {self.version}"

    def count_text(self, number: int, noun: str) -> str:
        """Say how many nodes or members the rollout has finished, as in "1 node has 2.0"."""
        if number != 1:
            return f"{number} {noun}s {self.mark}"
        if self.kind.keeps_versions:
            return f"1 {noun} is done with {self.task!r}"
        return f"1 {noun} has {self.version}"

    def result_text(self, installed: Version) -> str:
        """Say what the rollout has done to a node, as in "was upgraded to 2.0"."""
        match self.kind:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return f"has run {self.task!r}"
            case RolloutKind.DOWNGRADE:
                return f"was downgraded to {installed}"
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return f"was upgraded to {installed}"

    def turn_of(self, node_id: str) -> Turn | None:
        """Return this member's turn; None unless it is in progress."""
        return self._turns.get(node_id)

    def preparation_of(self, node_id: str) -> Turn | None:
        """Return this member's prepare step if it is in progress or has failed; otherwise None."""
        return self._preparations.get(node_id)

    @cached_property
    def skipped_set(self) -> frozenset[str]:
        """The skipped members as a set, because there may be thousands to look up."""
        return frozenset(self.skipped)

    @cached_property
    def rolling_back_set(self) -> frozenset[str]:
        """The names of members that are rolled back while the rest of the rollout goes on."""
        return frozenset(self.rolling_back)

    @cached_property
    def _turns(self) -> Mapping[str, Turn]:
        return {turn.node: turn for turn in self.turns}

    @cached_property
    def _preparations(self) -> Mapping[str, Turn]:
        return {turn.node: turn for turn in self.preparing}


class EndedRollout(Struct, frozen=True):
    """The summary of a rollout that has ended: its version, its times, and how it ended.

    Attributes:
        all_left_out: Whether every member that it was to change was skipped, or has failed.
        last_good: The last good release before this rollout.
        given_up: The releases that this rollout or earlier ones have rejected; see `good_release`.
        removed: The releases that rollbacks have removed. It is None if only the fields of this
            rollout can tell.
        was_held: Whether a hold has kept the cluster from rising to such a release. If that hold is
            gone, an operator has ended it, and the master sets no other.
        others_coped: As in `Rollout`. If this rollout has shown nothing, it is that of the last.
        unprepared: The members that have gone back without their prepare step (R76).
        by: The operator who has started it; "" if that is unknown.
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
    task: str = ""
    downgrade: bool = False
    all_left_out: bool = False
    continues: str = ""
    last_good: Version | None = None
    given_up: tuple[Version, ...] = ()
    was_held: bool = False
    others_coped: bool | None = None
    unprepared: tuple[str, ...] = ()
    by: str = ""
    aborted_by: str = ""
    removed: Annotated[tuple[Version, ...] | None, ANY] = None

    @property
    def kind(self) -> RolloutKind:
        """What the rollout did on each node, such as an upgrade, a downgrade or a restart."""
        return derive_kind(self.task, downgrade=self.downgrade, prepare_only=self.prepare_only)

    @property
    def phase(self) -> RolloutPhase:
        """The phase in which the rollout ended: running, rolling back or aborted."""
        return derive_phase(aborted=self.aborted, rollback=self.rollback)

    @property
    def has_succeeded(self) -> bool:
        """True if the rollout has installed its release, and was not aborted or rolled back."""
        return self.phase.goes_forward and not (self.prepare_only or self.all_left_out)

    @classmethod
    def of(cls, rollout: Rollout, now_ms: int, *, all_left_out: bool) -> EndedRollout:
        """Summarize a rollout that ends now, for the cluster record.

        `all_left_out` says that every member that the rollout was to change was skipped, or has
        failed.
        """
        shared = set(cls.__struct_fields__) & set(Rollout.__struct_fields__)
        kept = {name: getattr(rollout, name) for name in shared}
        return cls(**kept, ended_at_ms=now_ms, all_left_out=all_left_out)
