"""A `before` hook holds the raise while its program is stopped, or has two names (R91)."""

import pytest

from peerupgrade.core.data.before_hooks import absent_hooks, due_before_notes, missed_hooks
from peerupgrade.core.data.hook_runners import members_with_hooks
from peerupgrade.core.model.member import MembershipState, ProcessReport
from peerupgrade.core.model.migration_notes import BeforeNote
from peerupgrade.core.model.sources import Source
from peerupgrade.core.raising.acting import DecisionKind, MasterKnowledge, next_decision
from peerupgrade.core.raising.blockers import raise_blockers
from peerupgrade.core.raising.migration_orders import MigrationOrder, order_migration
from peerupgrade.errors import RefusedError
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import before, begun, having, hook, migration, subjects
from tests.support.values import replace

NOTE = BeforeNote(V("2.0"), "prepare", 10, "worker", V("2.0"), "celery")
NOTED = record(before_notes=(NOTE,))
CELERY, UVICORN = ProcessReport(program="celery"), ProcessReport(program="uvicorn")
LATER = {"ephemeral": True, "joined_at_ms": 11}


def test_a_hook_is_noted_with_a_member_that_has_it():
    worker, twin = (having(name, before(), process=CELERY) for name in ("worker", "x"))
    assert due_before_notes(snapshot(record(), worker, twin), 10) == (NOTE,)
    assert due_before_notes(snapshot(NOTED, having("a", before()), worker), 99) == (NOTE,)
    assert due_before_notes(snapshot(NOTED, twin), 99) == (replace(NOTE, member="x"),)


@pytest.mark.parametrize("members", [[], [having("worker", before())]])
def test_a_note_counts_until_the_hook_has_finished_or_its_version_is_passed(members):
    finished = snapshot(NOTED, *members, steps=begun(before(finished=True)))
    for state in (finished, snapshot(record("2.0", before_notes=(NOTE,)), *members)):
        assert (absent_hooks(state), due_before_notes(state, 99)) == ([], (NOTE,))


def test_a_member_on_standby_keeps_the_note_but_cannot_run_the_hook():
    worker = having("worker", before(), process=CELERY, membership=MembershipState.STANDBY)
    state = snapshot(NOTED, worker)
    assert (absent_hooks(state), due_before_notes(state, 99)) == ([NOTE], (NOTE,))


@pytest.mark.parametrize(
    ("other", "has_failed", "stays"),
    [
        (member("worker", "2.0"), False, False),
        (member("b", "2.0", process=CELERY, **LATER), False, True),
        (member("b", "2.0", process=CELERY, **LATER), True, False),
        (member("b", "2.0", process=UVICORN, **LATER), True, True),
        (member("b", "1.0", process=CELERY, **LATER), False, False),
        (member("b", "1.0", process=UVICORN, **LATER), False, True),
        (member("b", "1.0", process=CELERY, observes=True, **LATER), False, True),
        (member("b", "1.0", process=CELERY, ephemeral=True), False, True),
        (member("b", "1.0", process=CELERY, joined_at_ms=11), True, True),
        (having("b", before("other"), process=CELERY, **LATER), False, True),
    ],
)
def test_only_its_own_program_withdraws_a_hook(other, has_failed, stays):
    state = snapshot(NOTED, other, steps=begun(before(has_failed=has_failed)))
    assert (NOTE in due_before_notes(state, 99)) == stays


@pytest.mark.parametrize(
    ("module", "process", "stays"),
    [("app", CELERY, False), ("mail", CELERY, True), ("app", UVICORN, True)],
)
def test_only_a_hook_of_its_own_module_is_taken_for_its_new_name(module, process, stays):
    noted, sources = replace(NOTE, module="app"), (Source(before("other").key, module, "1"),)
    later = having("b", before("other"), process=replace(process, hook_sources=sources), **LATER)
    assert (noted in due_before_notes(snapshot(record(before_notes=(noted,)), later), 99)) == stays


