"""Downgrades that convert the shared data back (R89)."""

import pytest

from peerupgrade.core.explain.refused_release import refused_release
from peerupgrade.core.liveness.verdicts import ALL_ALIVE
from peerupgrade.core.messages.requests import ReleaseHold, SetHold
from peerupgrade.core.model.ways import Act
from peerupgrade.core.planning.downgrade_plan import plan_lowering
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.rollout.commands import AbortRollout, StartRollout
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import ViolationError
from tests.sim.crashpoints import around
from tests.sim.formats.story import draw_story
from tests.sim.machines.kernel import Trap
from tests.sim.machines.observed import WritesLost
from tests.sim.seed_plan import child
from tests.simulated.formats import cluster, release, why
from tests.support.values import replace

ONE, TWO = release("1.0"), release("1.0 2.0")


def upgraded(*releases, **config):
    story = cluster(*(releases or (ONE, TWO)), **config)
    for index in range(1, len(story.world.releases)):
        upgrade(story, index)
    return story


def upgrade(story, index):
    story.world.is_writing = True
    story.deploy(index)
    story.expect_settled(index, "S71")
    story.world.is_writing = False


def go_back(story, command=RequestDowngrade, to=0, *, converts_back=True):
    return story.order(command(story.world.versions[to], "ann", converts_back=converts_back))


def halfway(story, command=RequestDowngrade, to=0):
    """Begin the way back, and pause it when the records have two formats."""
    assert not go_back(story, command, to)
    assert story.world.run_for(30.0, lambda: len(story.world.formats()) > 1)
    story.world.execute(SetHold("ann", "peak hour", kind="pause"), "ann")
    story.world.run_for(1.0)


def resume(story):
    story.world.execute(ReleaseHold("ann", kind="pause"), "ann")


def has_ended(story):
    def is_over():
        return story.record.back_conversion and story.record.back_conversion.is_over

    return story.world.run_for(30.0, is_over)


def break_codecs(story, *, fails=True):
    for machine in story.world.machines.values():
        machine.codec_fails = fails


@pytest.mark.parametrize("partitions", [1, 2])
def test_the_older_release_serves_only_afterwards_and_an_upgrade_converts_again(partitions):
    story = upgraded(partitions=partitions)
    halfway(story)
    world, old = story.world, story.join("old", 0)
    assert not world.run_for(15.0, lambda: world.serves(old))
    assert [[way.act for way in one.ways] for one in why(story)] == [[Act.RESUME_DATA, Act.RELEASE]]
    resume(story)
    assert world.run_for(30.0, lambda: world.serves(old))
    assert world.formats() == {("notes", "1.0")}
    world.release_hold()
    upgrade(story, 1)


@pytest.mark.parametrize("prepares", [frozenset(), frozenset({"n0"})])
def test_a_rollback_installs_the_older_release_afterwards(prepares):
    story = upgraded(prepares=prepares)
    assert not go_back(story, StartDowngrade)
    story.expect_settled(0, "S72")


def test_no_other_rollout_takes_the_converting_nodes_away():
    story = cluster(ONE, TWO)
    assert not story.order(StartRollout(story.world.versions[1], "ann"))
    story.expect_settled(1, "S71")
    halfway(story)
    assert not story.order(AbortRollout("ann", rollback=True))
    story.world.run_for(30.0)
    assert {machine.version for machine in story.world.machines.values()} == {1}
    resume(story)
    story.expect_settled(0, "S72")


def test_without_consent_it_is_refused_and_never_advises_deleting():
    refusal = go_back(upgraded(), converts_back=False)
    assert "upgrade to a version that fixes 2.0 instead; or add --convert-back" in refusal
    assert "delete" not in refusal


@pytest.mark.parametrize(
    ("releases", "config", "cause"),
    [
        ((ONE, release("1.0 2.0", one_way="2.0")), {}, "lacks a downgrade for format 2.0"),
        ((ONE, TWO, release("2.0")), {}, "lacks the format of 1.0"),
        ((ONE, TWO), {"migrations": ("2.0",)}, "cannot be undone"),
    ],
    ids=["no downgrade", "deleted format", "migration"],
)
def test_what_forbids_it(releases, config, cause):
    story = upgraded(*releases, **config)
    assert cause in go_back(story)
    assert "--convert-back" not in go_back(story, converts_back=False)


def test_a_second_downgrade_waits_for_the_first():
    story = upgraded(ONE, TWO, release("1.0 2.0 3.0"))
    halfway(story, to=1)
    assert "is being converted back to 2.0" in go_back(story)


def test_a_collection_that_the_older_release_does_not_know_stays_and_blocks_nothing():
    story = cluster(ONE, ONE, release("1.0 3.0", carts="3.0"))
    upgrade(story, 2)
    assert not go_back(story, StartDowngrade)
    story.expect_settled(0, "S72")
    upgrade(story, 1)
    assert story.world.formats() == {("notes", "1.0"), ("carts", "3.0")}
    assert not go_back(story, StartDowngrade, converts_back=False)
    story.expect_settled(0, "S72")


def test_the_plan_warns_that_a_new_collection_will_refuse_writes():
    story = upgraded(ONE, release("1.0 2.0", carts="2.0"))
    plan = plan_lowering(story.snapshot(), story.world.versions[0], ALL_ALIVE, converts_back=True)
    assert plan.warnings == ("writes to 'carts' will fail, for lack of a format of 1.0",)


