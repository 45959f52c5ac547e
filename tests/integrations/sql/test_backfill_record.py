"""What the notes about backfills mean for the contractions of their release."""

import pytest

from peerupgrade.integrations.sql.backfill_record import DONE, RUN, UNKNOWN, unfinished
from peerupgrade.integrations.sql.ledger import COMPLETE, Filling, Ledger, Note


def wait_with(kind, name, value):
    return unfinished(Ledger({}, {(kind, "cents"): {name: value}}), "cents")


@pytest.mark.parametrize(
    ("note", "advice"),
    [
        ((Note.QUESTION, "fill", UNKNOWN), "unknown whether the backfill fill has run"),
        ((Note.QUESTION, "fill", RUN), f"SET value = '{DONE}'"),
        ((Note.BACKFILL, "fill", ""), f"SET value = '{COMPLETE}'"),
        ((Note.RELEASE, "", Filling.OPEN), "Run a release that still has this change"),
    ],
)
def test_an_unfinished_backfill_needs_an_operator(note, advice):
    wait = wait_with(*note)
    assert wait.needs_operator
    assert advice in wait.reason


def test_a_finished_or_needless_backfill_holds_nothing_back():
    assert wait_with(Note.QUESTION, "fill", DONE) is None
    assert wait_with(Note.BACKFILL, "fill", COMPLETE) is None
    assert wait_with(Note.RELEASE, "", Filling.NEEDLESS) is None