@pytest.mark.parametrize(
    ("first_release", "able"), [("2.0", ["worker"]), ("2.0.1", ["web", "worker"])]
)
def test_a_program_that_returns_with_a_newer_release_still_runs_its_hook(first_release, able):
    notes = replace(NOTE, name="pages"), replace(NOTE, release=V(first_release))
    members = having("web", before("pages")), having("worker", before(), installed="2.0.1")
    steps = begun(before("pages", finished=True))
    state = snapshot(record(floor=V("2.0"), before_notes=notes), *members, steps=steps)
    assert members_with_hooks(state) == able


def test_the_hook_of_a_release_that_can_no_longer_serve_is_forgotten():
    later = replace(NOTE, version=V("3.0"))
    assert due_before_notes(snapshot(record("2.5", before_notes=(later,))), 99) == ()


@pytest.mark.parametrize("floor", ["1.0", "2.0"])
def test_the_raise_waits_for_the_program(floor):
    state = snapshot(replace(NOTED, floor=V(floor)), member("web", "2.0"))
    (blocker,) = (one for one in raise_blockers(state, 99) if one.code == "before_step")
    assert blocker.evidence == (
        "the hook 'prepare' must run before 2.0, but no running member has it;"
        " worker (celery) had registered it"
    )
    assert "peerupgrade data skip-migration 2.0 prepare" in blocker.remedy


def test_a_raise_to_an_older_version_does_not_wait():
    assert raise_blockers(snapshot(NOTED, member("web", "1.5")), 99) == []


def test_the_master_notes_a_hook_before_it_begins_the_raise():
    state = snapshot(record(), having("worker", before()))
    kinds = []
    while DecisionKind.FLOOR not in kinds:
        decision = next_decision(state, 10, MasterKnowledge())
        state, kinds = state.updated(record=decision.record), [*kinds, decision.kind]
    assert kinds[-2:] == [DecisionKind.MIGRATIONS_NOTED, DecisionKind.FLOOR]


def test_an_operator_can_skip_only_the_hook_of_an_absent_program():
    skip, state = MigrationOrder(migration("prepare"), True, "ann"), snapshot(NOTED)
    assert absent_hooks(state) == [NOTE]
    request = order_migration(state, skip)
    assert (request.phase, request.is_done) == ("before", True)
    assert not hasattr(order_migration(snapshot(NOTED, having("worker", before())), skip), "phase")
    with pytest.raises(RefusedError):
        order_migration(state, replace(skip, is_done=False))


@pytest.mark.parametrize(
    ("the_record", "steps", "is_missed"),
    [
        (record("2.0", first_migrated_from=V("1.0")), [hook("other")], True),
        (record("2.0", data=V("1.0")), [], True),
        (record("2.0", data=V("1.0")), [before()], False),
        (record("2.0", data=V("1.0")), [before("former_name")], False),
        (record("2.0"), [], False),
        (record(), [], False),
        (None, [], False),
    ],
)
def test_a_hook_that_arrives_after_its_raise_is_missed(the_record, steps, is_missed):
    state = snapshot(the_record, having("worker", before()), steps=begun(*steps))
    assert [one.hook for one in missed_hooks(state)] == [before()] * is_missed


def built(name, the_hook, module="app", digest=""):
    source = Source(the_hook.key, module, digest or name)
    return having(name, the_hook, process=ProcessReport(hook_sources=(source,)))


@pytest.mark.parametrize(
    ("other", "blockers"),
    [
        (built("b", hook("top_up")), [("migration", "2.0 fill")]),
        (built("b", hook("fill")), []),
        (built("b", hook("top_up"), digest="a"), []),
        (built("b", hook("top_up"), module="worker"), []),
        (built("b", hook("top_up", "1.5")), []),
        (built("b", hook("top_up", "1.0")), []),
        (built("b", before("top_up")), []),
        (having("b", hook("top_up")), []),
    ],
)
def test_the_raise_waits_while_another_build_may_have_renamed_a_hook(other, blockers):
    assert subjects(raise_blockers(snapshot(record(), built("a", hook()), other), 99)) == blockers
