"""Events that nodes report when the record changes."""

from peerupgrade.core.membership.record_events import record_events
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import CompletedUpgrade, UpgradeInProgress
from tests.core.builders import V, record
from tests.support.values import replace


def words(before, after):
    return [f"{told.event}: {told.detail}" for told in record_events(before, after)]


def test_events_of_a_whole_raise():
    before = record()
    began = replace(before, revision=11, upgrade=UpgradeInProgress("1.0", 1000))
    assert words(before, began) == ["upgrade began: from 1.0"]
    floor = replace(began, revision=12, floor=V("2.0"))
    assert words(began, floor) == ["floor: 2.0: older nodes are no longer admitted"]
    raised = replace(floor, revision=13, acting=V("2.0"), raised_revision=13)
    assert words(floor, raised) == ["acting: 2.0, was 1.0"]
    settled = replace(raised, revision=14, settled_revision=13)
    assert words(raised, settled) == ["settled: every member operates at 2.0"]
    done = CompletedUpgrade("1.0", "2.0", 1000, 3500)
    complete = replace(settled, revision=15, upgrade=None, completion=done)
    assert words(settled, complete) == ["completed: 2.0 after 2.5 s"]


def test_events_of_a_hold():
    before = record()
    held = replace(before, revision=11, hold=Hold("ann", "friday", 1))
    assert words(before, held) == ["held: by ann: friday"]
    assert words(held, replace(before, revision=12)) == ["released: "]


def test_events_of_a_new_master_and_a_verification():
    before = record(master="a")
    assert words(before, replace(before, master="b", epoch=4)) == ["new master: b, epoch 4"]
    verified = replace(before, revision=11, verification=7)
    assert "verified" in words(before, verified)[0]


def test_no_events_without_a_newer_record():
    before = record()
    assert words(before, before) == []
    assert words(None, before) == []
    assert words(before, None) == []
