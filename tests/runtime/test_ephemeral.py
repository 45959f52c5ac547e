"""Ephemeral nodes, observers and named changes, with their real default times in virtual time."""

import asyncio

import pytest

import peerupgrade
from peerupgrade.api.responses import members_response
from peerupgrade.core.membership.health import Probing
from peerupgrade.core.messages.requests import SetHold
from peerupgrade.core.rollout.bake_end import EndBake
from peerupgrade.runtime.forks import servers
from peerupgrade.runtime.node import internals_of
from peerupgrade.testing import rolling

OLD, NEW = ["titles"], ["titles", "cents"]


def with_notes(node):
    notes = node.collection("notes")
    notes.format("0")
    return notes


def start(cluster, name, changes, **settings):
    given = {"ephemeral": True, "lock_ttl_s": 3, "quarantine_s": 5, **settings}
    return cluster.start(name, release=with_notes, changes=changes, **given)


async def deployed(cluster):
    """Replace the old release by the new one, and return a node of that."""
    await start(cluster, "old", OLD)
    new = await start(cluster, "new", NEW)
    await cluster.stop("old", leave=True)
    return new


async def answers(node, change="cents", **options):
    async with node.guard():
        return node.is_active(change, **options)


async def test_a_change_becomes_active_after_its_bake_time_in_spite_of_scaling(cluster):
    new = await deployed(cluster)
    killed = {3: "spot1", 7: "spot2", 11: "spot3"}
    for name in killed.values():
        await start(cluster, name, NEW)
    for minute in range(14):
        await start(cluster, "more", NEW)
        await cluster.advance(minutes=1)
        await (cluster.crash("more") if minute == 1 else cluster.stop("more", leave=True))
        if minute in killed:
            await cluster.crash(killed[minute])
        assert not await answers(new)
    await cluster.advance(minutes=2)
    assert await answers(new)
    assert list(cluster.store.state.members) == [new.settings.name]


async def test_an_ephemeral_member_is_not_said_to_suspend_itself(cluster):
    node = await start(cluster, "old", OLD)
    (member,) = members_response(await node.operations.report(), node.status(), None).members
    assert member.policy == "serve"


async def test_a_rollback_in_the_bake_time_lets_it_begin_again(cluster):
    new = await deployed(cluster)
    await cluster.advance(minutes=14)
    await start(cluster, "old", OLD)
    await cluster.advance(seconds=1)
    await cluster.crash("old")
    await cluster.advance(minutes=15)
    assert not await answers(new), "the killed node may only be cut off"
    await cluster.advance(minutes=1)
    assert await answers(new)


async def test_an_unhealthy_program_keeps_a_change_from_becoming_active(cluster):
    await start(cluster, "old", OLD)
    healthy = [False]

    def release(node):
        node.on_health(lambda: asyncio.sleep(0, healthy[0]), Probing())

    new = await cluster.start("new", "", release, changes=NEW, ephemeral=True)
    await cluster.stop("old", leave=True)
    await cluster.advance(minutes=30)
    healthy[0] = True
    await cluster.advance(minutes=14)
    assert not await answers(new)
    await cluster.advance(minutes=2)
    assert await answers(new)


async def test_a_late_rollback_is_told_the_command_and_why_that_is_unsafe(cluster):
    new = await deployed(cluster)
    await new.wait_migrated("cents", 1000)
    with pytest.raises(peerupgrade.RefusedError, match="run: peerupgrade rollback titles --yes"):
        await start(cluster, "old", OLD)
    await cluster.crash("old")
    await start(cluster, "strict", NEW, lowest_supported="cents")
    await cluster.advance(seconds=1)
    with pytest.raises(peerupgrade.RefusedError, match=r"unsafe: strict-\w+ supports cents and"):
        await start(cluster, "old", OLD)


@pytest.mark.parametrize("end", ["returns", "restarts", "is wiped"])
async def test_gates_keep_their_answers_through_ten_minutes_without_a_store(cluster, end):
    new = await deployed(cluster)
    cluster.store.down = True
    for _ in range(60):
        await cluster.advance(seconds=10)
        assert (await answers(new, "titles"), await answers(new)) == (True, False)
    with pytest.raises(peerupgrade.StaleVersionError, match="store is down"):
        await cluster.programs["new"].put("a", 1)
    cluster.store.down = False
    if end != "returns":
        cluster.store.restart()
    if end == "is wiped":
        cluster.store.wipe()
    await cluster.advance(seconds=2)
    await cluster.programs["new"].put("a", 1)
    assert (await answers(new, "titles"), await answers(new)) == (True, False)


