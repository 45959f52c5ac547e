"""Which migrations are owed or missed, and which may run (R85, R86, R87)."""

import pytest

from peerupgrade.core.data.migrations import (
    awaited_notes,
    begun_at,
    job_for,
    may_run,
    missed_migrations,
    owed_notes,
    recorded_above,
    registrations,
    runners,
    unrecorded_migrations,
)
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import all_blockers, hook_blockers, raise_blockers
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import (
    AGENT,
    COMMAND,
    before,
    begun,
    documents,
    done,
    having,
    hook,
    migrating,
    migration,
    note,
    reader,
    subjects,
)
from tests.support.values import replace

REGISTERED, FINISHED, LOST, ORDERED = NoteState
OWED = note(member="a", release=V("2.0"))
JOB = Job(HookPhase.MIGRATION, V("1.0"), V("3.0"))
PAUSE = Hold("ann", "peak", 1)
COMPLETED = record("2.0", first_migrated_from=V("1.0"))


def test_a_migration_is_registered_by_all_members_that_have_it():
    members = having("a", hook()), having("b", hook(), hook("more")), member("c", steps=AGENT)
    assert registrations(snapshot(record(downgrades=1), *members)) == {
        migration(): {"a", "b"},
        migration("more"): {"b"},
        migration("migration_command #2", "1.0"): {"c"},
    }
    assert list(registrations(snapshot(None, members[2]))) == [migration(COMMAND, "1.0")]


def test_members_on_standby_can_run_a_migration_and_an_agent_can_for_any_version():
    members = [having(state.value, hook(), membership=state) for state in MembershipState]
    state = snapshot(migrating(), *members, member("agent", "3.0", steps=AGENT))
    assert runners(state, migration()) == {"serving", "standby"}
    assert runners(state, migration(COMMAND)) == {"agent"}


def test_only_the_own_migrations_of_a_program_count_as_begun_at_their_version():
    steps = begun(hook(), hook("later", "3.0"), before(), hook("django", is_repeatable=True))
    assert begun_at(snapshot(record(), steps=steps), V("2.0")) == {migration()}


@pytest.mark.parametrize(
    ("the_record", "steps", "is_owed"),
    [
        (migrating(OWED), [], True),
        (migrating(OWED), [hook()], True),
        (migrating(OWED), [done()], False),
        (migrating(OWED), [hook("renamed")], False),
        (migrating(OWED, note(FINISHED, "first", release=V("2.0"))), [done("first")], True),
        (migrating(OWED, note(FINISHED, "first", release=V("2.0+b"))), [done("first")], False),
        (migrating(note(FINISHED)), [], False),
        (migrating(OWED, acting="1.5"), [], False),
        (migrating(OWED, settled_revision=4), [], False),
        (record(floor=V("2.0"), migration_notes=(OWED,)), [], False),
        (None, [], False),
    ],
)
def test_a_registered_migration_is_owed_from_its_raise_until_it_may_have_run(
    the_record, steps, is_owed
):
    assert owed_notes(snapshot(the_record, steps=begun(*steps))) == [OWED] * is_owed


def test_the_data_version_waits_for_the_migration_of_a_stopped_program():
    state = snapshot(migrating(OWED), member("b", "2.0"))
    assert next_decision(state, 1, MasterKnowledge()) is None
    (blocker,) = hook_blockers(state, 1)
    assert blocker.evidence == (
        "the migration 'fill' for 2.0 has not begun, and no running member has it;"
        " a had registered it"
    )


def test_an_owed_migration_has_one_blocker_whether_it_has_begun_or_has_a_member():
    announced = migrating(OWED, announced_steps=(("migration", V("2.0")),))
    pending = [("migration", "2.0 fill")]
    assert subjects(hook_blockers(snapshot(announced), 1)) == pending
    assert subjects(hook_blockers(snapshot(announced, steps=begun(hook())), 1)) == pending
    present = snapshot(announced, having("a", hook()))
    assert subjects(hook_blockers(present, 1)) == [("migration", "2.0")]


@pytest.mark.parametrize(
    ("the_record", "awaited"),
    [
        (migrating(OWED), ["fill"]),
        (migrating(OWED, note(LOST, "lost")), []),
        (migrating(OWED, note(LOST, "lost"), note(ORDERED, "ordered")), ["ordered"]),
        (migrating(note(ORDERED), pause=PAUSE), []),
        (migrating(note(ORDERED), settled_revision=4), []),
        (None, []),
    ],
)
def test_beside_an_open_note_only_ordered_migrations_may_run(the_record, awaited):
    assert [one.migration.name for one in awaited_notes(snapshot(the_record))] == awaited


def test_a_job_has_the_migrations_of_the_oldest_version_and_the_data_that_they_expect():
    notes = [note(), note(name="more"), note(name="later", version="3.0")]
    job = Job(HookPhase.MIGRATION, V("1.0"), V("2.0"), ("fill", "more"))
    assert job_for(migrating(), notes) == job
    assert job_for(migrating(), [note(ORDERED, previous=V("0.5"))]).above == V("0.5")


