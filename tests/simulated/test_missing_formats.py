"""Releases that lack a format in which documents are stored (R88)."""

import pytest

from peerupgrade.core.explain.refused_release import refused_release
from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.ways import Act
from peerupgrade.core.planning.deployment import can_deploy
from peerupgrade.core.planning.plan import make_plan
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.offers import command_of
from tests.simulated.formats import cluster, release, why

ONE, TWO, THREE = release("1.0"), release("1.0 2.0"), release("2.0")
PARTITIONS = pytest.mark.parametrize("partitions", [1, 2])


def predictions(story, index):
    """Return whether `can-deploy` and `upgrade plan` accept a release."""
    snapshot, versions = story.snapshot(), story.world.versions
    plan = make_plan(snapshot, PlanRequest(versions[index]))
    return can_deploy(snapshot, versions[index], versions[0]).ok, plan.ok


@PARTITIONS
def test_a_new_node_is_refused_while_a_reader_serves(partitions):
    story = cluster(ONE, TWO, THREE, partitions=partitions)
    new = story.join("new", 2)
    story.world.run_for(2.0)
    assert (new.membership.rule, new.membership.operating) == (Rule.FORMAT_MISSING, None)
    snapshot = story.snapshot()
    assert "30 records of 'notes' in format 1.0" in refused_release(snapshot, snapshot.now_ms)[1]
    assert predictions(story, 2) == (False, False)
    assert predictions(story, 1) == (True, True)


def test_it_stays_out_while_a_restarted_store_waits_for_a_dead_host():
    story = cluster(ONE, TWO, THREE)
    world = story.world
    world.kill(next(iter(world.machines.values())))
    world.store.restart()
    world.network.resubscribe(*world.machines.values())
    for name, index, serves in (("skips", 2, False), ("fits", 1, True)):
        new = story.join(name, index)
        world.run_for(20.0)
        assert world.serves(new) == serves


def test_a_member_waits_until_the_skipped_release_has_converted_the_records():
    story = cluster(ONE, TWO, THREE)
    world, (first, second) = story.world, story.world.machines.values()
    world.restart(first, 2)
    world.run_for(15.0)
    assert not world.serves(first)
    assert {blocker.code for blocker in why(story)} == {"format_missing"}
    assert predictions(story, 2) == (False, False)
    world.restart(second, 1)
    assert world.run_for(30.0, lambda: world.serves(first))
    assert world.formats() == {("notes", "2.0")}


@PARTITIONS
def test_without_a_reader_it_serves_but_the_version_does_not_rise(partitions):
    story = cluster(ONE, TWO, THREE, partitions=partitions)
    story.deploy(2)
    story.world.run_for(30.0)
    assert all(map(story.world.serves, story.world.machines.values()))
    (blocker,) = why(story)
    assert (blocker.code, blocker.is_urgent) == ("format_missing", True)
    assert [way.act for way in blocker.ways] == [Act.INSTALL, Act.ROLLBACK]
    for index in (1, 2):
        story.deploy(index)
        story.expect_settled(index, "S71")


@pytest.mark.parametrize("replaced", [1, 2])
def test_a_release_that_declares_its_limit_is_only_called_too_new(replaced):
    story = cluster(ONE, TWO, THREE)
    world = story.world
    world.lowest_supported = lambda index: world.versions[max(0, index - 1)]
    for machine in list(world.machines.values())[:replaced]:
        world.restart(machine, 2)
    world.run_for(15.0)
    assert {blocker.code for blocker in why(story)} & {"too_new", "format_missing"} == {"too_new"}


def test_a_member_serves_once_the_records_have_expired():
    story = cluster(ONE, TWO, THREE, is_filled=False)
    world = story.world
    (other,) = [one for one in world.machines.values() if one.name != story.record.master]
    world.write(other, "notes", 1)
    world.run_for(1.0)
    world.restart(other, 2)
    assert not world.run_for(10.0, lambda: world.serves(other))
    world.store.skew_ms += 2 * 3_600_000
    world.store.state.lock.until_ms += 2 * 3_600_000  # an election would change the record
    assert world.run_for(10.0, lambda: world.serves(other))


def test_a_revert_that_drops_the_newest_format_is_refused_too():
    story = cluster(ONE, TWO, ONE)
    story.deploy(1)
    story.expect_settled(1, "S71")
    new = story.join("new", 2)
    story.world.run_for(2.0)
    assert new.membership.rule == Rule.FORMAT_MISSING


def test_only_records_that_exist_count():
    story = cluster(ONE, TWO, THREE, is_filled=False)
    new = story.join("new", 2)
    story.world.run_for(2.0)
    assert story.world.serves(new)
    assert predictions(story, 2) == (True, True)
    story.deploy(2)
    story.expect_settled(2, "S71")


def test_a_program_may_leave_the_conversion_to_one_that_is_at_least_as_new():
    story = cluster(ONE, TWO, THREE, TWO)
    story.join("web", 3)
    story.world.run_for(1.0)
    worker = story.join("worker", 2)
    assert story.world.run_for(2.0, lambda: story.world.serves(worker))


def test_a_program_that_is_new_to_a_collection_may_come_first_but_not_stay_alone():
    story = cluster(ONE, release("2.0"))
    worker = story.join("worker", 1)
    story.world.run_for(2.0)
    assert (story.world.serves(worker), predictions(story, 1)) == (True, (True, True))
    story.deploy(1)
    story.world.run_for(15.0)
    assert (str(story.world.acting), predictions(story, 1)) == ("1.0", (False, False))


def test_the_last_write_of_the_old_release_counts():
    story = cluster(ONE, TWO, THREE, is_filled=False)
    world = story.world
    (last,) = [one for one in world.machines.values() if one.name != story.record.master]
    world.restart(world.machines[story.record.master], 2)
    world.run_for(10.0)
    while story.record.master == last.name:
        world.restart(last)
        world.run_for(10.0)
    world.write(last, "notes", 0)
    world.run_for(0.05)
    world.feed(last, Stop(leave=True))
    world.run_for(5.0)
    assert str(world.acting) == "1.0"


def test_so_do_the_records_of_a_partition_that_is_down():
    story = cluster(ONE, TWO, THREE, partitions=2)
    for partition in story.world.partitions:
        partition.up = False
    story.deploy(2)
    story.world.run_for(30.0)
    assert str(story.world.acting) == "1.0"
    assert [blocker.code for blocker in why(story)] == ["partition"]


def test_but_such_a_partition_does_not_hold_a_release_that_has_the_old_format():
    story = cluster(ONE, TWO, partitions=2)
    story.world.partitions[0].up = False
    story.deploy(1)
    assert story.world.run_for(30.0, lambda: str(story.world.acting) == "2.0")


def test_a_conversion_that_nobody_can_do_is_no_reason_to_wait():
    story = cluster(ONE, release())  # the program with the notes is absent at the raise
    story.deploy(1)
    assert story.world.run_for(30.0, lambda: str(story.world.acting) == "2.0")
    story.world.releases = (ONE, THREE)
    story.join("late", 1)
    story.world.run_for(15.0)
    (blocker,) = [one for one in why(story) if one.code in ("no_codec", "converting")]
    assert blocker.is_urgent
    assert "the formats 1.0 and 2.0 of 'notes'" in blocker.remedy
    assert not story.order(command_of(blocker.ways[1], "ann"))
    story.world.run_for(10.0)
    old = story.join("old", 0)
    assert story.world.run_for(2.0, lambda: story.world.serves(old))
