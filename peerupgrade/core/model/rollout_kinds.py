"""What a rollout does on the nodes (its kind), and where it is heading (its phase).

Theory of operation: the stored rollout has one flag for each feature that was added over time,
because older releases must keep reading it. Rules never test these flags. They ask for `kind` and
`phase`, and decide with a `match` that has no default case. So whoever adds a kind or a phase gets
a list of all the rules that must learn of it from the type checker.
"""

from __future__ import annotations

from enum import StrEnum

RESTART = "restart"  # the task that every node knows


class RolloutKind(StrEnum):
    """What a rollout does on each node."""

    UPGRADE = "upgrade"
    PREPARATION = "preparation"  # gets a release ready, and takes no node down
    RESTART = "restart"
    TASK = "task"  # runs a command of the node's settings
    DOWNGRADE = "downgrade"  # installs an older release; `peerupgrade rollback` starts it

    @property
    def keeps_versions(self) -> bool:
        """True if the nodes run a task, and each keeps the release that it has."""
        match self:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return True
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION | RolloutKind.DOWNGRADE:
                return False

    @property
    def can_be_rolled_back(self) -> bool:
        """True if it brings a newer release, which can be taken back until that is in use."""
        match self:
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return True
            case RolloutKind.RESTART | RolloutKind.TASK | RolloutKind.DOWNGRADE:
                return False

    @property
    def obeys_freezes(self) -> bool:
        """True if a freeze stops it. The way back from a bad release must always be open."""
        match self:
            case RolloutKind.DOWNGRADE:
                return False  # mutant: way back frozen
            case (
                RolloutKind.UPGRADE
                | RolloutKind.PREPARATION
                | RolloutKind.RESTART
                | RolloutKind.TASK
            ):
                return True


class RolloutPhase(StrEnum):
    """Where a rollout is heading. A pause does not change that."""

    PREPARING = "preparing"  # a downgrade that has not lowered the acting version yet
    RUNNING = "running"
    PROBATION = "probation"  # all nodes have the release, whose provisional behaviour is tried
    ROLLING_BACK = "rolling_back"  # every node gets back what it had before this rollout
    ABORTED = "aborted"  # it ends with the node upgrades that have begun

    @property
    def goes_forward(self) -> bool:
        """True unless the rollout was given up."""
        match self:
            case RolloutPhase.PREPARING | RolloutPhase.RUNNING | RolloutPhase.PROBATION:
                return True
            case RolloutPhase.ROLLING_BACK | RolloutPhase.ABORTED:
                return False

    @property
    def is_careful(self) -> bool:
        """True if the strategy's waits and checks apply. A rollback ends an incident at once."""
        match self:
            case RolloutPhase.ROLLING_BACK:
                return False
            case (
                RolloutPhase.PREPARING
                | RolloutPhase.RUNNING
                | RolloutPhase.PROBATION
                | RolloutPhase.ABORTED
            ):
                return True


def derive_kind(task: str, *, downgrade: bool, prepare_only: bool) -> RolloutKind:
    """Return the kind that the stored fields describe."""
    if task:
        return RolloutKind.RESTART if task == RESTART else RolloutKind.TASK
    if downgrade:
        return RolloutKind.DOWNGRADE
    return RolloutKind.PREPARATION if prepare_only else RolloutKind.UPGRADE


def derive_phase(
    *, aborted: bool, rollback: bool, on_probation: bool = False, lowers_later: bool = False
) -> RolloutPhase:
    """Return the phase that the stored fields describe."""
    if aborted:
        return RolloutPhase.ABORTED
    if rollback:
        return RolloutPhase.ROLLING_BACK
    if lowers_later:
        return RolloutPhase.PREPARING
    return RolloutPhase.PROBATION if on_probation else RolloutPhase.RUNNING