async def test_a_node_that_starts_without_a_store_never_guesses(cluster, caplog):
    await start(cluster, "old", OLD)
    cluster.store.down = True
    new = await start(cluster, "new", NEW)
    await cluster.advance(minutes=1)
    assert caplog.text.count(f"{new.settings.name} serves without its store: the store is") == 1
    async with new.guard() as version:
        assert (version, new.operating) == ("", None)
        with pytest.raises(peerupgrade.UnavailableError, match="whether titles is active"):
            new.is_active("titles")
        assert new.is_active("titles", fallback=True)
        assert not new.is_active("titles", fallback=False)
    cluster.store.down = False
    await cluster.advance(seconds=3)
    assert await answers(new, "titles", fallback=False)


async def test_a_new_worker_does_not_wait_for_a_restarted_store(cluster, monkeypatch):
    await start(cluster, "killed", NEW)
    monkeypatch.setattr(servers, "is_worker", lambda: True)
    await cluster.crash("killed")
    cluster.store.restart()
    now_s = asyncio.get_running_loop().time
    began_s = now_s()
    worker = await start(cluster, "worker", NEW)
    assert await answers(worker)
    assert now_s() - began_s < 1
    await cluster.advance(minutes=1)
    await cluster.programs["worker"].put("a", 1)


async def test_a_start_behind_a_dead_member_names_the_whole_command(cluster):
    await cluster.start("dead", "1.0", cluster="shop")
    await cluster.crash("dead")
    cluster.store.restart()
    command = "exclude dead --confirm-stopped --reason gone --cluster shop --store URL"
    with pytest.raises(peerupgrade.UnavailableError, match=command):
        await cluster.start("next", "1.0", cluster="shop")


async def test_an_old_release_stops_serving_when_it_learns_that_it_is_too_old(cluster, caplog):
    await start(cluster, "new", NEW)
    cluster.store.down = True
    old = await start(cluster, "old", OLD)
    cluster.store.down = False
    await cluster.advance(seconds=3)
    with pytest.raises(peerupgrade.SuspendedError):
        await answers(old, "titles", fallback=True)
    assert "installed titles, the cluster acts at cents" in caplog.text
    assert "peerupgrade rollback titles --wait --cluster" in caplog.text
    await cluster.downgrade("titles")
    await cluster.advance(seconds=3)
    assert await answers(old, "titles")


async def test_a_write_of_a_release_that_is_too_old_fails_without_waiting(cluster):
    await start(cluster, "new", NEW)
    cluster.store.down = True
    await start(cluster, "old", OLD)
    cluster.store.down = False
    await cluster.advance(seconds=3)
    async with asyncio.timeout(1):  # on the virtual clock
        with pytest.raises(peerupgrade.StaleVersionError):
            await cluster.programs["old"].put("a", 1)


async def test_a_node_that_was_excluded_joins_again(cluster):
    one, other = await start(cluster, "a", OLD), await start(cluster, "b", OLD)
    before = other.status().incarnation
    await one.operations.exclude(other.settings.name, "ann", "by mistake", confirm_stopped=True)
    await cluster.programs["b"].put("a", 1)
    assert other.status().incarnation > before


async def test_a_version_that_fell_with_a_wiped_store_is_noticed(cluster, caplog):
    new = await start(cluster, "new", NEW)
    cluster.cut_off("new")
    cluster.store.wipe()
    await start(cluster, "old", OLD)
    cluster.reconnect("new")
    await cluster.advance(seconds=15)
    assert "acting version fell from cents to titles" in caplog.text
    assert new.status().operating.text == "titles"


async def test_names_of_killed_containers_are_not_kept_for_long(cluster):
    await start(cluster, "stays", OLD, lock_ttl_s=30)
    for _ in range(12):
        await start(cluster, "dies", OLD, lock_ttl_s=30)
        await cluster.crash("dies")
        await cluster.advance(minutes=31)
    assert len(cluster.store.state.members) == 1
    assert len(cluster.store.state.excluded) <= 2


async def test_a_hold_outlasts_the_bake_time_and_its_early_end(cluster):
    new = await deployed(cluster)
    await new.operations.submit(SetHold("ann", "month-end closing"))
    await cluster.advance(minutes=1)
    await new.operations.run_command(EndBake("bob"))
    await cluster.advance(minutes=20)
    assert not await answers(new)
    await cluster.release_hold()
    await new.wait_settled("cents", 5)


