"""An observer is master only to take care of a cluster that needs one (R54)."""

from tests.core.builders import member, record, snapshot
from tests.core.test_master import began, requested


def test_an_observer_that_has_not_resigned_yet_begins_no_raise():
    master, _ = began(snapshot(record("1.0"), member("a")))
    master.observes = True
    master.known.snapshot = snapshot(record("1.0"), member("a", "2.0"))
    assert requested(master.decide(1.0)) == []
    master.observes = False
    assert requested(master.decide(1.0)) != []
