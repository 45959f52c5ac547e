"""This release opens each state that a kept one has left, and carries the work to its end.

`fill_states.py` describes the states. The tests use what programs and operators can use, so that
they do not depend on where an older form of a state is read.
"""

import asyncio
import json
import re
from contextlib import AsyncExitStack
from datetime import date
from functools import partial
from types import SimpleNamespace

import pytest
import pytest_asyncio
from packaging.version import Version
from redis import Redis

import peerupgrade
from peerupgrade.adapters.disk import read_state
from peerupgrade.core.membership.reports import may_catch_up
from peerupgrade.core.model.schemes import parse_version
from tests.releases import fill
from tests.releases.fill_states import (
    CLUSTER,
    DAY,
    Cluster,
    with_backlog,
    with_migration,
    with_notes,
)
from tests.releases.samples import KEPT, LOST, RESTARTED, left_by, restored, sample_of
from tests.support.waiting import eventually

pytestmark = pytest.mark.asyncio

KEYS = [f"note {number}" for number in range(fill.RECORDS)]
TEXTS = [f"text of {number}" for number in range(fill.RECORDS)]


def left(name, *in_ci):
    """Run a test with the state `name` of each release, which the fixture `cluster` opens."""
    return lambda test: pytest.mark.parametrize("name", [name])(
        left_by("states", name, *in_ci)(test)
    )


class Reopened(Cluster):
    """The cluster of a sample, with nodes of this release."""

    def __init__(self, store, directory, sample):
        super().__init__(store, directory)
        self.sample = sample

    def stored(self, key):
        """Return the pairs of a hash or a stream, as the sample has them."""
        return self.sample["keys"][f"pu:{{{CLUSTER}}}:{key}"][1]

    def as_stored(self):
        """Add each member with the version that it had installed."""
        for name, member in self.stored("members"):
            self.add(name, json.loads(member)["installed"])

    def delay_election(self):
        """Let the lock of the earlier master last, so that at first the nodes are on their own."""
        with Redis.from_url(self.store) as store:
            store.set(f"pu:{{{CLUSTER}}}:lock", "of the earlier master", px=1500)

    async def start(self):
        await super().start()
        self.client = peerupgrade.Client(self.url, fill.TOKEN)
        return self.client

    async def shows(self, ask, is_reached):
        """Wait until the response to a request meets a condition, and return that response."""

        async def met():
            response = await ask()
            return response if is_reached(response) else None

        try:
            return await eventually(met, 60, 0.05)
        except TimeoutError:
            pytest.fail(f"{await ask()}\n{await self.client.why()}")

    async def blocker(self, code):
        why = await self.shows(self.client.why, lambda why: code in (b.code for b in why.blockers))
        return next(one for one in why.blockers if one.code == code)

    async def outcome(self):
        """Wait for the end of the rollout, and return its outcome and the installed versions."""
        upgrade = await self.shows(self.client.upgrade, lambda now: not now.rollout)
        members = (await self.client.members()).members
        return upgrade.last_rollout.outcome, {one.installed for one in members}

    async def holds(self):
        return [(hold.by, hold.reason) for hold in (await self.client.cluster()).holds]

    async def completes(self, version):
        await self.shows(self.client.cluster, lambda now: now.data == version and now.settled)


@pytest.fixture
def store():
    return KEPT


@pytest_asyncio.fixture
async def cluster(release, name, store, tmp_path):
    sample = sample_of(release, "states", name)
    async with AsyncExitStack() as stack:
        url = await stack.enter_async_context(restored(sample, tmp_path, store))
        reopened = Reopened(url, tmp_path / "state", sample)
        stack.push_async_callback(reopened.stop)
        yield reopened


async def texts(notes):
    found = await notes.get_many(KEYS)
    return [found[key].value["text"] for key in KEYS], {one.format for one in found.values()}


# --- holds ----------------------------------------------------------------------------------------


@left("abort_hold", "0.2.0.dev3", "0.2.0", "0.3.0")
async def test_the_hold_of_an_abort_lasts_until_another_release_is_next(cluster, release):
    cluster.as_stored()
    client = await cluster.start()
    assert "2.0 was aborted" in (await cluster.blocker("hold")).evidence
    assert (await client.cluster()).acting == "1.0"
    await client.start_upgrade(version="3.0", by="bob", strategy={"soak_s": 0})
    assert await cluster.outcome() == ("done", {"3.0"})
    if release.startswith("0.2.0.dev"):  # their holds have always waited for an operator
        assert [by for by, _ in await cluster.holds()] == ["ann"]
        await client.release(by="ann")
    await cluster.completes("3.0")
    assert await cluster.holds() == []


