"""What a program is asked, and what counts as an answer."""

import asyncio
import time

import pytest

from peerupgrade.core.membership.health import Probing
from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.health_checks import HealthChecks

pytestmark = pytest.mark.asyncio


def checks(*registered, timeout_s=5.0):
    made = HealthChecks()
    for check in registered:
        made.register(check, Probing(timeout_s=timeout_s))
    return made


async def well():
    return True


async def broken():
    raise ValueError("no database")


def mute():
    raise RuntimeError


async def hangs():
    await asyncio.sleep(60)


@pytest.mark.parametrize(
    ("asked", "error"),
    [
        ([well, lambda: None], ""),
        ([lambda: True, broken], "no database"),
        ([mute], "RuntimeError"),
        ([well, lambda: False], "<lambda> returned False"),
    ],
)
async def test_every_callback_must_be_content(asked, error):
    assert await checks(*asked).run() == error


async def test_a_probe_that_times_out_is_unhealthy():
    assert await checks(well, hangs, timeout_s=0.05).run() == "no answer within 0.05 s"


async def test_a_timeout_of_the_check_itself_is_reported_as_its_error():
    async def queries():
        raise TimeoutError("the database took 0.2 s")

    assert await checks(queries).run() == "the database took 0.2 s"


async def test_all_are_asked_alike():
    made = checks(well)
    with pytest.raises(ConfigError, match="must share one probing"):
        made.register(broken, Probing(interval_s=1.0))


@pytest.mark.asyncio
async def test_a_plain_check_that_overruns_its_limit_has_failed():
    checks = HealthChecks()
    checks.register(lambda: time.sleep(0.05), Probing(timeout_s=0.01))
    assert await checks.run() == "no answer within 0.01 s"
