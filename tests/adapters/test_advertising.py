"""A gossip address that cannot work is reported. These tests send no packet."""

import pytest

from peerupgrade.adapters.advertising import check_advertised
from peerupgrade.errors import ConfigError
from peerupgrade.settings import Settings

pytestmark = pytest.mark.asyncio
LOCAL, REMOTE = "redis://127.0.0.1:1", "redis://192.0.2.9"


def settings(store, gossip, advertise):
    given = {"store": store, "gossip": gossip, "advertise": advertise}
    return Settings(name="a", installed="1", gossip_between_machines=True, **given)


@pytest.mark.parametrize(
    ("given", "wrong"),
    [
        ((LOCAL, "0.0.0.0:1", ""), "only a loopback address"),
        ((REMOTE, "0.0.0.0:1", "127.0.0.1:1"), "every other machine to itself"),
        ((REMOTE, "0.0.0.0:1", "0.0.0.0:1"), "every other machine to itself"),
        ((REMOTE, "127.0.0.1:1", "192.0.2.1:1"), "other machines cannot reach"),
        ((REMOTE, "0.0.0.0:1", "[2001:db8::1]:1"), "IPv6"),
    ],
)
async def test_an_address_that_cannot_work_is_an_error(given, wrong):
    with pytest.raises(ConfigError, match=wrong):
        await check_advertised(settings(*given))


async def test_an_address_that_may_work_is_no_error(caplog):
    await check_advertised(settings(REMOTE, "127.0.0.1:0", ""))
    await check_advertised(settings(LOCAL, "0.0.0.0:1", "127.0.0.1:1"))
    assert not caplog.text
    await check_advertised(settings(REMOTE, "192.0.2.1:1", "192.0.2.2:1"))
    assert "NAT" in caplog.text
