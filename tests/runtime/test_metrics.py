"""What a real node answers to a scrape, and what that costs the store: nothing."""

import asyncio
import re

import aiohttp
import pytest
from redis.asyncio import Redis

import peerupgrade
from peerupgrade.adapters.embedded.server import EmbeddedServer
from peerupgrade.agent.agent_node import AgentNode
from peerupgrade.core.membership.health import Supervision
from peerupgrade.core.messages.inputs import ProgramState

_SCRAPES = 20


def _node(name, tmp_path, server):
    state_dir = tmp_path / name
    state_dir.mkdir()
    settings = peerupgrade.Settings(
        name=name,
        installed="1.0",
        store=server.url,
        state_dir=str(state_dir),
        quarantine_s=0.1,
        lock_ttl_s=60.0,  # no beat disturbs the count
        gossip="",
    )
    return AgentNode(settings)


async def _scripts_called(client):
    """Every request to the store is a script; only PINGs are none."""
    stats = await client.info("commandstats")
    return sum(
        counts["calls"] for name, counts in stats.items() if re.search("eval|fcall|script", name)
    )


async def _scrape(session, url):
    async with session.get(f"{url}/metrics") as answer:
        assert answer.status == 200
        return await answer.text()


async def _until_scraped(session, url, line):
    async with asyncio.timeout(120):
        while line not in (text := await _scrape(session, url)).splitlines():
            await asyncio.sleep(0.02)
    return text


@pytest.mark.asyncio
async def test_scrapes_of_the_master_cost_no_call_to_the_store_and_all_tell_when_it_is_away(
    tmp_path,
):
    async with (
        EmbeddedServer(tmp_path / "server", tcp=True) as server,
        Redis.from_url(server.url) as client,
        aiohttp.ClientSession() as session,
        _node("a", tmp_path, server) as master,
        _node("b", tmp_path, server) as other,
    ):
        urls = [await master.serve(), await other.serve()]
        counted = 'peerupgrade_members{membership="serving"} 2.0'
        await _until_scraped(session, urls[0], counted)
        before = await _scripts_called(client)
        for _ in range(_SCRAPES):
            await _scrape(session, urls[0])
        assert await _scripts_called(client) == before
        texts = [await _scrape(session, url) for url in urls]
        assert counted in texts[0]
        assert "peerupgrade_members" not in texts[1]
        for text in texts:
            assert 'peerupgrade_cluster_info{acting="1.0",data="1.0"} 1.0' in text
            assert "peerupgrade_store_answers 1.0" in text
        await server.stop()
        for url in urls:
            text = await _until_scraped(session, url, "peerupgrade_store_answers 0.0")
            assert 'code="store_unreachable"' in text
        await server.start()
        for url in urls:
            await _until_scraped(session, url, "peerupgrade_store_answers 1.0")


@pytest.mark.asyncio
async def test_each_restart_of_the_program_counts_at_once(tmp_path):
    async with EmbeddedServer(tmp_path / "server", tcp=True) as server:
        node = _node("a", tmp_path, server)
        node.supervise(Supervision())
        async with node, aiohttp.ClientSession() as session:
            url = await node.serve()
            for _ in range(3):
                node.program_changed(ProgramState.STARTED)
                node.program_changed(ProgramState.EXITED, "exited with 1")
            text = await _scrape(session, url)
    assert "peerupgrade_program_restarts_total 3.0" in text
    assert "peerupgrade_program_healthy 0.0" in text
