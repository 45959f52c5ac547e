"""Offers and locks of the jobs that the master leaves to other nodes (R90), in every store."""

import json

import pytest

from peerupgrade.adapters.memory_store.job_locks import vacancies
from peerupgrade.core.messages.broadcasts import JobsVacant
from peerupgrade.core.messages.locks import AcquireLock, ExtendLock, ReleaseLock
from peerupgrade.core.messages.replies import (
    Conflict,
    Fenced,
    JobsOffered,
    Stale,
    Unverified,
    Written,
)
from peerupgrade.core.messages.requests import Author, Claim, HoldJob, OfferJobs, Write
from peerupgrade.core.model.record import epoch_by_clock
from tests.contract.stage import HOUR_MS, MemorySide, attach, clock_ms, formed, told
from tests.contract.test_data import origin, put
from tests.support.values import replace

pytestmark = pytest.mark.asyncio


def offer(stage, number=1, token="m1", **jobs):
    return OfferJobs(token, stage.state.record.epoch, number, jobs)


def take(node="a", name="sweep", ttl_ms=HOUR_MS):
    return HoldJob(node, "g", name, 0, ttl_ms)


async def offered(stage, barred=()):
    await formed(stage)
    await told(stage, offer(stage, sweep=barred), JobsOffered)


async def held(stage):
    """Let "a" take the lock, and return the request that extends it."""
    await offered(stage)
    await stage.call(take())
    return replace(take(), epoch=await same_lock(stage))


async def same_lock(stage, **changes):
    """Give both stores the same lock, since the clock may have ticked between them."""
    lock = stage.state.job_locks["sweep"] = replace(stage.state.job_locks["sweep"], **changes)
    if isinstance(stage.side, MemorySide):
        stage.side.cluster.state.job_locks["sweep"] = lock
    else:
        fields = {name: str(getattr(lock, name)) for name in lock.__struct_fields__}
        stored = json.dumps({"sweep": fields})
        await stage.side.raw.hset(stage.side.keys.record, "_job_locks", stored)
    return lock.epoch


async def is_vacant(stage):
    """Compare what a heartbeat announces in both stores, and return whether it has the job."""
    await stage.ask_lock(ExtendLock(stage.state.lock.token, HOUR_MS, stage.state.record.epoch))
    return vacancies(stage.state, clock_ms()) == [JobsVacant(("sweep",))]


async def test_the_first_node_gets_an_offered_job_until_it_releases_the_lock(stage):
    extend = await held(stage)
    assert extend.epoch > epoch_by_clock(clock_ms() - HOUR_MS)
    assert not (await stage.call(take("b"))).epoch
    assert (await stage.call(extend)).epoch == extend.epoch
    assert not await is_vacant(stage)
    await stage.call(replace(extend, ttl_ms=0))
    assert await is_vacant(stage)
    assert not (await stage.call(extend)).epoch
    assert (await stage.call(take("b"))).epoch > extend.epoch


@pytest.mark.parametrize("differs", [{"id": "b"}, {"epoch": 5}], ids="-".join)
async def test_only_the_holder_extends_or_releases_a_lock(stage, differs):
    other = replace(await held(stage), **differs)
    for request in (other, replace(other, ttl_ms=0)):
        assert not (await stage.call(request)).epoch
    assert stage.state.job_locks["sweep"].node == "a"


async def test_an_expired_lock_goes_to_another_node(stage):
    extend = await held(stage)
    await same_lock(stage, until_ms=1)
    assert await is_vacant(stage)
    assert not (await stage.call(extend)).epoch
    assert (await stage.call(take("b"))).epoch


async def test_a_lock_lasts_no_longer_than_asked_after_the_clock_was_set_back(stage):
    await held(stage)
    await same_lock(stage, until_ms=clock_ms() + 2 * HOUR_MS)
    assert await is_vacant(stage)
    assert not (await stage.call(take("b"))).epoch
    assert stage.state.job_locks["sweep"].until_ms <= clock_ms() + HOUR_MS


async def test_a_job_is_given_only_to_a_node_to_which_it_is_offered(stage):
    await offered(stage, barred=("c", "a"))
    for request in (take(), take("b", "other")):
        reply = await stage.call(request)
        assert (reply.epoch, reply.is_offered) == (0, False)
    assert (await stage.call(take("b"))).epoch


async def test_no_job_is_given_during_an_election(stage):
    await offered(stage)
    await stage.ask_lock(ReleaseLock("m1"))
    await stage.ask_lock(AcquireLock("n1", HOUR_MS))
    assert not (await stage.call(take())).epoch


async def test_an_offer_ends_with_its_term_and_a_lock_does_not(stage):
    extend = await held(stage)
    outdated = offer(stage, 2, sweep=())
    await stage.ask_lock(ReleaseLock("m1"))
    assert (await stage.ask_lock(AcquireLock("n1", HOUR_MS))).epoch == extend.epoch
    await stage.call(Claim("n", "n1", 0))
    reply = await stage.call(extend)
    assert (reply.epoch, reply.is_offered) == (extend.epoch, False)
    await told(stage, outdated, Fenced)
    assert (await stage.call(offer(stage, token="n1"))).locked == ("sweep",)


async def test_a_late_offer_does_not_undo_a_newer_one(stage):
    await formed(stage)
    await stage.call(offer(stage, 2))
    await told(stage, offer(stage, 1, sweep=()), Conflict)
    assert not await is_vacant(stage)


async def test_a_restart_of_the_store_ends_the_offers(stage):
    extend = await held(stage)
    await stage.change_identity()
    await told(stage, extend, Unverified)
    await told(stage, offer(stage, 2), Unverified)
    await stage.call(attach(stage))
    assert not (await stage.call(extend)).is_offered


async def test_a_node_of_another_generation_gets_no_job(stage):
    await offered(stage)
    await told(stage, replace(take(), generation="h"), Unverified)


async def test_only_the_holder_of_its_lock_writes_for_a_job_or_a_hook(stage):
    async def is_written(job, epoch):
        write = Write(origin(stage), "notes", (put("k"),), author=Author(job, epoch))
        reply = await stage.call(write)
        assert isinstance(reply, Written) or reply == Stale("replaced")
        return isinstance(reply, Written)

    locks, masters = (await held(stage)).epoch, stage.state.record.epoch
    assert [await is_written("sweep", one) for one in (masters, locks)] == [False, True]
    for own in ("", "a job with blanks"):
        assert [await is_written(own, one) for one in (masters - 1, masters)] == [False, True]
    await same_lock(stage, until_ms=clock_ms() - 1000)
    assert [await is_written("sweep", one) for one in (masters, locks)] == [True, False]