@left("downgrade_hold", "0.1.0", "0.5.0")
async def test_the_hold_of_a_downgrade_outlasts_that_of_an_operator(cluster):
    cluster.as_stored()
    client = await cluster.start()
    assert "return to 2.0" in (await cluster.blocker("hold")).remedy
    await client.hold(by="ann", reason="backup")
    assert await cluster.holds() == [("ann", "downgraded from 2.0: slow"), ("ann", "backup")]
    assert (await client.cluster()).acting == "1.0"
    await client.release(by="ann")
    await cluster.completes("2.0")


@left("aborted_rollback_hold", "0.2.0.dev1")
async def test_the_hold_of_an_aborted_rollback_outlasts_that_of_an_operator(cluster):
    cluster.as_stored()
    client = await cluster.start()
    (stored,) = await cluster.holds()
    await client.hold(by="ann", reason="backup")
    assert await cluster.holds() == [stored, ("ann", "backup")]
    assert (await client.cluster()).acting == "1.0"
    await client.release(by="ann")
    await cluster.completes("2.0")


@left("canary", "0.5.0")
async def test_who_has_released_their_hold_does_not_end_that_of_another(cluster):
    cluster.as_stored()
    client = await cluster.start()
    await client.hold(by="bob", reason="backup")
    assert await cluster.holds() == [("ann", "holiday"), ("bob", "backup")]
    for _ in range(2):
        await client.release(by="ann")
        assert await cluster.holds() == [("bob", "backup")]


# --- rollouts -------------------------------------------------------------------------------------


async def returns_to_the_good_release(cluster, *, nodes=1, new_turns=None):
    """The acting version is 1.0, but all nodes had 1.5 before the rollout."""
    assert await cluster.outcome() == ("rolled back", {"1.5"})
    assert cluster.installs == ["1.5"] * nodes
    if new_turns is not None:  # a node that misreads its turn is drained in vain, and gets another
        earlier = dict(cluster.stored("history"))
        entries = (await cluster.client.history(count=100)).entries
        kinds = [entry.kind for entry in entries if entry.id not in earlier]
        assert kinds.count("turn given") == new_turns
    assert await cluster.holds() == [("ann", "holiday")]
    await cluster.client.release(by="ann")
    await cluster.completes("1.5")


@left("canary", "0.2.0")
async def test_a_paused_rollout_can_be_rolled_back(cluster):
    cluster.as_stored()
    client = await cluster.start()
    await client.abort_upgrade(by="bob", rollback=True)
    await returns_to_the_good_release(cluster)


@left("rolling_back", "0.1.0", "0.2.0")
async def test_a_rollback_goes_on(cluster):
    cluster.as_stored()
    await cluster.start()
    await returns_to_the_good_release(cluster, nodes=2, new_turns=1)


@left("rollback_ordered", "0.1.0")
async def test_a_node_follows_an_order_to_roll_back(cluster, release):
    cluster.as_stored()
    await cluster.start()
    # This release has not stored that a turn goes back, so the master replaces it before it begins.
    await returns_to_the_good_release(cluster, new_turns=1 if release == "0.2.0.dev0" else 0)


@left("rollback_in_turn", "0.1.0", "0.2.0")
async def test_a_node_turns_back_in_the_middle_of_its_upgrade(cluster):
    (turn,) = json.loads(dict(cluster.stored("record"))["rollout"])["turns"]
    for name in "ab":
        cluster.add(name, "2.0" if name == turn["node"] else "1.5")
    cluster.delay_election()
    await cluster.start()
    await returns_to_the_good_release(cluster)


async def is_rejected(client, version):
    plan = await client.plan_upgrade(version=version)
    return any(re.search("aborted|rolled back", str(warning)) for warning in plan.warnings)


async def rejects_only_the_second_release(cluster):
    # Nodes answer before a master is elected, and an old record names its rejected releases only
    # once a master has filled them in.
    await cluster.shows(partial(is_rejected, cluster.client, "2.0"), bool)
    assert not await is_rejected(cluster.client, "3.0")


@left("aborted", "0.2.0")
async def test_an_aborted_release_is_rejected_and_can_be_removed(cluster):
    cluster.as_stored()
    cluster.delay_election()
    client = await cluster.start()
    assert await cluster.outcome() == ("aborted", {"1.0", "2.0"})
    await rejects_only_the_second_release(cluster)
    await client.abort_upgrade(by="bob", rollback=True)
    assert await cluster.outcome() == ("rolled back", {"1.0"})


@left("rolled_back", "0.1.0")
async def test_a_release_that_was_rolled_back_is_rejected_until_it_is_started_again(cluster):
    cluster.as_stored()
    client = await cluster.start()
    assert await cluster.outcome() == ("rolled back", {"1.0"})
    await rejects_only_the_second_release(cluster)
    await client.start_upgrade(version="2.0", by="bob", strategy={"soak_s": 0})
    await cluster.completes("2.0")