@pytest.mark.parametrize(
    ("job", "the_hook", "is_allowed"),
    [
        (JOB, hook(version="3.0"), True),
        (JOB, hook(version="4.0"), False),
        (JOB, hook(), False),
        (JOB, hook(is_repeatable=True), True),
        (replace(JOB, phase=HookPhase.BEFORE), before(), True),
        (replace(JOB, upto=V("2.0"), only=("fill",)), hook(), True),
        (replace(JOB, upto=V("2.0"), only=("fill",)), hook("other"), False),
        (replace(JOB, only=("fill",)), hook(), False),
    ],
)
def test_a_migration_that_members_remember_runs_again_only_by_name(job, the_hook, is_allowed):
    assert may_run(migrating(migrated=V("2.0")), job, the_hook) is is_allowed


def test_without_lost_writes_every_hook_of_a_job_may_run():
    assert may_run(migrating(), JOB, hook())
    assert may_run(None, JOB, hook())


@pytest.mark.parametrize(
    ("changes", "since"),
    [
        ({}, None),
        ({"migrated": V("2.0")}, None),
        ({"first_migrated_from": V("1.0")}, V("1.0")),
        ({"first_migrated_from": V("1.0"), "migrated": V("2.0")}, V("2.0")),
    ],
)
def test_the_store_vouches_only_for_upgrades_that_it_has_recorded_in_full(changes, since):
    assert recorded_above(record("2.0", **changes)) == since


def test_only_a_migration_of_a_recorded_upgrade_can_be_missed():
    hooks = hook("formed", "1.0"), hook(), hook("next", "3.0")
    state = snapshot(COMPLETED, having("a", *hooks), member("agent", "2.0", steps=AGENT))
    assert missed_migrations(state) == [migration()]


@pytest.mark.parametrize(
    ("the_record", "steps", "is_unrecorded"),
    [
        (replace(COMPLETED, migration_notes=(OWED,)), [], True),
        (replace(COMPLETED, migration_notes=(note(ORDERED),)), [], False),
        (replace(COMPLETED, migration_notes=(note(FINISHED, is_late=True),)), [], False),
        (replace(COMPLETED, identity="another server"), [], False),
        (replace(COMPLETED, acting=None), [], False),
        (COMPLETED, [done()], False),
        (record("2.0"), [], False),
    ],
)
def test_a_migration_with_a_trace_or_in_an_unverified_store_is_not_missed(
    the_record, steps, is_unrecorded
):
    state = snapshot(the_record, having("a", hook()), steps=begun(*steps))
    assert unrecorded_migrations(state) == [migration()] * is_unrecorded


@pytest.mark.parametrize(("installed", "missed"), [("2.0", [migration()]), ("3.0", [])])
def test_a_migration_may_have_run_under_the_name_that_another_release_has(installed, missed):
    members = having("a", hook()), having("b", hook("other"), installed=installed)
    assert missed_migrations(snapshot(COMPLETED, *members, steps=begun(done("other")))) == missed


def test_a_lost_migration_holds_the_next_raise_and_hides_the_other_hooks():
    lost = snapshot(record("2.0", migration_notes=(note(LOST),)), member("a", "3.0"))
    assert subjects(raise_blockers(lost, 1)) == [("migration_lost", "2.0 fill")]
    assert hook_blockers(snapshot(migrating(note(LOST)), having("a", hook("other"))), 1) == []


@pytest.mark.parametrize(("data", "also"), [("1.0", [("converting", "notes")]), ("2.0", [])])
def test_a_due_conversion_is_shown_beside_a_lost_migration(data, also):
    lost, notes = migrating(note(LOST), data=V(data)), documents({"1.0": 3})
    state = snapshot(lost, reader("a", "2.0", "1.0", "2.0"), collections=notes)
    assert subjects(all_blockers(state, 1)) == [("migration_lost", "2.0 fill"), *also]


@pytest.mark.parametrize(
    ("steps", "pause", "evidence"),
    [
        ([], None, "the migration 'fill' for 2.0 has not begun"),
        ([hook()], None, "migration 'fill' for 2.0 is running"),
        ([hook()], PAUSE, "migration 'fill' for 2.0 is running; paused by ann: peak"),
    ],
)
def test_an_ordered_migration_shows_how_far_it_has_got(steps, pause, evidence):
    ordered = record("2.0", migration_notes=(note(ORDERED),), pause=pause)
    (blocker,) = all_blockers(snapshot(ordered, having("a", hook()), steps=begun(*steps)), 1)
    assert blocker.evidence == evidence


def test_the_data_version_returns_to_where_it_was_although_a_migration_is_lost():
    def decide(**changes):
        state = snapshot(migrating(note(LOST), acting="3.0", **changes), member("a", "3.0"))
        return next_decision(state, 1, MasterKnowledge())

    made = decide(migrated=V("2.0"))
    assert (made.kind, made.record.data) == (DecisionKind.CONVERTED, V("2.0"))
    assert decide() is None
