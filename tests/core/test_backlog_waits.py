"""The wait for older jobs runs as a migration, but forbids no downgrade."""

import pytest

from peerupgrade.core.data.backlog_waits import (
    changing_versions,
    waits_only_for_jobs,
    without_backlog_waits,
)
from peerupgrade.core.model.hooks import HookPhase
from peerupgrade.core.raising.downgrade import obstacles
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import AGENT, before, begun, done, drain, having, hook, migrating, note

WORKER = having("a", drain(), backlogs=("mail",))
UNMARKED = drain(is_repeatable=False)


def rules(state):
    return [one.rule for one in obstacles(state, V("1.0"))]


def test_an_older_record_counts_as_a_drain_only_while_a_member_announces_it():
    steps = begun(UNMARKED, hook())
    assert without_backlog_waits(snapshot(record(), WORKER, steps=steps)) == [hook()]
    assert without_backlog_waits(snapshot(record(), steps=steps)) == [UNMARKED, hook()]
    assert without_backlog_waits(snapshot(record(), steps=begun(drain()))) == []


def test_a_version_changes_something_unless_it_has_only_drains():
    hooks = drain(), before(), drain("3.0"), hook(version="3.0"), hook(version="4.0")
    assert changing_versions(having("a", *hooks), HookPhase.MIGRATION) == {V("3.0"), V("4.0")}
    assert changing_versions(having("a", *hooks), HookPhase.BEFORE) == {V("2.0")}


def test_hooks_that_a_member_does_not_name_change_something():
    steps = {"migration": (V("2.0"),)}
    assert changing_versions(member("a", steps=steps), HookPhase.MIGRATION) == {V("2.0")}


@pytest.mark.parametrize(
    ("the_record", "others", "steps", "is_only_jobs"),
    [
        (migrating(), [], [], True),
        (migrating(), [], [drain()], True),
        (migrating(), [having("b", hook(version="1.0"))], [], True),
        (migrating(), [], [done()], False),
        (migrating(), [having("b", hook())], [], False),
        (migrating(), [member("b", "3.0", steps=AGENT)], [], False),
        (migrating(note()), [], [], False),
        (migrating(announced_steps=(("migration", V("1.5")),)), [], [], False),
        (record("2.0"), [], [], False),
    ],
)
def test_an_upgrade_waits_only_for_jobs_if_all_that_is_due_is_a_drain(
    the_record, others, steps, is_only_jobs
):
    state = snapshot(the_record, WORKER, *others, steps=begun(*steps))
    assert waits_only_for_jobs(state) is is_only_jobs


@pytest.mark.parametrize("the_record", [migrating(master="a"), record("2.0", master="a")])
def test_a_drain_allows_a_downgrade_whether_it_waits_or_has_ended(the_record):
    assert rules(snapshot(the_record, WORKER, steps=begun(drain()))) == []


def test_a_migration_beside_the_drain_forbids_the_downgrade():
    state = snapshot(migrating(), WORKER, having("b", hook()))
    assert rules(state) == ["upgrade_under_way", "step_has_run"]