# --- migrations and shared data -------------------------------------------------------------------


@left("migrated", "0.1.0", "0.4.0")
async def test_a_migration_that_has_run_is_told_from_one_that_was_missed(cluster):
    first, _ = cluster.pair("2.0")
    notes = with_notes(first)
    repeated, missed = with_migration(first, "rebuild"), with_migration(first, "missed")
    client = await cluster.start()
    why = await cluster.shows(client.why, lambda why: why.warnings)
    assert [one.subject for one in why.warnings] == ["2.0 missed"]
    await client.run_migration(version="2.0", name="missed", by="bob")
    await cluster.shows(client.why, lambda why: missed and not (why.warnings or why.blockers))
    assert (repeated, missed) == ([], ["missed"])
    assert await texts(notes) == (TEXTS, {"2.0"})


@left("migrated", "0.1.0", "0.2.0.dev2")
async def test_the_history_is_whole(cluster):
    cluster.as_stored()
    client = await cluster.start()
    shown = {entry.id: entry for entry in (await client.history(count=1000)).entries}
    stored = {entry: dict(fields) for entry, fields in cluster.stored("history")}
    assert {"1.0", "2.0"} < {fields["after"] for fields in stored.values()} | {""}
    for entry, fields in stored.items():
        one = shown[entry]
        assert (one.kind, one.by, one.inputs) == (fields["kind"], fields["by"], fields["inputs"])
        assert (one.at_ms, one.after or "") == (int(fields["at_ms"]), fields["after"])
        assert one.routine == ("routine" in fields)


@left("draining", "0.2.0.dev0", "0.4.0")
async def test_a_drain_goes_on_waiting_and_forbids_no_downgrade(cluster):
    backlog, _ = (with_backlog(node, "2.0") for node in cluster.pair("2.0"))
    client = await cluster.start()
    await cluster.shows(partial(client.plan_downgrade, version="1.0"), lambda plan: plan.ok)
    now = await client.cluster()
    assert (now.acting, now.data) == ("2.0", "1.0")
    assert await backlog.give_up(before="2.0") == 1
    await cluster.completes("2.0")


@left("drained", "0.4.0")
async def test_a_past_drain_neither_forbids_a_downgrade_nor_hides_a_migration(cluster):
    for node in cluster.pair("4.0"):
        with_backlog(node, "3.0")
    client = await cluster.start()
    await cluster.shows(partial(client.plan_downgrade, version="2.0"), lambda plan: plan.ok)
    (obstacle,) = (await client.plan_downgrade(version="1.0")).obstacles
    assert "hooks for 2.0 have run" in obstacle.evidence
    await client.start_downgrade(version="2.0", by="bob")
    await cluster.completes("2.0")


@left("partitions", "0.2.0.dev0")
async def test_partitions_are_converted_and_can_be_changed(cluster):
    notes, _ = map(with_notes, cluster.pair("2.0"))
    client = await cluster.start()
    assert (await client.cluster()).partitions == 4
    assert await texts(notes) == (TEXTS, {"1.0"})
    await client.resume_data(by="bob")
    await cluster.completes("2.0")
    await client.change_partitions(partitions=3, by="bob")
    await cluster.shows(client.cluster, lambda now: now.partitions == 3 and not now.repartition)
    assert await texts(notes) == (TEXTS, {"2.0"})


@left("converted", "0.1.0", "0.4.0")
async def test_converted_records_can_be_converted_back(cluster):
    notes, _ = map(with_notes, cluster.pair("2.0"))
    client = await cluster.start()
    assert (await notes.get("note 0")).value["colour"] == "red"
    await client.start_downgrade(version="1.0", convert_back=True, by="bob")
    await cluster.shows(client.why, lambda why: "parked" in {one.code for one in why.blockers})
    assert (await notes.get("note 0")).value["colour"] == "red"
    await client.resolve_parked(collection="notes", action="retry", lossy=("colour",), by="bob")
    await cluster.shows(
        client.cluster, lambda now: now.data == "1.0" and not now.converting_back_from
    )
    assert await texts(notes) == (TEXTS, {"1.0"})


@left("converted_back", "0.5.0")
async def test_records_that_were_converted_back_can_be_upgraded_again(cluster):
    notes, _ = map(with_notes, cluster.pair("2.0"))
    client = await cluster.start()
    assert await texts(notes) == (TEXTS, {"1.0"})
    await client.release(by="ann")
    await cluster.completes("2.0")
    assert await texts(notes) == (TEXTS, {"2.0"})


