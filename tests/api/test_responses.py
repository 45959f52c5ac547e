"""Responses take their fields from the values of the core, by name."""

from types import SimpleNamespace

import pytest

from peerupgrade.api.structs.status import Doctor, Finding, Hold, UpgradeInProgress
from peerupgrade.core.model import holds
from peerupgrade.core.model.schemes import parse_version

HOLD = holds.Hold("ann", "closing", 1000)


def test_given_fields_replace_those_of_the_source():
    assert Hold.of(HOLD, by="bob") == Hold(by="bob", reason="closing", at_ms=1000)


def test_values_get_their_declared_types():
    upgrade = SimpleNamespace(before=parse_version("1.0"), started_at_ms=None)
    assert UpgradeInProgress.of(upgrade) == UpgradeInProgress(before="1.0")
    finding = SimpleNamespace(level="ok", subject="store", text="", hint="", token="secret")
    doctor = Doctor.of(SimpleNamespace(findings=[finding]))
    assert doctor.findings == (Finding(level="ok", subject="store"),)


def test_a_name_that_one_side_lacks_is_an_error():
    with pytest.raises(AttributeError, match="reason"):
        Hold.of(SimpleNamespace(by="ann"))
    with pytest.raises(TypeError, match="author"):
        Hold.of(HOLD, author="ann")
