"""Writes to a collection while its node switches versions, or lacks its store."""

import pytest

from peerupgrade import StaleVersionError, UnavailableError

KINDS = pytest.mark.parametrize(
    "kind", [{}, {"lease_s": 10}, {"ephemeral": True, "bake_s": 0}], ids=str
)


def notes_of(node):
    notes = node.collection("notes")
    notes.format("1.0")
    return notes


@KINDS
async def test_on_acting_writes_at_the_start_in_a_raise_and_in_a_downgrade(cluster, kind):
    def release(node):
        notes = notes_of(node)
        node.on_acting(lambda version, previous: notes.put(f"{previous} {version}", 1))

    node = await cluster.start("a", "1.0", release, **kind)
    node.installed_changed("2.0")
    await node.wait_migrated("2.0", timeout_s=600)
    await cluster.downgrade("1.0")
    keys = {record.key async for record in node.collection("notes").scan()}
    assert keys == {"None 1.0", "1.0 2.0", "2.0 1.0"}


@KINDS
@pytest.mark.parametrize("end", ["restart", "wipe"])
async def test_an_outage_is_one_kind_of_error_until_writes_work_again(cluster, kind, end):
    await cluster.start("a", "1.0", notes_of, quarantine_s=15, **kind)
    cluster.store.down, outcomes = True, []
    for second in range(150):
        if second == 60:
            getattr(cluster.store, end)()
            cluster.store.down = False
        try:
            outcomes.append(await cluster.programs["a"].put("a", 1))
        except UnavailableError as error:
            outcomes.append(error)
        await cluster.advance(seconds=1)
    assert isinstance(outcomes[59], StaleVersionError) == bool(kind)
    assert isinstance(outcomes[-1], int)


async def test_a_node_that_is_out_of_service_has_no_outage(cluster):
    node = await cluster.start("a", "1.0", notes_of)
    await node.operations.set_away(True)
    with pytest.raises(StaleVersionError) as raised:
        await cluster.programs["a"].put("a", 1)
    assert not isinstance(raised.value, UnavailableError)