def test_afterwards_the_advice_is_to_deploy_before_the_hold_ends():
    story = upgraded()
    assert not story.order(RequestDowngrade(story.world.versions[0], "ann", "slow", True))
    assert has_ended(story)
    (hold,) = why(story)
    assert "deploy 1.0 or a corrected release, then: peerupgrade release" in hold.remedy
    story.deploy(0)
    story.world.run_for(10.0)
    assert [one.remedy for one in why(story)] == ["peerupgrade release --owner ann"]


def test_a_platform_that_has_rolled_back_too_early_is_told_the_way():
    story = upgraded()
    for machine in list(story.world.machines.values()):
        story.leave(machine)
    story.join("old", 0)
    story.world.run_for(2.0)
    snapshot = story.snapshot()
    *_, remedy = refused_release(snapshot, snapshot.now_ms)
    assert "start one node with 2.0" in remedy
    assert "peerupgrade downgrade start 1.0 --convert-back --wait" in remedy
    story.join("again", 1)
    story.world.run_for(5.0)
    assert not go_back(story)
    assert has_ended(story)


@pytest.mark.parametrize("command", [RequestDowngrade, StartDowngrade])
def test_an_abort_converts_forward_again_although_records_were_parked(command):
    story = upgraded()
    halfway(story, command)
    break_codecs(story)
    resume(story)
    story.world.run_for(10.0)
    assert {one.code for one in why(story) if one.is_urgent} == {"parked"}
    break_codecs(story, fails=False)
    if command is RequestDowngrade:
        assert "peerupgrade release" in story.order(AbortRollout("ann"))
        story.world.release_hold()
    else:
        assert not story.order(AbortRollout("ann"))
    story.expect_settled(1, "S72")


def test_an_abort_does_not_lead_to_a_release_in_between():
    story = upgraded(ONE, ONE, release("1.0 3.0"))
    halfway(story)
    story.join("between", 1)
    story.world.run_for(1.0)
    story.world.release_hold()
    story.world.run_for(15.0)
    assert str(story.world.acting) == "1.0"


def test_it_is_the_way_out_of_an_upgrade_that_cannot_convert_its_records():
    story = cluster(ONE, TWO)
    story.deploy(1)
    assert story.world.run_for(30.0, lambda: len(story.world.formats()) > 1)
    break_codecs(story)
    story.world.run_for(10.0)
    assert {one.code for one in why(story)} == {"parked"}
    break_codecs(story, fails=False)
    assert not go_back(story, StartDowngrade)
    story.expect_settled(0, "S72")


def test_without_the_newer_release_nobody_is_told_to_wait():
    story = upgraded()
    halfway(story)
    story.deploy(0)
    resume(story)
    story.world.run_for(15.0)
    (blocker,) = why(story)
    assert blocker.is_urgent
    assert "in version 2.0 or newer" in blocker.remedy
    story.join("again", 1)
    assert has_ended(story)


def lose_writes(world):
    world.store.lose()
    world.observe(world, WritesLost())
    world.network.resubscribe(*world.machines.values())
    world.run_for(30.0)


def test_it_continues_if_a_backup_brings_newer_records_back():
    story = upgraded()
    story.world.store.replicate()
    assert not go_back(story, StartDowngrade)
    story.expect_settled(0, "S72")
    lose_writes(story.world)
    assert all(map(story.world.serves, story.world.machines.values()))
    assert [(one.code, one.is_urgent) for one in why(story)] == [("no_codec", True)]
    story.join("again", 1)
    assert has_ended(story)
    assert story.world.formats() == {("notes", "1.0")}


@pytest.mark.parametrize("action", ["crash", "pause", "fail"])
@pytest.mark.parametrize("point", around(DecisionKind.CONVERTING_BACK, DecisionKind.CONVERTED_BACK))
def test_the_master_may_fail_when_it_continues_or_ends_the_conversion(point, action):
    story = upgraded()
    world = story.world
    world.store.replicate()
    world.traps[point] = Trap(action, 8.0)
    assert not go_back(story)
    assert has_ended(story)
    world.run_for(15.0)
    lose_writes(world)
    assert has_ended(story)
    assert (world.sprung[point], world.formats()) == (1, {("notes", "1.0")})


def test_partitions_are_converted_forward_if_the_store_forgets_the_whole_attempt():
    story = upgraded(partitions=2)
    story.world.store.replicate()
    halfway(story)
    story.world.release_hold()
    story.world.run_for(2.0)
    lose_writes(story.world)
    resume(story)
    story.expect_settled(1, "S72")


@pytest.mark.parametrize("seed", range(20))
def test_generated_stories(seed):
    draw_story(child(seed, "formats"), Coverage()).play()


@pytest.mark.parametrize("change", [{"payload": b"0 1.0"}, {"expires_at_ms": 2**50}], ids=str)
def test_the_check_notices_a_record_that_has_changed_without_a_write(change):
    story = cluster(ONE, TWO)
    documents = story.world.store.state.collections["notes"].documents
    key, stored = next(iter(documents.items()))
    documents[key] = replace(stored, **change)
    with pytest.raises(ViolationError, match="S11: a conversion has changed"):
        upgrade(story, 1)
