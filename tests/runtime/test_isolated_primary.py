"""How long a primary accepts writes without its replicas (R21), and who warns of that."""

import asyncio
import contextlib
import signal

import psutil
import pytest
import pytest_asyncio
import redis

from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.redis.preflight import preflight, problems
from tests.adapters import topologies
from tests.adapters.topologies import PASSWORD, connected, link_to, port_of
from tests.guide.blocks import blocks
from tests.runtime.test_failovers import made, run, warnings
from tests.support.operator_client import url_without
from tests.support.servers import on_every_server
from tests.support.waiting import eventually, until

pytestmark = pytest.mark.asyncio
LAG = "min-replicas-max-lag"


@pytest_asyncio.fixture
async def stack():
    async with contextlib.AsyncExitStack() as stack:
        yield stack


async def as_in_the_guide(stack, directory, binary):
    """Return a primary with the settings of the guide, and its replica."""
    primary, replica = await topologies.pair(stack, directory, binary)
    (settings,) = (one.text for one in blocks("store") if one.text.startswith("appendonly"))
    for line in settings.splitlines():
        await run(primary.url, "CONFIG", "SET", *line.split()[:2])
    await eventually(lambda: accepts(primary))
    return primary, replica


async def accepts(server):
    with contextlib.suppress(redis.ResponseError):
        return await run(server.url, "SET", "k", 1)


async def flaws_of(url):
    async with connected(link_to(url)) as connection:
        return [flaw for flaw in problems(await preflight(connection)) if LAG in flaw.text]


@on_every_server
async def test_each_unsafe_lag_is_named_and_the_advice_ends_the_warning(stack, tmp_path, binary):
    primary, _ = await as_in_the_guide(stack, tmp_path, binary)
    assert await flaws_of(primary.url) == []
    for lag, words in ((10, "for up to 12 s"), (3, "for up to 5 s"), (0, f"{LAG} is 0")):
        await run(primary.url, "CONFIG", "SET", LAG, lag)
        (flaw,) = await flaws_of(primary.url)
        assert words in flaw.text
        advice = flaw.hint.split()
        await run(primary.url, "CONFIG", "SET", LAG, advice[advice.index(LAG) + 1])
        assert await flaws_of(primary.url) == []
    (flaw,) = await flaws_of(await url_without(primary.url, "config"))
    assert f"{LAG} allows, which it hides" in flaw.text


async def test_doctor_warns_of_a_number_of_replicas_that_a_minority_reaches(stack, tmp_path):
    primary, _ = await as_in_the_guide(stack, tmp_path, binary := find_server())
    others = [await topologies.replica(stack, tmp_path / name, binary, primary) for name in "ab"]

    async def has_replicas(number):
        info = await run(primary.url, "INFO", "replication")
        return info["min_slaves_good_slaves"] == number

    async def findings():
        return [one for one in await node.operations.doctor() if one.level != "ok"]

    await eventually(lambda: has_replicas(3))
    async with made(primary.url) as node:
        (finding,) = await findings()
        assert finding.level == "warning"
        assert "together with 1 of its 3 replicas" in finding.text
        await run(primary.url, "CONFIG", "SET", *finding.hint.split()[1:3])
        assert await findings() == []
    for replica in others:
        await run(replica.url, "REPLICAOF", "NO", "ONE")
    await eventually(lambda: has_replicas(1))
    assert not await accepts(primary)
    await run(primary.url, "CONFIG", "SET", "min-replicas-to-write", 1)
    assert await accepts(primary)


async def test_doctor_and_the_log_warn_of_sentinels_that_do_not_wait_for_the_lag(
    stack, tmp_path, caplog
):
    primary, _ = await as_in_the_guide(stack, tmp_path, binary := find_server())
    port = await stack.enter_async_context(
        topologies.sentinel(tmp_path / "s", binary, port_of(primary))
    )
    sentinel = f"redis://127.0.0.1:{port}"
    await run(sentinel, "SENTINEL", "SET", "main", "quorum", 2, "down-after-milliseconds", 3000)
    async with made(f"redis+sentinel://:{PASSWORD}@127.0.0.1:{port}/main") as node:
        (finding,) = [one for one in await node.operations.doctor() if LAG in one.text]
        await until(lambda: any(finding.text in text for text in warnings(caplog)))
        _, setting, _, value, *_ = finding.hint.split()
        await run(sentinel, "SENTINEL", "SET", "main", setting, value)
        assert not [one for one in await node.operations.doctor() if LAG in one.text]


@on_every_server
@pytest.mark.trial
async def test_a_silent_replica_counts_until_its_lag_exceeds_the_setting(stack, tmp_path, binary):
    primary, replica = await as_in_the_guide(stack, tmp_path, binary)
    process = psutil.Process(replica.pid)
    process.send_signal(signal.SIGSTOP)
    stack.callback(process.send_signal, signal.SIGCONT)
    lags = []  # by the server's own clock, so that a busy machine does not matter
    while True:
        lag = (await run(primary.url, "INFO", "replication"))["slave0"]["lag"]
        if not await accepts(primary):
            break
        lags.append(lag)
        await asyncio.sleep(0.05)
    assert max(lags) <= 4
    assert (await run(primary.url, "INFO", "replication"))["slave0"]["lag"] > 2
