"""Responses take their fields from the values of the core, by name."""

from types import SimpleNamespace

import msgspec
import pytest

from peerupgrade.api.responses import cluster_record
from peerupgrade.api.structs.status import Blocker, Doctor, Finding, Hold, UpgradeInProgress
from peerupgrade.core.model import advised, holds
from peerupgrade.core.model.record import ClusterRecord, Repartition
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.ways import change, run
from peerupgrade.core.reasons import codes
from peerupgrade.core.reasons.rollout_reasons import soaking

HOLD = holds.Hold("ann", "closing", 1000)


def test_given_fields_replace_those_of_the_source():
    assert Hold.of(HOLD, by="bob") == Hold(by="bob", reason="closing", at_ms=1000, cause="order")


def test_values_get_their_declared_types():
    upgrade = SimpleNamespace(before=parse_version("1.0"), started_at_ms=None)
    assert UpgradeInProgress.of(upgrade) == UpgradeInProgress(before="1.0")
    finding = SimpleNamespace(level="ok", subject="store", text="", hint="", token="secret")
    doctor = Doctor.of(SimpleNamespace(findings=[finding], covers_members=True))
    assert doctor.findings == (Finding(level="ok", subject="store"),)


def test_a_name_that_one_side_lacks_is_an_error():
    with pytest.raises(AttributeError, match="reason"):
        Hold.of(SimpleNamespace(by="ann"))
    with pytest.raises(TypeError, match="author"):
        Hold.of(HOLD, author="ann")


def test_a_record_has_its_freezes_and_its_repartition():
    freeze = holds.Freeze("1970-01-02..1970-01-02", 86_400_000, 172_800_000, "ann", "sales")
    change = Repartition(1, 4, "ann", "growth", 1000, 7)
    shown = cluster_record(ClusterRecord("g", freezes=(freeze,), repartition=change))
    assert shown.freezes[0].ends_at == "1970-01-03T00:00:00.000Z"
    assert (shown.repartition.to, shown.repartition.moving) == (4, False)


def test_a_remedy_has_exactly_its_released_fields_in_json_even_when_they_are_empty():
    advice = change(soak_ms=0).before(run(advised.Resume()))
    blocker = Blocker.of(codes.Blocker(soaking.code, "", 0, "", (advice,)), urgent=False)
    [way] = msgspec.to_builtins(blocker)["ways"]
    fields = {"act", "nodes", "arguments", "words", "condition", "purpose", "then"}
    assert way.keys() == way["then"][0].keys() == fields
    assert (way["act"], way["arguments"]) == ("upgrade change", ("--soak", "0s"))
