"""Secrets in what the application reports do not reach the store."""

import pytest

from peerupgrade.core.messages.inputs import PersistFailed, Probed
from peerupgrade.core.model.checks import Check
from peerupgrade.runtime.driving.cleaning import without_secrets
from peerupgrade.runtime.program.upgrade_checks import UpgradeChecks

TEXT = "http://ann:hush@prometheus:9090 does not answer"


@pytest.mark.parametrize("event", [Probed(1, TEXT), PersistFailed(TEXT)])
def test_errors_have_no_passwords(event):
    clean = str(without_secrets(event))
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
