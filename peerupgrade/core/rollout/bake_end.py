"""The command `bake end`, which ends the bake time, whoever has asked for it."""

from __future__ import annotations

import dataclasses

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.messages.requests import SetBake
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.rollout.timing import rollout_bake
from peerupgrade.errors import RefusedError


class EndBake(Struct, frozen=True):
    """The command to end the bake time early."""

    by: str
    reason: str = ""


def end_bake(snapshot: Snapshot, command: EndBake) -> SetBake:
    """Return the request that ends the bake time of every version and protocol level that has one.

    Raises:
        RefusedError: No bake time is running.
    """
    record, of_rollout = snapshot.record, rollout_bake(snapshot)
    rollout = record.rollout if record is not None else None
    if record is None or not (record.bake or record.level_bake or of_rollout):
        hint = (
            "it begins once all members have a newer release and are healthy; peerupgrade why shows"
            " what is missing"
        )
        if rollout is not None and rollout.strategy.bake_ms:
            hint += ". To drop it from the rollout in advance: peerupgrade upgrade change --bake 0s"
        raise RefusedError("no bake time is running", rule=Rule.NO_BAKE, hint=hint)
    bake, level_bake = record.bake, record.level_bake
    if bake is not None:
        newest, _ = bake.starts[-1]
        bake = replace(bake, version=newest, later=(), is_over=True, was_ended=True)
    if level_bake is not None:
        level_bake = replace(level_bake, is_over=True)
    if rollout is not None and of_rollout is not None:
        rollout = replace(rollout, strategy=dataclasses.replace(rollout.strategy, bake_ms=0))
    kind = HistoryKind.BAKE_ENDED
    return SetBake(record.revision, bake, kind, command.by, command.reason, rollout, level_bake)