@left("dates", "0.1.0", "0.2.0.dev1")
async def test_a_program_gets_the_plain_values_that_it_was_written_for(cluster):
    first, _ = cluster.pair()
    ordinary, own = first.collection("ordinary", plain=True), first.collection("own")
    ordinary.format("1.0")
    own.format(
        "1.0", encode=lambda day: {"day": day}, decode=lambda kept: date.fromisoformat(kept["day"])
    )
    await cluster.start()
    assert (await ordinary.get("leap")).value == {"day": "2020-02-29"}
    assert (await own.get("leap")).value == DAY
    await own.put("leap", DAY)
    assert (await own.get("leap")).value == DAY


# --- members and the store ------------------------------------------------------------------------


@left("killed", "0.1.0", "0.2.0.dev2", "0.5.0")
async def test_members_that_were_killed_or_stopped_keep_nobody_out(cluster):
    cluster.add("a", "2.0")
    client = await cluster.start()
    members = (await client.members()).members
    assert {one.name: one.installed for one in members} == dict.fromkeys("abc", "2.0")
    await client.exclude(name="b", by="bob", reason="broken", confirm_stopped=True)
    await client.release(by="ann")
    assert (await cluster.blocker("away")).subject == "c"
    await fill.start(cluster.add("c", "2.0"))
    await cluster.completes("2.0")


@left("quarantine", "0.1.0", "0.4.0")
@pytest.mark.parametrize("store", [KEPT, RESTARTED])
async def test_a_quarantine_keeps_its_end(cluster):
    node = cluster.add("a", "2.0")
    await node.start()  # which does not wait until the node has joined
    cluster.client = peerupgrade.Client(await node.serve(), fill.TOKEN)
    # What is left of a hundred years has ten digits.
    await cluster.shows(cluster.client.why, lambda why: re.search(r"wait \d{10} s", str(why)))
    assert not (await cluster.client.cluster()).verified
    with pytest.raises(peerupgrade.RefusedError, match="verified"):
        await cluster.client.exclude(name="a", by="bob", reason="gone", confirm_stopped=True)


@left("short_quarantine", "0.1.0", "0.4.0")
async def test_a_quarantine_ends(cluster):
    cluster.pair("2.0")
    await cluster.start()
    await cluster.completes("2.0")


@left("downgrade_hold", "0.1.0", "0.2.0.dev0", "0.5.0")
@pytest.mark.parametrize("store", [LOST])
async def test_the_state_directories_restore_a_lost_store(cluster, release):
    # The first release did not note the address of its store, so any store may be that one.
    cluster.pair("2.0", moved_from="" if release == "0.1.0" else cluster.sample["url"])
    client = await cluster.start()
    now = await cluster.shows(client.cluster, lambda now: now.verified)
    assert (now.acting, now.downgrades) == ("1.0", 1)
    assert await cluster.holds() == [("ann", "downgraded from 2.0: slow")]
    await client.release(by="ann")
    await cluster.completes("2.0")


@left("migrated", "0.4.0")
@pytest.mark.parametrize(("installed", "expected"), [("1.0", False), ("2.0", True)])
async def test_a_host_that_was_put_back_by_hand_does_not_catch_up(cluster, installed, expected):
    """Only agents catch up, and they would take long to show that they do not."""
    agent = SimpleNamespace(catches_up=True, installs=True, installed=parse_version(installed))
    assert may_catch_up(agent, read_state(cluster.directory / "a")) == expected


@left("stopped", "0.3.0", "0.4.0")
async def test_a_failing_probe_counts_only_if_it_is_known_to_have_passed(cluster, release):
    for node in cluster.pair("2.0"):
        node.on_health(lambda: False)
    client = await cluster.start()
    if Version(release) < Version(
        "0.4.0"
    ):  # these have not noted whether the probe has failed with 1.0, too
        await cluster.completes("2.0")
    else:
        await cluster.blocker("program_unhealthy")
        assert (await client.cluster()).acting == "1.0"


@left("stopped", "0.4.0", "0.5.0")
async def test_a_new_job_runs_beside_an_older_one_only_if_it_is_known_to_be_another(
    cluster, release
):
    async def job(_):
        await asyncio.Event().wait()

    cluster.add("a", "1.0").while_master(job, name="old")
    cluster.add("b", "2.0").while_master(job, name="new")
    client = await cluster.start()
    if Version(release) < Version("0.5.0"):  # b cannot know that it never had the job "old"
        await cluster.shows(client.cluster, lambda now: "under another name" in str(now.jobs))
    else:
        await cluster.shows(
            client.cluster, lambda now: [one.state for one in now.jobs] == ["running"] * 2
        )
