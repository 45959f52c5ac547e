"""The application's own steps: Redis, Valkey and memory answer as `adapters.memory_store` says."""

import pytest
import pytest_asyncio

from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.core.messages.replies import Conflict, Done, Fenced, Refused, Unverified
from peerupgrade.core.messages.requests import (
    Claim,
    DecideMigration,
    ReadSnapshot,
    SaveHook,
    SetHold,
    SkipMigration,
)
from peerupgrade.core.model.migration_notes import Migration, MigrationNote, NoteState
from peerupgrade.core.model.record import Downgrade
from tests.contract import stage as base
from tests.contract.stage import (
    HOUR_MS,
    V1,
    V2,
    V3,
    V11,
    acting,
    admit,
    attach,
    commit,
    formed,
    told,
)
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


@pytest_asyncio.fixture
async def stage(place, name):
    async with base.staged(place, name) as stage:
        await formed(stage)
        yield stage


def save(stage, phase="before", version=V2, *, name="fill", number=1, epoch=0, **rest):
    given = {"token": "m1", "checkpoint": '{"at":"\u00e9"}', "done": 1, "total": 3} | rest
    return SaveHook(
        given.pop("token"),
        stage.state.record.epoch + epoch,
        phase,
        version,
        name,
        given.pop("checkpoint"),
        given.pop("done"),
        given.pop("total"),
        number,
        **given,
    )


async def raising(stage, target=V2):
    await stage.call(commit(stage, floor=target))


async def migrating(stage):
    await stage.call(commit(stage, acting=V2, floor=V2, prepared=V2))
    await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))


def step(stage):
    (one,) = stage.state.steps.values()
    return one


async def test_a_step_is_saved_and_succeeds_once(stage):
    await raising(stage)
    await told(stage, save(stage), Done)
    began = step(stage).started_at_ms
    await told(stage, save(stage, number=2, done=2, failure="no room"), Done)
    assert (step(stage).done, step(stage).failure) == (2, "no room")
    await told(stage, save(stage, number=3, done=3, finished=True), Done)
    assert (step(stage).finished, step(stage).started_at_ms) == (1, began)
    assert (step(stage).failure, step(stage).has_failed) == ("", True)
    await told(stage, save(stage, number=4), Refused, "step_finished")
    await told(stage, save(stage, name="other", version=V11, number=7), Done)
    assert len(stage.state.steps) == 2


async def test_a_late_save_changes_nothing(stage):
    await raising(stage)
    await told(stage, save(stage, number=2, done=2), Done)
    await told(stage, save(stage, number=2, done=1), Conflict)
    await told(stage, save(stage, number=1, done=1), Conflict)
    assert step(stage).done == 2


async def test_a_superseded_master_saves_nothing(stage):
    await raising(stage)
    late = save(stage)
    await told(stage, save(stage, epoch=-1), Fenced)
    await told(stage, save(stage, token="m2"), Fenced)
    await stage.ask_lock(ReleaseLock("m1"))
    await stage.ask_lock(AcquireLock("m2", HOUR_MS))
    await stage.call(Claim("a", "m2", 0))
    await told(stage, late, Fenced)
    assert stage.state.steps == {}
    await told(stage, save(stage, token="m2"), Done)


@pytest.mark.parametrize(("version", "due"), [(V1, False), (V11, True), (V2, True), (V3, False)])
async def test_steps_of_every_version_up_to_the_floor_are_due(stage, version, due):
    await raising(stage)
    await told(stage, save(stage, version=version), Done if due else Refused)
    await told(stage, save(stage, "migration", version), Refused, "step_not_due")


async def test_before_a_raise_and_after_its_steps_none_is_due(stage):
    await told(stage, save(stage), Refused, "step_not_due")
    await raising(stage)
    await stage.call(commit(stage, prepared=V2))
    await told(stage, save(stage), Refused, "step_not_due")


@pytest.mark.parametrize(("version", "due"), [(V1, False), (V11, True), (V2, True), (V3, False)])
async def test_migrations_are_due_once_all_have_settled(stage, version, due):
    await stage.call(commit(stage, acting=V2, floor=V2, prepared=V2))
    await told(stage, save(stage, "migration", version), Refused, "step_not_due")
    await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))
    await told(stage, save(stage, "before", version), Refused, "step_not_due")
    await told(stage, save(stage, "migration", version), Done if due else Refused)


async def test_migrations_pause_with_the_conversion_and_end_with_it(stage):
    await migrating(stage)
    await stage.call(SetHold("ann", "lunch", kind="pause"))
    await told(stage, save(stage, "migration"), Refused, "step_not_due")
    await stage.call(commit(stage, pause=None))
    await told(stage, save(stage, "migration"), Done)
    await stage.call(commit(stage, data=V2))
    await told(stage, save(stage, "migration", number=2), Refused, "step_not_due")


async def test_nothing_is_saved_without_a_verified_record(stage):
    await raising(stage)
    late = save(stage)
    await stage.change_identity()
    await told(stage, late, Unverified)
    await stage.flush()
    await told(stage, late, Fenced)


async def test_members_say_which_steps_they_have(stage):
    steps = {"before": (V2,), "migration": (V2,)}
    await stage.call(admit("b", "b1", steps=steps))
    assert stage.state.members["b"].steps == steps


async def test_an_operator_can_skip_only_an_unfinished_migration(stage):
    skip = SkipMigration(V2, "fill", "ann", "done by hand")
    await migrating(stage)
    await told(stage, skip, Refused, "no_migration")
    await told(stage, save(stage, "migration", failure="no room"), Done)
    await told(stage, skip, Done)
    assert (step(stage).finished, step(stage).forbids_downgrade) == (True, True)
    await told(stage, save(stage, "migration", number=2), Refused, "step_finished")
    await told(stage, skip, Refused, "no_migration")
    await stage.change_identity()
    await told(stage, skip, Unverified)
    await stage.flush()
    await told(stage, skip, Unverified)


