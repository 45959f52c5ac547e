"""Secrets in what the application reports do not reach the store."""

from contextlib import aclosing

import pytest

from peerupgrade.core.messages.effects import Emit
from peerupgrade.core.messages.inputs import PersistFailed, Probed
from peerupgrade.core.model.checks import Check
from peerupgrade.core.model.events import EventName
from peerupgrade.runtime.driving.cleaning import with_clean_texts
from peerupgrade.runtime.driving.event_log import Events
from peerupgrade.runtime.program.upgrade_checks import UpgradeChecks

TEXT = "http://ann:hush@prometheus:9090 does not answer"


@pytest.mark.parametrize("event", [Probed(1, TEXT), PersistFailed(TEXT)])
def test_errors_have_no_passwords(event):
    clean = str(with_clean_texts(event))
    assert "hush" not in clean
    assert "does not answer" in clean


@pytest.mark.asyncio
async def test_errors_of_checks_have_no_passwords():
    def measure(_):
        raise OSError(TEXT)

    checks = UpgradeChecks()
    checks.register(Check(name="errors", at_most=1), measure)
    error = (await checks.measure("a", ()))["errors"].error
    assert "hush" not in error
    assert "does not answer" in error


@pytest.mark.parametrize("before", ["word " * 1590, f"token={'x' * 7943} "], ids=["words", "mask"])
def test_no_part_of_a_password_survives_the_cut_of_a_long_text(before):
    for shift in range(60):
        text = f"{before}{' ' * shift}{TEXT}{' more' * 1000}"
        assert "ann:h" not in with_clean_texts(Probed(1, text)).error


@pytest.mark.asyncio
async def test_listeners_get_events_without_passwords():
    events = Events("a")
    async with aclosing(events.listen()) as heard:
        events.publish(Emit(EventName.CALLBACK_FAILED, TEXT, TEXT), None)
        event = await anext(heard)
    assert event.detail == event.sentence == "http://***@prometheus:9090 does not answer"
