"""How the master keeps its notes about migrations (R85, R86)."""

import pytest

from peerupgrade.core.data.migration_tracking import due_notes, with_data_version
from peerupgrade.core.model.migration_notes import NoteState
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import (
    AGENT,
    COMMAND,
    before,
    begun,
    done,
    having,
    hook,
    migrating,
    migration,
    note,
    unnamed,
)
from tests.core.rollouts import ended
from tests.support.values import replace

REGISTERED, FINISHED, LOST, ORDERED = NoteState
NOW_MS = 5000
OF_A = note(member="a", release=V("2.0"))


def due(the_record, *members, steps=()):
    return due_notes(snapshot(the_record, *members, steps=begun(*steps)), NOW_MS)


def states(notes):
    return {one.migration.name: one.state for one in notes}


def test_a_migration_above_the_acting_version_is_noted_with_its_first_member():
    members = [having(name, hook(), hook("old", "1.0")) for name in "ba"]
    assert due(record(), *members) == (note(at_ms=NOW_MS, member="a", release=V("2.0")),)


def test_a_migration_that_is_brought_after_its_raise_is_noted_only_once_it_has_finished():
    assert due(migrating(), having("a", hook())) == ()
    assert due(migrating(), having("a", hook()), steps=[done()]) == (note(FINISHED, at_ms=NOW_MS),)


def test_a_note_keeps_its_member_while_that_has_the_migration():
    of_b = note(member="b", release=V("2.0"))
    noted = record(migration_notes=(of_b,))
    assert due(noted, having("a", hook()), having("b", hook())) == (of_b,)
    assert due(noted, having("a", hook())) == (OF_A,)


@pytest.mark.parametrize("state", [REGISTERED, LOST, ORDERED])
def test_a_note_turns_finished_with_its_migration(state):
    noted = migrating(note(state, member="a"))
    assert due(noted, steps=[done()]) == (note(FINISHED, at_ms=NOW_MS, member="a"),)


def test_a_finished_note_does_not_change_in_later_decisions():
    noted = migrating(note(FINISHED), verification=7)
    assert due(noted, having("a", hook()), steps=[done()]) == (note(FINISHED),)


def test_a_finished_migration_that_the_store_has_forgotten_is_lost():
    lost = note(LOST, at_ms=NOW_MS, era=7, previous=V("1.0"))
    assert due(migrating(note(FINISHED), verification=7)) == (lost,)


@pytest.mark.parametrize("decided", [note(FINISHED, era=7), note(ORDERED), note(LOST)])
def test_a_migration_is_not_lost_again_after_the_decision_of_an_operator(decided):
    restored = migrating(decided, verification=7, migrated=V("2.0"))
    assert due(restored, having("a", hook())) == (decided,)


def test_a_migration_below_the_data_version_is_never_lost():
    passed = record("2.0", migration_notes=(note(FINISHED),), verification=7)
    assert due(passed) == (note(FINISHED),)


@pytest.mark.parametrize("notes", [(), (OF_A,)])
def test_the_migrations_up_to_the_data_version_that_members_remember_are_lost(notes):
    hooks = (hook("old", "1.0"), hook(), hook("next", "3.0"))
    restored = migrating(*notes, migrated=V("2.0"))
    assert states(due(restored, having("a", *hooks))) == {"fill": LOST, "next": REGISTERED}


def test_the_command_of_an_agent_is_lost_for_the_version_that_was_migrated():
    found = due(migrating(migrated=V("2.0")), member("a", "3.0", steps=AGENT))
    assert [(one.migration, one.state) for one in found] == [
        (migration(COMMAND), LOST),
        (migration(COMMAND, "3.0"), REGISTERED),
    ]


def test_a_backup_from_the_middle_of_a_migration_that_no_release_has_loses_it():
    restored = migrating(migrated=V("2.0"))
    assert states(due(restored, member("a", "3.0"), steps=[hook("gone")])) == {"gone": LOST}
    assert states(due(restored, having("a", hook()), steps=[hook("gone")])) == {"fill": LOST}