async def hooks_read(stage, **how):
    reply = await stage.call(ReadSnapshot(**how))
    return sorted((hook.phase, hook.version) for hook in reply.snapshot.steps.values())


@pytest.mark.parametrize(
    ("phase", "hook", "checkpoint", "forbidding"),
    [
        ("before", "fill", "null", V2),
        ("before", "before_command #1", "null", V11),
        ("migration", "fill", '"reversible"', V2),
        ("migration", "migration_command #1", "null", V2),
        ("migration", "migration_command #1", '"reversible"', V11),
    ],
    ids=["before", "before_command", "migration", "migration_command", "safe_command"],
)
async def test_a_read_leaves_out_most_past_hooks(stage, phase, hook, checkpoint, forbidding):
    await raising(stage, V3)
    if phase == "migration":
        await stage.call(commit(stage, acting=V3, prepared=V3))
        await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))
    await told(stage, save(stage, phase, V2, name=hook, checkpoint=checkpoint), Done)
    for version in (V11, V3):
        await told(stage, save(stage, phase, version), Done)
    every = [(phase, V11), (phase, V2), (phase, V3)]
    assert await hooks_read(stage) == every
    await stage.call(commit(stage, acting=V3, prepared=V3, data=V3))
    assert await hooks_read(stage) == [(phase, forbidding), (phase, V3)]
    assert await hooks_read(stage, all_hooks=True) == every


@pytest.mark.parametrize("is_repeatable", [True, False], ids=["drain", "perhaps a drain"])
async def test_a_drain_hides_no_past_migration(stage, is_repeatable):
    await raising(stage, V3)
    await stage.call(commit(stage, acting=V3, prepared=V3))
    await stage.call(commit(stage, settled_revision=stage.state.record.raised_revision))
    await told(stage, save(stage, "migration", V11), Done)
    await told(stage, save(stage, "migration", name="drain-a", is_repeatable=is_repeatable), Done)
    await stage.call(commit(stage, data=V3))
    versions = [V11] if is_repeatable else [V11, V2]
    assert await hooks_read(stage) == [("migration", version) for version in versions]


async def test_a_downgrade_forgets_only_the_drains_above_its_version(stage):
    await migrating(stage)
    for version, name in ((V11, "drain-a"), (V2, "drain-a"), (V2, "fill")):
        await told(stage, save(stage, "migration", version, name=name), Done)
    asked = Downgrade(V11, "ann", "", 0, formats_enforced=True)
    await told(stage, commit(stage, downgrade=asked), Done)
    await told(stage, commit(stage, **acting(V11), downgrade=None, downgrades=1), Done)
    left = {(hook.version, hook.name) for hook in stage.state.steps.values()}
    assert left == {(V11, "drain-a"), (V2, "fill")}


def decide(stage, state):
    notes = (MigrationNote(Migration(V11, "fill"), state, 0, 0),)
    is_done = state is NoteState.FINISHED
    return DecideMigration(stage.state.record.revision, notes, V11, "fill", is_done, "order", "ann")


async def test_a_past_migration_is_saved_and_read_only_while_it_is_ordered(stage):
    await migrating(stage)
    await told(stage, save(stage, "migration"), Done)
    await stage.call(commit(stage, **acting(V3)))
    late = save(stage, "migration", V11)
    await told(stage, decide(stage, NoteState.LOST), Done)
    await told(stage, late, Refused, "step_not_due")
    await told(stage, decide(stage, NoteState.ORDERED), Done)
    await told(stage, replace(late, name="other"), Refused, "step_not_due")
    await told(stage, late, Done)
    assert await hooks_read(stage) == [("migration", V11), ("migration", V2)]
    await stage.call(SetHold("ann", "lunch", kind="pause"))
    await told(stage, replace(late, number=2), Refused, "step_not_due")
    await told(stage, decide(stage, NoteState.FINISHED), Done)
    assert await hooks_read(stage) == [("migration", V2)]


async def test_an_order_needs_the_record_that_it_was_checked_against(stage):
    order = decide(stage, NoteState.FINISHED)
    await told(stage, order, Done)
    assert step(stage).finished
    await told(stage, order, Conflict)
    await stage.change_identity()
    await told(stage, order, Unverified)
    await stage.flush()
    await told(stage, order, Unverified)


async def test_the_store_notes_the_data_version_that_it_has_lost(stage):
    saved = replace(stage.state.record, revision=20, **acting(V2), first_migrated_from=V1)
    await stage.change_identity()
    # An older release merges the same record, and notes nothing.
    await stage.call(attach(stage, memory=replace(saved, data=V1)))
    assert stage.state.record.migrated is None
    await stage.call(attach(stage, memory=saved))
    await stage.call(attach(stage, memory=replace(saved, revision=21, data=V11)))
    record = stage.state.record
    assert (record.data, record.migrated, record.first_migrated_from) == (V1, V2, None)
    await stage.call(attach(stage, memory=replace(saved, revision=22, downgrades=1, **acting(V1))))
    await stage.call(attach(stage, memory=saved))
    assert stage.state.record.migrated is None
    await stage.flush()
    await stage.call(attach(stage, memory=saved))
    assert stage.state.record.first_migrated_from is None


async def test_a_before_hook_can_be_skipped_too(stage):
    await migrating(stage)
    await told(stage, replace(decide(stage, NoteState.FINISHED), version=V3, phase="before"), Done)
    assert await hooks_read(stage) == [("before", V3)]
    assert step(stage).finished
