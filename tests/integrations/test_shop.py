"""A database changes under load: see `tests/examples/shop`."""

import pytest

from tests.examples.shop.trial import run
from tests.support.postgres import IS_INSTALLED


@pytest.mark.trial(ci=True)
@pytest.mark.asyncio
@pytest.mark.skipif(not IS_INSTALLED, reason="apt install postgresql")
async def test_no_request_fails_and_no_write_is_lost_while_masters_are_killed():
    requests, killed = await run(kills=4)
    assert list(requests) == [200]
    assert killed.total() == 4
    assert killed["acting 1.0, data 1.0"] >= 2
