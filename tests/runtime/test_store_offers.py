"""`doctor` beside a server that runs no scripts for subscribers, which a proxy imitates."""

from contextlib import aclosing

import pytest

from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.runtime.operators.store_offers import check_offers
from tests.adapters.topologies import PASSWORD, link_to, port_of, started
from tests.support.proxy import Proxy


class Strict(Proxy):
    """Spoils the scripts that a connection sends after it has subscribed."""

    async def _pump(self, reader, writer, way):
        read, has_subscribed = reader.read, False

        async def spoiled(size):
            nonlocal has_subscribed
            data = await read(size)
            has_subscribed |= b"SUBSCRIBE" in data
            return data.replace(b"EVAL", b"EVIL") if has_subscribed else data

        reader.read = spoiled
        await super()._pump(reader, writer, way)


@pytest.mark.asyncio
async def test_a_server_that_refuses_scripts_after_a_subscription_is_an_error(tmp_path):
    async def errors_at(port):
        link = link_to(f"redis://:{PASSWORD}@127.0.0.1:{port}", 30)
        return [one.text for one in await check_offers(link, Keys("c")) if one.level == "error"]

    async with (
        started(tmp_path, find_server()) as server,
        Strict(("127.0.0.1", port_of(server))) as proxy,
    ):
        assert await errors_at(port_of(server)) == []
        (text,) = await errors_at(proxy.port)
        assert "no scripts on a connection that has subscribed" in text


@pytest.mark.asyncio
@pytest.mark.parametrize(("channels", "count"), [("resetchannels", 1), ("&pu:*", 0)])
async def test_a_user_without_channels_gets_a_warning(tmp_path, channels, count):
    async with started(tmp_path, find_server()) as server:
        place = f"127.0.0.1:{port_of(server)}"
        async with aclosing(await link_to(f"redis://:{PASSWORD}@{place}", 30).connect()) as admin:
            await admin.ask("ACL", "SETUSER", "app", "on", ">pw", "~*", "+@all", channels)
        findings = await check_offers(link_to(f"redis://app:pw@{place}", 30), Keys("c"))
    assert sum("no node can start" in one.text for one in findings) == count
