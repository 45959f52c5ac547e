"""What a rollout does on the nodes (its kind), and where it is heading (its phase).

Theory of operation: the stored rollout has one flag for each feature, and that format is
fixed. Code that makes decisions never tests these flags. It
asks for `kind` and `phase`, and decides with a `match` that has no default case. So whoever adds a
kind or a phase gets a list of all the rules that must learn of it from the type checker.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Literal, TypeAlias

RESTART = "restart"  # the task that every node knows

# The state in which an operator has seen a rollout; see `rollout/named_rollout.py`.
NamedState: TypeAlias = Literal["running", "rolling_back", "ended"]


class RolloutKind(StrEnum):
    """What a rollout does on each node: upgrade, downgrade, restart, run a task, or prepare."""

    UPGRADE = "upgrade"
    PREPARATION = "preparation"  # gets a release ready, and takes no node down
    RESTART = "restart"
    TASK = "task"  # runs a command of the node's settings
    DOWNGRADE = "downgrade"  # installs an older release; `peerupgrade rollback` starts it

    @property
    def keeps_versions(self) -> bool:
        """True for rollouts that only run a task or a restart, and install no other release."""
        match self:
            case RolloutKind.RESTART | RolloutKind.TASK:
                return True
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION | RolloutKind.DOWNGRADE:
                return False

    @property
    def can_be_rolled_back(self) -> bool:
        """True if this kind of rollout brings a newer release, which a rollback could remove.

        That is possible only until the acting version has risen.
        """
        match self:
            case RolloutKind.UPGRADE | RolloutKind.PREPARATION:
                return True
            case RolloutKind.RESTART | RolloutKind.TASK | RolloutKind.DOWNGRADE:
                return False

    @property
    def obeys_freezes(self) -> bool:
        """True if this kind of rollout waits during a freeze.

        A downgrade does not, because it must always be possible to roll back a bad release.
        """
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


class TurnKind(StrEnum):
    """What a node does in its turn. Upgrades, downgrades and rollbacks all install a release."""

    INSTALL = "install"
    RESTART = "restart"
    TASK = "task"

    @classmethod
    def of(cls, task: str) -> TurnKind:
        """Return the kind of a turn from its stored field `task`."""
        if not task:
            return cls.INSTALL
        return cls.RESTART if task == RESTART else cls.TASK

    @property
    def keeps_version(self) -> bool:
        """True if the node has the same release after the turn as before."""
        match self:
            case TurnKind.RESTART | TurnKind.TASK:
                return True
            case TurnKind.INSTALL:
                return False

    @property
    def restarts_program(self) -> bool:
        """True if the restart step replaces the program, instead of running a task's command."""
        match self:
            case TurnKind.INSTALL | TurnKind.RESTART:
                return True
            case TurnKind.TASK:
                return False


class RolloutOutcome(StrEnum):
    """How a rollout has ended. The history and the HTTP API have these values."""

    DONE = "done"
    PREPARED = "prepared"
    ABORTED = "aborted"
    ROLLED_BACK = "rolled back"


class RolloutPhase(StrEnum):
    """The phase of a rollout, such as running or rolling back. A pause does not change it."""

    PREPARING = "preparing"  # a downgrade that has not lowered the acting version yet
    RUNNING = "running"
    PROBATION = "probation"  # all nodes have the release, whose provisional behaviour is tried
    ROLLING_BACK = "rolling_back"  # every node returns to the last good release
    ABORTED = "aborted"  # it ends with the node upgrades that have begun

    @property
    def goes_forward(self) -> bool:
        """True unless the rollout was aborted or is being rolled back."""
        match self:
            case RolloutPhase.PREPARING | RolloutPhase.RUNNING | RolloutPhase.PROBATION:
                return True
            case RolloutPhase.ROLLING_BACK | RolloutPhase.ABORTED:
                return False

    @property
    def is_careful(self) -> bool:
        """True if the waiting times and checks of the rollout's strategy apply in this phase.

        A rollback ignores them, because it should end an incident as fast as possible.
        """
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
    """Return the kind of a rollout, such as upgrade or restart, from its stored flags.

    `task` is what every node runs instead of an installation, such as `restart`, or "" if a release
    is installed. `prepare_only` says that the nodes only get the release ready.
    """
    if task:
        return RolloutKind.RESTART if task == RESTART else RolloutKind.TASK
    if downgrade:
        return RolloutKind.DOWNGRADE
    return RolloutKind.PREPARATION if prepare_only else RolloutKind.UPGRADE


def derive_phase(
    *, aborted: bool, rollback: bool, on_probation: bool = False, lowers_later: bool = False
) -> RolloutPhase:
    """Return the phase of a rollout, such as running or aborted, from its stored flags.

    `on_probation` says that the new version's behaviour is on, but can still be taken back.
    `lowers_later` says that a downgrade is waiting for the members to get the older release ready
    before it lowers the acting version.
    """
    if aborted:
        return RolloutPhase.ABORTED
    if rollback:
        return RolloutPhase.ROLLING_BACK
    if lowers_later:
        return RolloutPhase.PREPARING
    return RolloutPhase.PROBATION if on_probation else RolloutPhase.RUNNING
