"""Servers that hide their identity or lack commands, imitated by users and by shims of scripts."""

import asyncio
import contextlib
import itertools

import pytest
import pytest_asyncio

from peerupgrade.adapters.memory_store.ledger import RECEIPTS_MAX, Ledger
from peerupgrade.adapters.redis.bus import RedisBus
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.core.messages.replies import Admitted, Done, Failed, Mismatch, Unverified
from peerupgrade.core.messages.requests import Origin, Put, ReadRecord, Scan, SetHold, Write
from peerupgrade.core.model.receipts import Receipt, is_anonymous
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.operators.store_offers import check_offers
from tests.contract.conftest import SERVERS, server_id
from tests.contract.stage import Listener, admit
from tests.contract.test_store_faults import FIRST, become_master, store_of
from tests.support.operator_client import operator_client, url_without
from tests.support.shims import needs_identity, refusing, shim_scripts
from tests.support.store_link import link_to

pytestmark = [
    pytest.mark.asyncio,
    pytest.mark.parametrize("place", SERVERS, indirect=True, ids=server_id),
]


class Hosted:
    """A cluster whose nodes may not call INFO."""

    def __init__(self, url, name, raw, stack):
        self.url, self.name, self.keys, self.raw, self._stack = url, name, Keys(name), raw, stack

    async def connect(self, url=None):
        store = store_of(url or self.url, self.name, timeout_s=20.0)
        return await self._stack.enter_async_context(store)

    @contextlib.asynccontextmanager
    async def losing(self):
        """Lose what is written in the block, while all connections stay open."""
        pattern = f"pu:{{{self.name}}}:*"
        saved = {key: await self.raw.dump(key) for key in await self.raw.keys(pattern)}
        yield
        await self.raw.delete(*await self.raw.keys(pattern))
        for key, dump in saved.items():
            await self.raw.restore(key, 0, dump)
        await asyncio.sleep(0.002)  # no failover is over within the same millisecond


@pytest_asyncio.fixture
async def hosted(place, name):
    async with operator_client(place.url) as raw, contextlib.AsyncExitStack() as stack:
        hosted = Hosted(await url_without(place.url, "info"), name, raw, stack)
        hosted.master = await hosted.connect()
        commit, _ = await become_master(hosted.url, name, hosted.master)
        assert isinstance(await hosted.master.call(commit), Done)
        yield hosted


@pytest.mark.parametrize("others", [0, 3])
async def test_a_node_reveals_that_its_admission_was_lost(hosted, others):
    node = await hosted.connect()
    async with hosted.losing():
        lost = await node.call(admit("b", "b1"))
    for number in range(others):
        admitted = await hosted.master.call(admit(f"c{number}", "c1"))
        assert admitted.incarnation > lost.incarnation
    view = await node.call(ReadRecord())
    assert not view.verified
    assert await hosted.master.call(SetHold("ann", "why")) == Unverified(view)


@pytest.mark.parametrize("lost", [SetHold("ann", "why"), admit("b", "b1")], ids=["hold", "member"])
async def test_a_node_reveals_the_loss_of_what_it_has_only_heard_of(hosted, lost):
    master = hosted.master
    heard = Listener(RedisBus(master.client, hosted.name, receipts=master.receipts))

    async def until_heard(count):
        while len(heard.record) + len(heard.members) < count:
            await asyncio.sleep(0.001)

    async with contextlib.aclosing(heard), asyncio.timeout(120), hosted.losing():
        await until_heard(2)  # both subscriptions
        await (await hosted.connect()).call(lost)
        await until_heard(3)
    assert not (await master.call(ReadRecord())).verified


async def test_the_script_judges_receipts_as_the_reference_does(hosted):
    named, last = 10**14, RECEIPTS_MAX + 2  # ahead of the clock, so that new names are known
    numbers = (1, 2, 3, last - 1, last, last + 1)
    for fields in itertools.product((named - 1, named, named + 1), numbers, (7, 8, 9)):
        ledger = Ledger(named, last, {3: 7, 1: 8, 2: 9})
        stored = {"renamed_ms": named, "number": last, **ledger.times_ms}
        await hosted.raw.hset(hosted.keys.receipts, mapping=stored)
        receipts = hosted.master.receipts._receipts
        receipts.kept = (Receipt(*fields),)
        ledger.check(receipts.kept, 0)
        assert (await hosted.master.call(ReadRecord())).identity == ledger.identity, fields
        assert receipts.kept == (ledger.latest,)


