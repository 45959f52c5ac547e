"""An operator's orders to run or skip one migration (R85, R87)."""

import pytest

from peerupgrade.core.messages.requests import SkipMigration
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.raising.migration_orders import MigrationOrder, order_migration
from peerupgrade.errors import RefusedError
from tests.core.builders import V, record, snapshot
from tests.core.programs import begun, done, having, hook, migrating, migration, note

REGISTERED, FINISHED, LOST, ORDERED = NoteState
RUN = MigrationOrder(migration(), is_done=False, by="ann", reason="checked")
SKIP = MigrationOrder(migration(), is_done=True, by="ann", reason="checked")
OWED = note(member="a", release=V("2.0"))


def ask(order, the_record, *steps):
    state = snapshot(the_record, having("a", hook()), steps=begun(*steps), now_ms=5000)
    return order_migration(state, order)


@pytest.mark.parametrize(
    ("order", "state", "kind"),
    [
        (RUN, ORDERED, "migration ordered: 2.0 fill"),
        (SKIP, FINISHED, "migration skipped: 2.0 fill"),
    ],
)
def test_an_order_decides_only_its_own_lost_migration(order, state, kind):
    others = note(LOST, "early"), note(LOST, "later", "3.0")
    request = ask(order, migrating(others[0], note(LOST), others[1], verification=7))
    assert request.notes == (others[0], note(state, at_ms=5000, era=7), others[1])
    assert (request.revision, request.kind, request.is_done) == (10, kind, order.is_done)
    assert (request.by, request.reason) == ("ann", "checked")


def test_a_migration_cannot_run_before_an_older_lost_one_is_decided():
    both = migrating(note(LOST, "first", "1.5"), note(LOST))
    with pytest.raises(RefusedError, match="may build on the migration 'first'"):
        ask(RUN, both)
    assert ask(SKIP, both).notes[1].state is FINISHED
    assert ask(RUN, migrating(note(ORDERED, "first", "1.5"), note(LOST))).notes[1].state is ORDERED


def test_a_missed_migration_is_ordered_as_a_late_one():
    request = ask(RUN, record("2.0", first_migrated_from=V("1.0")))
    assert request.notes == (note(ORDERED, at_ms=5000, is_late=True),)


def test_an_owed_migration_that_has_not_begun_is_skipped_in_its_note():
    assert [one.state for one in ask(SKIP, migrating(OWED)).notes] == [FINISHED]


@pytest.mark.parametrize("the_record", [migrating(OWED), record(None)])
def test_any_other_skip_is_left_to_the_store(the_record):
    assert ask(SKIP, the_record, hook()) == SkipMigration(V("2.0"), "fill", "ann", "checked")


@pytest.mark.parametrize(
    ("the_record", "steps", "rule", "why"),
    [
        (migrating(OWED), [], "no_migration", "does not wait for an order"),
        (record(None, migration_notes=(note(LOST),)), [], "no_migration", "does not wait"),
        (migrating(note(LOST)), [done()], "no_migration", "'fill' for 2.0 has finished"),
        (migrating(note(LOST), identity="another server"), [], "unverified", "not verified"),
    ],
)
def test_a_run_that_nothing_waits_for_is_refused(the_record, steps, rule, why):
    with pytest.raises(RefusedError, match=why) as refused:
        ask(RUN, the_record, *steps)
    assert refused.value.rule == rule
