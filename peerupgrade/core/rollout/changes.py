"""Functions that return a changed rollout, for both operators' commands and the master."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection
from typing import cast

from msgspec.structs import replace

from peerupgrade.base.reading.declarations import declarations
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, Turn
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Changes, Strategy, option_name
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import FormedSnapshot, RolloutSnapshot, Snapshot
from peerupgrade.core.model.ways import Refusal, fix
from peerupgrade.errors import UnknownMemberError

_UPGRADE_ONLY_OPTIONS = {"bake_ms", "probation_ms", "on_unhealthy"}


def abandon_turn(turn: Turn, *, now: bool = False, restores: bool = False) -> Turn:
    """Return the turn marked as abandoned, so that its member returns to service.

    With `now`, the running step is interrupted. With `restores`, the member first returns to the
    last good release.
    """
    return replace(turn, abandoned=True, interrupts=turn.interrupts + now, restores=restores)


def skip_member(
    snapshot: Snapshot, rollout: Rollout, node: str, *, now: bool = False, restores: bool = False
) -> Rollout:
    """Return the rollout with a member skipped, and with that member's turn abandoned.

    See `abandon_turn` for `now` and `restores`. An unknown node raises `UnknownMemberError`.
    """
    check_member(snapshot, rollout, node)
    turn, skipped = rollout.turn_of(node), tuple(sort_naturally({*rollout.skipped, node}))
    rollout = replace(lift_pause_of(rollout, node), skipped=skipped)
    if turn is None:
        return rollout
    return replace_turn(rollout, abandon_turn(turn, now=now, restores=restores))


def include_again(rollout: Rollout, node: str) -> Rollout:
    """Return the rollout without its notes that a member was skipped, failed or is rolled back."""
    skipped, failed, rolling_back = (
        tuple(name for name in names if name != node)
        for names in (rollout.skipped, rollout.failed, rollout.rolling_back)
    )
    return replace(rollout, skipped=skipped, failed=failed, rolling_back=rolling_back)


def lift_pause_of(rollout: Rollout, node: str) -> Rollout:
    """Return the rollout without its pause if this member's failure has caused the pause."""
    is_cause = rollout.pause is not None and rollout.pause.faulty_node == node
    return replace(rollout, pause=None) if is_cause else rollout


def with_rollout(snapshot: FormedSnapshot, rollout: Rollout) -> RolloutSnapshot:
    """Return a copy of the snapshot in which the given rollout is in progress."""
    begun = snapshot.updated(record=replace(snapshot.record, rollout=rollout))
    return cast("RolloutSnapshot", begun)


def leave_out(snapshot: Snapshot, rollout: Rollout, names: Collection[str]) -> Rollout:
    """Return a new rollout that skips the named members, or raise `UnknownMemberError`."""
    for name in names:
        check_member(snapshot, rollout, name)
    return replace(rollout, skipped=tuple(sort_naturally({*rollout.skipped, *names})))


def changes_of(strategy: Strategy) -> Changes:
    """Return those options of a rollout that differ from their defaults, by name."""
    default = dataclasses.asdict(ONE_BY_ONE)
    return {
        name: value
        for name, value in dataclasses.asdict(strategy).items()
        if value != default[name]
    }


def check_has_effect(rollout: Rollout, changes: Changes) -> None:
    """Refuse options that make sense only for a newer release, if the rollout installs none.

    `changes` has the options that an operator wants to set. The refused ones are the waiting times
    before the acting version rises, and the reaction to an unhealthy node. The refusal is a
    `RefusedError`.
    """
    if _UPGRADE_ONLY_OPTIONS & set(changes) and not rollout.kind.can_be_rolled_back:
        raise Refusal(
            f"{rollout.title} installs nothing new, so there is nothing to bake or to roll back",
            Rule.NOTHING_TO_ROLL_BACK,
            fix("leave out --bake, --probation and --on-unhealthy"),
        )


def check_is_spoken(record: ClusterRecord | None, changes: Changes) -> None:
    """Refuse an option that a master of an earlier release would ignore; see `model/levels.py`."""
    declared = declarations(Strategy)
    for name, value in changes.items():
        level = declared[name].level
        if record is not None and record.level < level and value != getattr(ONE_BY_ONE, name):
            raise Refusal(
                f"{option_name(name)} needs protocol level {level}, but the cluster uses"
                f" {record.level}",
                Rule.LEVEL_TOO_LOW,
                fix("update peerupgrade on all nodes; peerupgrade doctor lists the older ones"),
                fix("leave the option out"),
            )


def check_member(snapshot: Snapshot, rollout: Rollout, node: str) -> None:
    """Raise `UnknownMemberError` unless a node is a member, or has a turn in the rollout."""
    if node not in snapshot.members and rollout.turn_of(node) is None:
        raise UnknownMemberError(node)


def replace_turn(rollout: Rollout, turn: Turn) -> Rollout:
    """Return the rollout with `turn` in place of that member's previous turn."""
    turns = tuple(turn if other.node == turn.node else other for other in rollout.turns)
    return replace(rollout, turns=turns)
