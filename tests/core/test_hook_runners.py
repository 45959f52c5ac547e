"""Which member runs the due hooks, if these belong to several programs (R91)."""

import pytest

from peerupgrade.core.data.hook_runners import members_with_hooks, runnable_part
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.member import MembershipState
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import AGENT, before, begun, done, having, hook, migrating, unnamed

WEB, WORKER = having("web", hook("pages")), having("worker", hook("jobs"))


def parts(the_record, *members, steps=()):
    """Return the members that may become master, and what each member would run if it were."""
    state = snapshot(the_record, *members, steps=begun(*steps))
    jobs = {one.id: runnable_part(state, the_record.job, one.steps) for one in members}
    runs = {name: job.only or "all" for name, job in jobs.items() if job}
    return members_with_hooks(state), runs


def test_programs_take_turns_with_their_own_hooks():
    both = (["web", "worker"], {"web": ("pages",), "worker": ("jobs",)})
    assert parts(migrating(), WEB, WORKER, member("other", "2.0")) == both
    assert parts(migrating(), WEB, WORKER, steps=[done("pages")]) == (["worker"], {"worker": "all"})


def test_a_member_with_all_hooks_runs_them_alone():
    whole = having("whole", hook("pages"), hook("jobs"))
    assert parts(migrating(), WEB, WORKER, whole) == (["whole"], {"whole": "all"})


@pytest.mark.parametrize("steps", [AGENT, unnamed(hook())])
def test_a_member_that_names_no_hooks_is_taken_at_its_word(steps):
    assert parts(migrating(), WEB, WORKER, member("old", "2.0", steps=steps)) == (
        ["old"],
        {"old": "all"},
    )


def test_a_version_stays_due_for_a_member_that_does_not_name_its_hooks():
    members = WEB, member("old", "2.0", steps=unnamed(hook())), member("other", "2.0")
    assert parts(migrating(), *members, steps=[done("pages")])[0] == ["old", "web"]


def test_the_oldest_version_comes_first():
    later = having("worker", hook("jobs", "3.0"))
    state = snapshot(migrating(acting="3.0"), WEB, later)
    assert members_with_hooks(state) == ["web"]
    part = Job(HookPhase.MIGRATION, V("1.0"), V("2.0"), ("pages",))
    assert runnable_part(state, state.record.job, WEB.steps) == part
    assert parts(state.record, WEB, later, steps=[done("pages")]) == (["worker"], {"worker": "all"})


def test_an_integration_waits_for_the_migrations_of_other_programs_but_not_for_integrations():
    django = having("django", hook("schema", is_repeatable=True))
    assert parts(migrating(), WEB, django) == (["web"], {"web": ("pages",)})
    alembic = having("alembic", hook("tables", is_repeatable=True))
    assert parts(migrating(), alembic, django)[0] == ["alembic", "django"]


def test_a_hook_that_may_have_run_under_another_name_is_not_open():
    renamed = having("new", hook("renamed"), installed="2.1")
    assert parts(migrating(), WEB, WORKER, renamed, steps=[done("pages")])[0] == ["worker"]


def test_the_hooks_of_another_version_do_not_make_a_hook_look_renamed():
    members = having("web", hook("pages", "3.0")), having("worker", hook("jobs", "3.0"))
    found = parts(migrating(acting="3.0"), *members, steps=[done("gone")])
    assert found[1] == {"web": ("pages",), "worker": ("jobs",)}


def test_a_migration_that_members_remember_is_nobodys_turn():
    later = having("worker", hook("jobs", "3.0"))
    assert parts(migrating(acting="3.0", migrated=V("2.0")), WEB, later)[0] == ["worker"]


def test_only_serving_members_and_due_hooks_count():
    standby = having("worker", hook("jobs"), membership=MembershipState.STANDBY)
    assert parts(migrating(), WEB, standby)[0] == ["web"]


@pytest.mark.parametrize(
    ("web", "progress", "able"),
    [
        (having("web", before("pages"), joined_at_ms=10), before(started_at_ms=10), ["web"]),
        (having("web", before("pages"), installed="2.1"), before(started_at_ms=10), ["web"]),
        (having("web", before("pages")), before(started_at_ms=10, finished=True), ["web"]),
        (having("web", before("pages")), before("before_command #1", started_at_ms=10), ["web"]),
    ],
    ids=["removed", "newer release", "finished", "command"],
)
def test_a_before_hook_that_no_member_has_is_left_to_its_note(web, progress, able):
    steps = [progress, before("pages", finished=True)]
    assert parts(record(floor=V("2.0")), web, steps=steps)[0] == able


def test_a_member_without_hooks_does_not_show_that_a_before_hook_was_kept():
    members = having("web", before("pages"), joined_at_ms=11), member("other", "2.0")
    assert parts(record(floor=V("2.0")), *members, steps=[before(started_at_ms=10)])[0] == ["web"]


def test_a_newer_release_may_replace_a_migration_that_has_begun():
    assert parts(migrating(), WEB, steps=[hook("gone", started_at_ms=10)])[0] == ["web"]