# --- observers ------------------------------------------------------------------------------------


@pytest.mark.parametrize("restarts", [False, True], ids=["same server", "restarted server"])
async def test_an_observer_cannot_raise_the_version(cluster, restarts):
    await start(cluster, "old", OLD)
    await cluster.stop("old", leave=True)
    if restarts:
        cluster.store.restart()
    command = await start(cluster, "command", NEW, observer=True)
    await cluster.programs["command"].put("a", 1)
    await cluster.advance(hours=1)
    assert cluster.store.state.record.floor.text == "titles"
    await start(cluster, "new", NEW, bake_s=0)
    await command.wait_settled("cents", 10)
    assert await answers(command), "it follows a raise like every member"


@pytest.mark.parametrize("end", ["exit 1", "exception", "kill", "startup", "failed requests"])
async def test_what_becomes_of_an_observer_does_not_restart_the_bake_time(cluster, end):
    await deployed(cluster)
    await cluster.advance(seconds=5)
    bake = cluster.store.state.record.bake
    for name in ("job1", "job2", "job3"):
        job = await start(cluster, name, NEW, observer=True, bake_s=60, lease_s=3, guard_max_s=1)
        if end == "startup":
            job.expect_startup()
        for _ in range(20 * (end == "failed requests")):
            internals_of(job).answers.begin()
            internals_of(job).answers.count(500)
        await cluster.advance(seconds=5)
        if end == "kill":
            await cluster.crash(name)
        else:
            error = {"exit 1": SystemExit(1), "exception": OSError()}.get(end)
            await job.__aexit__(None, error, None)
        await cluster.advance(seconds=10)
    assert bake is not None
    assert (cluster.store.state.record.bake, cluster.store.state.crashes) == (bake, ())


# --- changes --------------------------------------------------------------------------------------


async def test_a_project_begins_with_no_changes_and_retires_old_ones(cluster):
    await start(cluster, "0", [], bake_s=0)
    for number, changes in enumerate((OLD, NEW, ["1-dropped", "cents", "tags"]), 1):
        node = await start(cluster, str(number), changes, bake_s=0)
        assert not await answers(node, changes[-1])
        await cluster.stop(str(number - 1), leave=True)
        await node.wait_migrated(changes[-1], 30)


async def test_a_change_cannot_be_retired_before_it_is_active(cluster):
    await deployed(cluster)
    with pytest.raises(peerupgrade.RefusedError, match="it supports cents to cents"):
        await start(cluster, "early", ["1-dropped", "cents"])


async def test_two_branches_are_refused_with_both_names(cluster):
    await deployed(cluster)
    with pytest.raises(peerupgrade.RefusedError, match="is tags, the cluster's is cents"):
        await start(cluster, "branch", ["titles", "tags"])


def test_a_misspelt_change_raises_at_once():
    node = peerupgrade.Node(peerupgrade.Settings(ephemeral=True, changes=NEW))
    for use in (
        node.is_active,
        node.collection("notes").format,
        lambda name: node.before(name)(id),
    ):
        with pytest.raises(peerupgrade.VersionError, match="did you mean 'cents'"):
            use("cent")


@rolling(old=lambda node, _: node, new=lambda node, _: node, changes=NEW, seeds=2)
async def test_the_test_kit_takes_the_same_names(node, shared, rng):
    assert node.is_active("titles")
    assert list(node.settings.changes) in (OLD, NEW)


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"ephemeral": True}, "no version"),
        ({"installed": "1.0"}, "the node has no name"),
        ({"ephemeral": True, "installed": "1.0", "on_stop": "stay"}, "never returns"),
        ({"name": "a", "changes": OLD, "version_scheme": "semver"}, "together with"),
        ({"name": "a", "changes": "cents"}, "changes is 'cents'"),
        ({"name": "a", "changes": ["cents", "cents"]}, "changes contains 'cents' twice"),
    ],
)
def test_settings_that_contradict_each_other(given, message):
    with pytest.raises(peerupgrade.ConfigError, match=message):
        peerupgrade.Node(peerupgrade.Settings(**given))


def test_an_ephemeral_node_without_a_store_is_refused():
    node = peerupgrade.Node(peerupgrade.Settings(ephemeral=True, changes=[]))
    with pytest.raises(peerupgrade.ConfigError, match="no store is given"):
        node.start_in_thread()
