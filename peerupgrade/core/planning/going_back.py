"""Chooses what the orders `rollback` and `downgrade start` mean in a cluster's present state.

Theory of operation: an operator says only where to go back to, if even that. Usually a rollout then
installs that release; see `core/rollout/rollback_command.py`. But only their platform can replace
ephemeral members, and it cannot while the cluster refuses the older release. So if all newer
members are ephemeral, the order only lowers the acting version.

Pipelines repeat their commands. A repetition changes nothing, and follows the earlier order.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec import Struct

from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.rollout import EndedRollout, Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutOutcome, RolloutPhase
from peerupgrade.core.model.rollout_options import DEFAULT_STRATEGY
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout.progress import outcome
from peerupgrade.core.rollout.rollback import rollback_target
from peerupgrade.core.rollout.rollback_command import (
    StartDowngrade,
    as_rollback,
    repeated_rollout,
    rollout_obstacles,
)
from peerupgrade.errors import ConfigError

_ON_REPETITION = (Rule.ROLLOUT_UNDER_WAY, Rule.NOTHING_TO_DO, Rule.EPHEMERAL)


class Course(Struct, frozen=True):
    """What the order `rollback` does.

    Attributes:
        installs: Whether a rollout installs the release. Otherwise only the acting version falls.
        is_lowered: Whether an earlier order has done the latter already, or has asked for it.
        repeats: The rollout that does the former already, or has done it.
    """

    installs: bool = True
    is_lowered: bool = False
    repeats: Rollout | EndedRollout | None = None


def default_version(snapshot: Snapshot) -> Version:
    """Return the version to go back to if the operator has named none, or raise `ConfigError`."""
    target = rollback_target(snapshot) if is_formed(snapshot) else None
    if is_formed(snapshot) and (gone := _rolled_back_by_itself(snapshot, target)):
        further = f"peerupgrade rollback {target or 'VERSION'} --wait"
        raise ConfigError(
            f"{gone} is gone already, because its rollout was rolled back automatically; nothing"
            " was changed",
            hint=f"to go back even further, name the version: {further}",
        )
    if target is None:
        acting = snapshot.record.acting if snapshot.record is not None else None
        raise ConfigError(
            f"the cluster knows no version before {acting or 'its first one'}",
            hint="name one: peerupgrade rollback VERSION --wait",
        )
    return target


def _rolled_back_by_itself(snapshot: FormedSnapshot, target: Version | None) -> Version | None:
    """Return the release that an automatic rollback has removed, if nothing has happened since.

    Whoever answers the alarm means that release. The default would be the release before the one
    that works.
    """
    record, last = snapshot.record, snapshot.record.rollout_end
    if record.rollout or not (last and last.phase is RolloutPhase.ROLLING_BACK and last.cause):
        return None
    latest = record.upgrade or record.completion
    if latest is not None and latest.started_at_ms > last.ended_at_ms:
        return None  # another release was deployed since, without a rollout
    if any(member.installed >= last.version for member in snapshot.members.values()):
        return None  # the rollback has missed a member, which the default takes back
    if target and as_rollback(snapshot, StartDowngrade(target, "")) is not None:
        return None  # a member still has a partial installation
    return last.version


def course_of(
    snapshot: Snapshot, command: StartDowngrade, *, is_named: bool, is_lowered: bool
) -> Course:
    """Return what `rollback` does.

    `is_named` says that the operator has named the version. Without that, the acting version never
    falls alone, because repeating such an order would go back further each time. `is_lowered` is
    the result of `has_gone_back`.
    """
    if not is_formed(snapshot):
        return Course()
    rules = [one.rule for one in rollout_obstacles(snapshot, command)]
    is_repetition = bool(rules) and rules[0] in _ON_REPETITION
    repeats = repeated_rollout(snapshot, command) if is_repetition else None
    has_newer_containers = Rule.EPHEMERAL in rules
    # The platform may have deployed the older release since. Hosts are left to their rollout.
    are_replaced = rules == [Rule.NOTHING_TO_DO] and not repeats and _are_all_ephemeral(snapshot)
    if is_named and is_lowered and (has_newer_containers or are_replaced):
        return Course(installs=False, is_lowered=True)
    if is_named and has_newer_containers and command.version < snapshot.record.acting:
        return Course(installs=False)
    return Course(repeats=repeats or (_upgrade_to(snapshot, command) if is_repetition else None))


def _are_all_ephemeral(snapshot: Snapshot) -> bool:
    return all(member.ephemeral for member in snapshot.members.values())


def _upgrade_to(snapshot: FormedSnapshot, command: StartDowngrade) -> Rollout | EndedRollout | None:
    """Return the current or last rollout if it installs that release, as `upgrade start` can."""
    running, last = snapshot.record.rollout, snapshot.record.rollout_end
    if running is None:
        is_done = last and last.version == command.version and outcome(last) is RolloutOutcome.DONE
        return last if is_done else None
    installs = running.kind in (RolloutKind.UPGRADE, RolloutKind.DOWNGRADE)
    is_same = running.version == command.version and running.phase.goes_forward
    covers_all = running.skipped_set <= {*command.skip, *running.failed}
    return running if installs and is_same and covers_all else None


def is_only_abort(snapshot: Snapshot, command: StartDowngrade) -> bool:
    """True if the order does no more than `upgrade abort --rollback`, which needs fewer rights."""
    running = snapshot.record.rollout if snapshot.record is not None else None
    if not is_formed(snapshot) or running is None or running.takes_all_back:
        return False
    is_plain = not command.skip and command.strategy == DEFAULT_STRATEGY
    return is_plain and as_rollback(snapshot, command) is not None


def has_gone_back(snapshot: Snapshot, version: Version) -> bool | None:
    """True if a downgrade to `version` awaits the master, or has happened and is still in force.

    None means that only the history can tell; see `was_lowered_last`.
    """
    if not is_formed(snapshot):
        return False
    record = snapshot.record
    if record.downgrade is not None:
        return record.downgrade.version == version
    if not snapshot.verified or record.acting != version:
        return False
    if record.converting_back_from is not None:
        return True
    may_rise = not holds_of(record) and (record.upgrade is not None or record.is_raising)
    # The cluster may also have risen to this version since its last downgrade.
    return False if may_rise or not record.downgrades else None


def was_lowered_last(history: Iterable[Mapping[str, str]]) -> bool | None:
    """True if the acting version's latest change was a downgrade; None if no entry changes it."""
    changes = (one for one in history if one.get("before", "") != one.get("after", ""))
    latest = next(changes, None)
    return None if latest is None else latest["kind"] == DecisionKind.LOWERED