async def test_the_stamp_of_a_lost_document_is_not_used_again(hosted):
    admitted = await hosted.master.call(admit("b", "b1"))
    origin = Origin("b", admitted.incarnation, "g", admitted.view.record.raised_revision)
    store = await hosted.connect()

    async def put(**expected):
        return await store.call(Write(origin, "notes", (Put("k", "1.0", b"1", **expected),)))

    await put()
    async with hosted.losing():
        (lost,) = (await put()).stamps
    (current,) = (await put()).stamps
    assert await put(expect=lost) == Mismatch(0, current)
    ((_, document),) = (await store.call(Scan("notes", "0", 10))).documents
    assert document.stamp == current


@pytest.mark.parametrize(("moved", "has_master"), list(itertools.product((False, True), repeat=2)))
async def test_a_store_with_a_new_address_and_no_master_may_be_a_copy(hosted, moved, has_master):
    if moved:
        await hosted.raw.hset(hosted.keys.receipts, "address", "another")
    if not has_master:
        await hosted.raw.delete(hosted.keys.lock)
    first, second = [await (await hosted.connect()).call(ReadRecord()) for _ in range(2)]
    assert first == second
    assert first.verified == (has_master or not moved)


@needs_identity
async def test_a_user_with_info_shares_the_identity_while_another_needs_it(hosted, place):
    administrator = await hosted.connect(place.url)
    assert isinstance(await administrator.call(admit("b", "b1")), Admitted)
    await hosted.raw.hincrby(hosted.keys.receipts, "needed_until_ms", -61_000)
    assert not is_anonymous((await administrator.call(ReadRecord())).identity)


@pytest.mark.parametrize(
    "shim",
    [
        refusing("INFO"),
        "if command == 'INFO' then error('ERR unsupported') end",
        "if command == 'INFO' then return (call(command, ...):gsub('run_id', 'x')) end",
        "if command == 'INFO' then return (call(command, ...):gsub('master_replid2', 'x')) end",
        "if command == 'INFO' and ... == 'replication' then return '' end",
    ],
    ids=["refused", "raised", "no run_id", "no master_replid2", "no role"],
)
async def test_a_server_that_hides_a_part_of_its_identity(place, name, shim, monkeypatch):
    shim_scripts(monkeypatch, shim)
    async with store_of(place.url, name, timeout_s=20.0) as store:
        assert (await store.call(FIRST)).verified
    (finding,) = await check_offers(link_to(place.url, name), Keys(name))
    assert "it is anonymous" in finding.text


@pytest.mark.parametrize("role", ["slave", "replica"])
async def test_nothing_is_read_from_a_demoted_server(place, name, role, monkeypatch):
    async with store_of(place.url, name, timeout_s=20.0) as store:
        await store.call(FIRST)
        shim_scripts(monkeypatch, f"if command == 'INFO' then return 'role:{role}' end")
        reply = await store.call(ReadRecord())
    assert isinstance(reply, Failed)
    assert "replica" in reply.reason


@pytest.mark.parametrize("by_user", [False, True])
@pytest.mark.parametrize("command", ["TIME", "XADD", "PUBLISH"])
async def test_a_missing_command_is_named(place, name, command, by_user, monkeypatch):
    url = await url_without(place.url, command) if by_user else place.url
    shim_scripts(monkeypatch, "" if by_user else refusing(command))
    async with store_of(url, name, timeout_s=20.0) as store:
        with pytest.raises(ConfigError, match=f"does not let scripts run {command} ") as refused:
            await store.call(FIRST)
    (finding,) = await check_offers(link_to(url, name), Keys(name))
    assert (finding.level, finding.text) == ("error", refused.value.message)


async def test_wait_is_needed_only_if_replicas_are_demanded(place, name, monkeypatch, caplog):
    shim_scripts(monkeypatch, "if command == 'INFO' then return 'slave0:state=online' end")
    url = await url_without(place.url, "wait")
    async with store_of(url, name) as store, store_of(url, name, min_replicas=1) as strict:
        await store.call(FIRST)
        for _ in range(2):
            assert (await store.call(SetHold("ann", "why"))).durable
        with pytest.raises(ConfigError, match="refuses WAIT"):
            await strict.call(SetHold("ann", "why"))
    assert caplog.text.count("refuses WAIT") == 1
    assert "refuses WAIT" in (await check_offers(link_to(url, name), Keys(name)))[1].text
