"""What the notes about backfills mean for the contractions of their release."""

import msgspec
import pytest

from peerupgrade import Node, Settings
from peerupgrade.integrations.sql.backfill_record import DONE, RUN, UNKNOWN, unfinished
from peerupgrade.integrations.sql.backfills import Registered
from peerupgrade.integrations.sql.columns.change import changes_of
from peerupgrade.integrations.sql.contractions import Contractions
from peerupgrade.integrations.sql.fence import Fence
from peerupgrade.integrations.sql.history import History, State
from peerupgrade.integrations.sql.ledger import COMPLETE, NOTES, Filling, Ledger, Note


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


@pytest.mark.parametrize(
    ("filling", "is_in_doubt"), [(Filling.OPEN, False), (Filling.DONE, True), (None, True)]
)
def test_a_backfill_without_a_record_may_run_only_in_an_open_release(project, filling, is_in_doubt):
    project.add("wider", "ALTER TABLE account ADD cents integer", expand="2.0")
    scheme = Node(Settings(standalone=True, installed="2.0")).scheme
    history = History(str(project.directory), scheme, {}, "")
    backfill = Registered(history, scheme.parse("2.0"), "fill", print, None)
    notes = {(Note.RELEASE, "2.0"): {"": filling}} if filling else {}
    state = State(Ledger({}, notes), {"wider"}, set(), set(), set())
    assert backfill.is_in_doubt(state, [backfill], is_active=True) == is_in_doubt


def obstacle_of_last_contraction(project):
    scheme = Node(Settings(standalone=True, changes=["cents"])).scheme
    history, fence = History(str(project.directory), scheme, {}, ""), Fence(None)
    fence.create(project.engine)
    project.sql(f"DELETE FROM {NOTES.name} WHERE kind = '{Note.RELEASE}'")  # no backfill is open
    return Contractions(project.engine, history).check(history.revisions[-1], fence, None).reason


def test_a_column_stays_until_its_successor_is_filled(project):
    project.begin()
    project.change("replace_column('account', 'euros', 'amount')")
    with project.engine.begin() as connection:
        (change,) = changes_of(Ledger.read(connection), "cents")
        unfilled = msgspec.json.encode(msgspec.structs.replace(change, is_filled=False)).decode()
        connection.execute(NOTES.update().filter_by(kind=Note.COLUMN).values(value=unfilled))
    assert "not filled" in obstacle_of_last_contraction(project)


def test_the_contractions_of_a_release_keep_their_order(project):
    project.begin()
    project.add("archive", "SELECT archive_everything()", contract="cents")
    project.add("drop", "ALTER TABLE account DROP fax", contract="cents")
    project.upgrade()
    assert obstacle_of_last_contraction(project) == "it follows archive"
