"""The command `bake end`, which ends the bake time, whether nodes or a rollout asked for it."""

from __future__ import annotations

import dataclasses

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.messages.requests import SetBake
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.record import Bake, LevelBake, SchemaBake
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.ways import Refusal, change, look
from peerupgrade.core.raising.bake import baked_level, baked_version
from peerupgrade.core.raising.schema_bake import awaited_schemas, rivals, valid_bakes
from peerupgrade.core.raising.undisturbed import (
    blamed_members,
    failing_requests,
    unhealthy_programs,
    unready_members,
)
from peerupgrade.core.rollout.bystanders import overrule_disturbances
from peerupgrade.core.rollout.changes import lift_pause_of
from peerupgrade.core.rollout.timing import rollout_bake


class EndBake(Struct, frozen=True):
    """The command to end the bake time early."""

    by: str
    reason: str = ""


def end_bake(snapshot: Snapshot, command: EndBake) -> SetBake:
    """Return the request that ends all bake times; raise `RefusedError` if none is running."""
    if not is_formed(snapshot):
        raise _no_bake(None)
    record, now_ms, of_rollout = snapshot.record, snapshot.now_ms, rollout_bake(snapshot)
    bake, level_bake, rollout = record.bake, record.level_bake, record.rollout
    # Failing requests keep a bake time from beginning (R69), so there may be none to end. It is
    # created here, so that an operator can overrule those failures.
    if failing_requests(snapshot) and not unready_members(snapshot):
        if version := baked_version(snapshot):
            bake = bake or Bake(version, now_ms, now_ms)
        if level := baked_level(snapshot):
            level_bake = level_bake or LevelBake(level, now_ms)
    schemas = tuple(
        SchemaBake(schema, now_ms, now_ms, ended_at_ms=now_ms)
        for schema in sorted(awaited_schemas(snapshot) | valid_bakes(snapshot, now_ms).keys())
        if not rivals(snapshot, schema) and not unhealthy_programs(snapshot)
    )
    if not (bake or level_bake or of_rollout or schemas):
        raise _no_bake(rollout)
    if bake is not None:
        newest, _ = bake.starts[-1]
        bake = replace(bake, version=newest, later=(), is_over=True, was_ended=True)
    if level_bake is not None:
        level_bake = replace(level_bake, is_over=True)
    if rollout is not None:
        if of_rollout is not None:
            rollout = replace(rollout, strategy=dataclasses.replace(rollout.strategy, bake_ms=0))
        for name in blamed_members(snapshot):
            rollout = lift_pause_of(rollout, name)
        rollout = overrule_disturbances(snapshot, rollout)
    entry = HistoryKind.BAKE_ENDED, command.by, command.reason
    return SetBake(record.revision, bake, *entry, rollout, level_bake, schemas)


def _no_bake(rollout: Rollout | None) -> Refusal:
    begins = "it begins once all members have a newer release and are healthy"
    ways = [look(f"{begins}; peerupgrade why shows what is missing")]
    if rollout is not None and rollout.strategy.bake_ms:
        ways.append(change(bake_ms=0).to("drop it from the rollout in advance"))
    return Refusal("no bake time is running", Rule.NO_BAKE, *ways)