@pytest.mark.parametrize(
    "others",
    [
        [],
        [member("b", "1.0")],
        [member("b", "3.0")],
        [having("b", hook("old", "1.0"), joined_at_ms=11)],
        [member("b", "1.0", ephemeral=True, joined_at_ms=10)],
        [member("b", "1.0", ephemeral=True, joined_at_ms=11, observes=True)],
        [member("b", "2.0", ephemeral=True, joined_at_ms=11)],
        [having("b", hook("old", "1.0"), ephemeral=True, joined_at_ms=11)],
        [having("b", hook("other", is_repeatable=True), ephemeral=True, joined_at_ms=11)],
        [member("b", "1.0", steps=unnamed(hook("old", "1.0")), joined_at_ms=11)],
        [member("b", "1.0", steps=unnamed(before()), observes=True, joined_at_ms=11)],
    ],
)
def test_the_note_of_a_stopped_program_stays(others):
    assert due(record(migration_notes=(OF_A,)), *others) == (OF_A,)


@pytest.mark.parametrize(
    ("changes", "other"),
    [
        ({}, member("a", "2.0")),
        ({"acting": V("3.0")}, member("b", "3.0")),
        ({"rollout_end": ended(aborted=True)}, member("b")),
        ({"scheme": "list\nfirst\nsecond"}, member("b")),
        ({}, member("b", "2.0", steps=unnamed(hook()))),
        ({}, member("b", "1.0", ephemeral=True, joined_at_ms=11)),
        ({}, having("b", hook("renamed"), ephemeral=True, joined_at_ms=11)),
    ],
    ids=["returned", "passed", "rejected", "reverted", "unnamed", "rolled back", "renamed"],
)
def test_the_note_is_dropped_at_a_sign_that_its_release_was_withdrawn(changes, other):
    noted = replace(record(migration_notes=(OF_A,)), **changes)
    assert "fill" not in states(due(noted, other))


@pytest.mark.parametrize(("installed", "left"), [(["3.0"], ()), (["2.0"], (OF_A,)), ([], (OF_A,))])
def test_the_note_is_dropped_once_a_newer_release_runs_a_correction(installed, left):
    members = [member("b", one) for one in installed]
    assert due(migrating(OF_A), *members, steps=[hook("corrected")]) == left


def test_the_release_of_a_note_and_not_its_version_says_whether_the_cluster_has_passed_it():
    of_newer = note(member="a", release=V("3.0"))
    assert due(migrating(of_newer, acting="3.0")) == (of_newer,)
    assert due(migrating(note(), acting="3.0")) == ()


def kept_at(data, *notes, **changes):
    risen = with_data_version(migrating(*notes, acting="4.0", **changes), V(data))
    return list(states(risen.migration_notes))


def test_only_the_newest_finished_migration_outlasts_the_data_version():
    notes = [note(FINISHED, f"of {one}", one) for one in ("2.0", "3.0", "4.0")]
    assert kept_at("3.0", *notes) == ["of 3.0", "of 4.0"]


def test_a_command_neither_outlasts_the_data_version_nor_displaces_a_function():
    assert kept_at("3.0", note(FINISHED), note(FINISHED, COMMAND, "3.0")) == ["fill"]


def test_an_open_note_outlasts_the_data_version_and_a_registered_one_does_not():
    assert kept_at("3.0", note(LOST, "lost"), note(ORDERED, "ordered"), note()) == [
        "lost",
        "ordered",
    ]
    assert due(record("2.0", migration_notes=(OF_A,)), having("a", hook())) == ()


@pytest.mark.parametrize(("since", "kept"), [("1.0", ["fill", "new"]), ("2.0", ["new"])])
def test_a_late_run_is_remembered_while_the_migration_could_look_missed(since, kept):
    notes = note(FINISHED, is_late=True), note(FINISHED, "new", "3.0")
    assert kept_at("3.0", *notes, first_migrated_from=V(since)) == kept


def test_a_higher_data_version_drops_the_announced_hooks_that_led_there():
    steps = (("migration", V("2.0")), ("migration", V("3.0")))
    risen = with_data_version(migrating(acting="3.0", announced_steps=steps), V("2.0"))
    assert (risen.data, risen.announced_steps) == (V("2.0"), steps[1:])
    assert risen.first_migrated_from == V("1.0")
    assert with_data_version(risen, V("3.0")).first_migrated_from == V("1.0")


def test_only_a_new_loss_is_named_in_the_history():
    def decide(the_record, *steps):
        state = snapshot(the_record, member("a", "2.0"), steps=begun(*steps))
        made = next_decision(state, NOW_MS, MasterKnowledge())
        return made.kind, made.inputs, made.is_routine

    lost = decide(migrating(note(FINISHED), verification=7))
    assert lost == (DecisionKind.MIGRATIONS_LOST, "migration 'fill' for 2.0", False)
    noted = decide(migrating(note(name="other"), note(LOST)), done("other"))
    assert noted == (DecisionKind.MIGRATIONS_NOTED, "", True)
