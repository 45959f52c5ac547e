"""Tests that need Django set up. `test_django.py` runs them in a process of their own."""

import asyncio
import re
import sys
import threading
from importlib.resources import files
from pathlib import Path
from types import SimpleNamespace
from uuid import uuid4

import django
import pytest
import pytest_asyncio
from django.core.checks import run_checks
from django.core.handlers.exception import convert_exception_to_response
from django.core.management import call_command
from django.db import DatabaseError, connection, connections
from django.db.models import ManyToOneRel
from django.http import StreamingHttpResponse
from django.test import RequestFactory, override_settings

from peerupgrade import ConfigError, Node, RefusedError, Settings, SuspendedError
from peerupgrade.core.messages.requests import SetHold, SkipMigration
from peerupgrade.integrations.django import (
    migrate_after_deploy,
    node_middleware,
    pending,
    post_deploy,
    usage,
    with_database,
)
from peerupgrade.integrations.django.apps import APP, is_installed
from peerupgrade.integrations.django.connections import in_database_thread
from peerupgrade.runtime.life import late_contractions
from peerupgrade.runtime.node import internals_of
from peerupgrade.testing import Cluster, stand_alone
from tests.support.waiting import WAIT_S, eventually, until

pytestmark = pytest.mark.asyncio
django.setup()

MIGRATION = """
from django.db import models
from django.db.migrations import *
from syzygy import Stage
class Migration(Migration):
    dependencies = [("club", {after!r})]
    operations = [{operations}]
    {attributes}
"""
POST = "stage = Stage.POST_DEPLOY"
with_the_app = pytest.mark.parametrize("project", [APP], indirect=True)
with_both_set_ups = pytest.mark.parametrize("project", [APP, "syzygy"], indirect=True)


def execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


async def sql(statement):
    return await in_database_thread(execute, statement)


async def migrate(*words):
    await in_database_thread(lambda: call_command("migrate", *words, verbosity=0, skip_checks=True))


class Project:
    """The example's app with further migrations. Its table has the unmapped columns a and b."""

    def __init__(self, directory):
        self.directory, self.last, self.cluster = directory, "first", Cluster()

    def add(self, name, operations, attributes=""):
        text = MIGRATION.format(after=self.last, operations=operations, attributes=attributes)
        draft = self.directory / "draft"  # a node's thread must not import half a file
        draft.write_text(text)
        draft.replace(self.directory / f"{name}.py")
        sys.path_importer_cache.pop(str(self.directory), None)
        self.last = name

    def drop(self, field, release=""):
        self.add(f"drop_{field}", f"RemoveField('player', {field!r})", f"release = {release!r}")

    async def start(self, name, *changes, release=migrate_after_deploy, migrates=True, **settings):
        if migrates and is_installed():
            await migrate("--pre-deploy")
        settings = {"ephemeral": True, "bake_s": 0, "changes": changes} | settings
        return await self.cluster.start(name, release=release, **settings)

    async def start_old(self, *changes, **settings):
        """Start a member that announces the present migrations, and never reads later ones."""

        def release(node):
            database = post_deploy.PostDeploy(node, "default")
            database.catch_up = lambda _: asyncio.sleep(0)
            internals_of(node).before_join.append(database.register)

        return await self.start("old", *changes, release=release, **settings)

    async def stop(self, name):
        await self.cluster.stop(name, leave=True)

    async def applied(self):
        """Return the added migrations of which nothing waits."""
        rows = (await sql("SELECT app, name FROM django_migrations ORDER BY id"))[2:]
        names = [name for app, name in rows if app == "club"]
        return [name for name in names if f"peerupgrade:club.{name}" not in dict(rows)]

    async def applies(self, *names):
        async def has_them():
            return await self.applied() == list(names)

        await eventually(has_them, interval_s=0.02)

    async def waits(self, reason, applied=()):
        """Wait until `why` gives a reason, and check that nothing else was applied."""
        *_, node = self.cluster.nodes.values()

        async def is_given():
            return reason in " ".join(
                one.evidence for one in (await node.operations.report()).blockers
            )

        await eventually(is_given, interval_s=0.02)
        assert await self.applied() == list(applied)


@pytest_asyncio.fixture
async def project(tmp_path, monkeypatch, request):
    apps = ["club", getattr(request, "param", "syzygy")]
    monkeypatch.setattr(late_contractions, "_PAUSE_S", 0.02)
    monkeypatch.setattr(post_deploy, "_PAUSE_S", 0.02)
    made = Project(tmp_path / f"m{uuid4().hex}")
    made.directory.mkdir()
    (made.directory / "__init__.py").touch()
    (made.directory / "first.py").write_text(Path("club/migrations/0001_initial.py").read_text())
    fields = (f"AddField('player', {name!r}, models.TextField(null=True))" for name in "ab")
    made.add("second", ", ".join(fields))
    monkeypatch.syspath_prepend(tmp_path)
    with override_settings(INSTALLED_APPS=apps, MIGRATION_MODULES={"club": made.directory.name}):
        await migrate()
        yield made
        await made.cluster.stop_all()
        await until(lambda: all(one.name != "peerupgrade-call" for one in threading.enumerate()))
    for table in ("club_player", "django_migrations", "peerupgrade_clusters"):
        await sql(f"DROP TABLE IF EXISTS {table}")


@pytest.mark.parametrize("observer", [False, True])
@with_both_set_ups
async def test_a_migration_without_a_name_waits_for_the_last_old_process(project, observer):
    await project.start_old(observer=observer)
    project.drop("a")
    await project.start("new")
    await project.waits("club.drop_a waits, because a release with other migrations runs")
    await project.stop("old")
    await project.applies("drop_a")


@with_both_set_ups
async def test_a_raise_runs_what_it_has_proved_and_nothing_later(project):
    await project.start_old()
    project.drop("a")
    project.drop("b", "one")
    project.add("later", "RunSQL('SELECT 1')", f"{POST}; release = 'two'")
    node = await project.start("new", "one", "two")
    await project.start("other", "one", release=None)
    await project.waits("the upgrade to two is not complete")
    await project.stop("old")
    await node.wait_migrated("one", WAIT_S)
    assert await project.applied() == ["drop_a", "drop_b"]
    await project.stop("other")
    await project.applies("drop_a", "drop_b", "later")


@with_both_set_ups
async def test_a_hook_waits_for_a_member_of_its_version_that_lacks_the_migration(project):
    await project.start("oldest", release=None)
    await project.start_old("one")
    project.drop("a", "one")
    await project.start("new", "one")
    await project.stop("oldest")
    await project.waits("a release with other migrations")
    await project.stop("old")
    await project.applies("drop_a")


@with_both_set_ups
async def test_on_an_empty_store_it_waits_for_the_bake_time_and_for_a_hold(project):
    project.drop("a", "one")
    node = await project.start("slow", "one", bake_s=900)
    await project.waits("no raise has shown")
    await node.operations.submit(SetHold("ann", "not now"))
    await project.stop("slow")
    await project.start("quick", "one")
    await project.waits("because the acting version is held")
    await project.cluster.release_hold()
    await project.applies("drop_a")


@pytest.mark.parametrize("release", ["eno", 2.0, 0, None])
async def test_a_wrong_name_never_counts_as_none(project, release):
    project.drop("a", release)
    await project.start("new", "one")
    await project.waits(f"its release {release!r} is no version")


@pytest.mark.parametrize(
    ("operation", "named"),
    [("RemoveField('player', 'fax')", "club.Player.fax"), ("DeleteModel('Player')", "club.Player")],
)
@with_both_set_ups
async def test_what_is_mapped_stays(project, operation, named):
    project.add("early", operation)
    await project.start("new")
    await project.waits(f"it removes {named}, which")


async def test_a_forgotten_pre_deploy_migration_is_named_and_not_run(project):
    project.add("forgotten", "RunSQL('SELECT 1')")
    project.drop("a")
    await project.start("new")
    await project.waits("it needs club.forgotten")


@with_the_app
async def test_a_release_is_refused_without_the_migrations_that_its_models_need(project):
    await migrate("club", "zero")
    with pytest.raises(RefusedError, match=r"club\.first yet, and lacks the table of club\.Player"):
        await project.start("new", migrates=False)


@with_both_set_ups
async def test_any_other_forgotten_migration_is_reported(project):
    project.add("forgotten", "RunSQL('SELECT 1')")
    await project.start("new", migrates=False)
    await project.waits("club.forgotten waits, because `manage.py migrate --pre-deploy` has not")


@with_the_app
async def test_a_waiting_removal_is_not_taken_for_a_forgotten_makemigrations(project, capsys):
    project.drop("a")
    project.drop("b")
    await migrate("--pre-deploy")
    await in_database_thread(call_command, "migrate", "--pre-deploy")
    printed = capsys.readouterr().out
    assert "club.drop_a (Remove field a from player)" in printed
    assert "makemigrations" not in printed


@with_the_app
async def test_it_takes_effect_on_a_node_that_already_runs(project):
    project.drop("a")
    migrate_after_deploy(await project.start("new", release=None))
    await project.applies("drop_a")


@with_the_app
async def test_what_can_run_is_not_stuck_behind_what_cannot(project):
    project.add("fails", "AlterField('player', 'b', models.TextField())")
    project.drop("fax")
    project.drop("a")
    await migrate("--pre-deploy")
    await sql("INSERT INTO club_player (name, points, fax, pager) VALUES ('ann', 0, '', '')")
    await project.start("new")
    await project.waits("club.fails has failed", applied=["drop_a"])


@with_both_set_ups
async def test_a_column_outlasts_the_failing_code_that_reads_it(project):
    project.add("copy", "RunSQL('SELECT a, absent FROM club_player')", POST)
    project.drop("a")
    await project.start("new")
    await project.waits("club.copy has failed")


@with_the_app
async def test_the_named_change_of_the_guide_keeps_a_rollback_from_spoiling_a_copy(project):
    recipe = (files("peerupgrade") / "guide/django.md").read_text().partition("## Move data")[2]
    line, change = re.search(r'`(release = "(\w+)")`', recipe).groups()
    await project.start_old()
    project.add("copy", "RunSQL('UPDATE club_player SET b = a')", f"{POST}; {line}")
    node = await project.start("first", change)
    await project.stop("old")
    await node.wait_migrated(change, WAIT_S)
    assert await project.applied() == ["copy"]
    with pytest.raises(RefusedError):
        await project.start("rollback")


@with_the_app
async def test_a_release_does_not_start_after_its_migrate_was_refused(project):
    await project.start_old()
    project.add("copy", "RunSQL('UPDATE club_player SET b = a')", POST)
    await migrate("--pre-deploy")
    project.drop("a")
    with pytest.raises(RefusedError, match=r"refused\. club\.drop_a .* It needs club\.copy"):
        await project.start("new", migrates=False)


@with_the_app
async def test_a_role_that_may_create_no_table_records_its_cluster_too(project):
    if connection.vendor != "postgresql":
        pytest.skip("needs PostgreSQL")

    def record_as_writer():
        execute("REVOKE CREATE ON SCHEMA public FROM PUBLIC; CREATE ROLE writer")
        execute("GRANT ALL ON django_migrations TO writer; SET ROLE writer")
        usage.record_cluster("default", "shop", "first")

    await in_database_thread(record_as_writer)
    project.drop("a")
    await migrate()
    assert await sql("SELECT a FROM club_player") == []


@with_the_app
async def test_a_failed_command_keeps_a_postponed_row_that_pruning_has_made_the_first(project):
    project.drop("a")
    await migrate("--pre-deploy")
    await sql("UPDATE django_migrations SET id = 0 WHERE app <> 'club'")
    await sql("UPDATE django_migrations SET name = 'squashed' WHERE name = 'drop_a'")
    await sql("ALTER TABLE club_player RENAME TO away")

    def impatient_migrate():
        if connection.vendor == "postgresql":
            execute("SET lock_timeout = '5s'")
        call_command("migrate", verbosity=0, skip_checks=True)

    with pytest.raises(DatabaseError, match="club_player"):
        await in_database_thread(impatient_migrate)
    await sql("ALTER TABLE away RENAME TO club_player")
    assert len(await sql("SELECT * FROM django_migrations WHERE app <> 'club'")) == 1
    await in_database_thread(impatient_migrate)
    assert "drop_a" in await project.applied()


@with_both_set_ups
async def test_a_reverse_relation_is_no_mapped_column(project, monkeypatch):
    meta = django.apps.apps.get_model("club.Player")._meta
    monkeypatch.setitem(meta.fields_map, "a", ManyToOneRel(None, meta.model, "id", "a"))
    project.drop("a")
    await project.start("new")
    await project.applies("drop_a")


@with_both_set_ups
async def test_a_skipped_hook_stays_skipped(project):
    await project.start_old()
    project.add("broken", "RunSQL('SELECT absent')", f"{POST}; release = 'one'")
    node = await project.start("new", "one")
    await project.stop("old")
    await project.waits("club.broken has failed")
    await node.operations.submit(
        SkipMigration(node.scheme.parse("one"), "post-deploy-default", "ann")
    )
    await project.waits("its hook was skipped")
    project.drop("a", "two")
    await project.start("later", "one", "two")
    await project.stop("new")
    await project.waits("it needs club.broken")


@pytest.mark.parametrize("atomic", [True, False])
@with_both_set_ups
async def test_several_members_apply_a_migration_once(project, atomic):
    await sql("INSERT INTO club_player (name, points, fax, pager) VALUES ('ann', 0, '', '')")
    how = "" if atomic or connection.vendor == "sqlite" else "CONCURRENTLY"
    operations = (
        "RunSQL('UPDATE club_player SET points = points + 1'),"
        "RunPython(lambda *_: __import__('time').sleep(0.2)),"
        f"RunSQL('CREATE INDEX {how} IF NOT EXISTS by_points ON club_player (points)')"
    )
    project.add("count", operations, f"{POST}; atomic = {atomic}")
    await migrate("--pre-deploy")
    calls = [in_database_thread(pending.apply, "default", ("club", "count")) for _ in "abc"]
    assert any(await asyncio.wait_for(asyncio.gather(*calls), WAIT_S))
    assert await sql("SELECT points FROM club_player") == [(1,)]


@pytest.mark.parametrize(
    ("operation", "lacking"),
    [
        ("RemoveField('player', 'fax')", "the column of club.Player.fax"),
        ("DeleteModel('Player')", "the table of club.Player"),
        (
            "AddField('player', 'c', models.IntegerField(default=1))",
            "a default for .* club_player.c",
        ),
    ],
)
async def test_a_release_is_refused_once_the_database_has_left_it_behind(
    project, operation, lacking
):
    await sql("INSERT INTO django_migrations VALUES (99, 'club', 'addition', '2030-01-01')")
    await project.start("early")
    await project.stop("early")
    project.add("removal", operation)
    await migrate()
    (project.directory / "removal.py").unlink()
    with pytest.raises(RefusedError, match=f"club.removal, and lacks {lacking}"):
        await project.start("late")


@with_the_app
async def test_a_release_that_writes_null_is_refused_once_that_fails(project, monkeypatch):
    await sql("INSERT INTO django_migrations VALUES (99, 'club', 'required', '2030-01-01')")
    monkeypatch.setattr(django.apps.apps.get_model("club.Player").fax.field, "null", True)
    with pytest.raises(RefusedError, match=r"allows NULL for club\.Player\.fax"):
        await project.start("late")


@pytest.mark.parametrize("release", ["", "one"])
@with_the_app
async def test_null_is_filled_while_the_old_release_runs(project, release):
    await project.start_old()
    required = "AlterField('player', 'b', models.TextField(default='x'))"
    project.add("required", required, f"release = {release!r}")
    await project.start("new", "one")
    await project.waits("club.required waits")
    await sql("INSERT INTO club_player (name, points, fax, pager, b) VALUES ('', 0, '', '', NULL)")
    await eventually(lambda: sql("SELECT 1 FROM club_player WHERE b = 'x'"), interval_s=0.02)


@with_both_set_ups
async def test_a_column_stays_for_the_models_of_another_member(project, monkeypatch):
    project.drop("a")
    with monkeypatch.context() as patched:
        patched.setattr(django.apps.apps.get_model("club.Player").fax.field, "column", "a")
        await project.start_old()
    await project.start("new")
    await project.waits("runs on old")
    await project.stop("old")
    await project.applies("drop_a")


@with_the_app
async def test_a_second_database_is_named_until_it_is_attended(project, monkeypatch, tmp_path):
    other = {"ENGINE": "django.db.backends.sqlite3", "NAME": tmp_path / "other"}
    for alias in ("other", "replica"):
        monkeypatch.setitem(connections.settings, alias, connections.settings["default"] | other)
    await migrate("--database=other")
    project.drop("a")
    await migrate("--database=other", "--pre-deploy")
    node = await project.start("new")
    await project.waits("migrate_after_deploy(node, 'other')", applied=["drop_a"])
    assert not await in_database_thread(pending.unattended, "replica", ["other"])
    migrate_after_deploy(node, "other")

    async def is_finished():
        return not await in_database_thread(pending.read_pending, "other")

    await eventually(is_finished, interval_s=0.02)


async def test_a_database_that_is_down_does_not_stop_the_start(project, monkeypatch):
    project.drop("a")
    with monkeypatch.context() as patched:
        patched.setitem(connections.settings["default"], "NAME", "absent/database")
        await project.start("new")
    await project.applies("drop_a")


async def test_no_pool_is_opened_that_forked_workers_would_share(project, monkeypatch):
    monkeypatch.setitem(connections.settings["default"]["OPTIONS"], "pool", True)
    project.drop("a")
    await project.start("new")
    await project.applies("drop_a")
    assert not getattr(connection, "_connection_pools", None)


async def test_a_standalone_node_never_touches_the_database(monkeypatch):
    monkeypatch.delattr(post_deploy, "in_database_thread")
    node = Node(Settings(ephemeral=True, changes=[]))
    migrate_after_deploy(node)
    stand_alone(node)
    async with node:
        assert node.operating == "0"


async def test_mistakes_in_the_set_up_are_named(project):
    with pytest.raises(ConfigError, match="give one of these: default"):
        await project.start("a", release=lambda node: migrate_after_deploy(node, "main"))
    with override_settings(INSTALLED_APPS=["club"]), pytest.raises(ConfigError, match="syzygy"):
        await project.start("a")
    with override_settings(INSTALLED_APPS=["club", "syzygy", APP]):
        assert "peerupgrade.E001" in [one.id for one in run_checks()]


async def test_a_health_check_can_query_and_does_not_pile_up():
    may_end, answers = threading.Event(), []

    @with_database
    def check():
        answers.append(execute("SELECT 1"))
        return not may_end.wait(WAIT_S)

    for _ in range(3):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(check(), 0.01)
    may_end.set()
    assert await check() is False
    assert answers == [[(1,)]]


@pytest.mark.parametrize("is_async", [False, True])
async def test_the_middleware_guards_or_refuses(is_async):
    node = Node(Settings(name="a", installed="2.0", quarantine_s=0), connect=Cluster().connect)

    def view(_request):
        return SimpleNamespace(
            status_code=200, guards=internals_of(node).process.lifetime.guards.count
        )

    async def async_view(request):
        return view(request)

    async def get(path):
        handle = node_middleware(node, unguarded={"/health"})(async_view if is_async else view)
        response = handle(RequestFactory().get(path, SCRIPT_NAME="/prefix"))
        return await response if is_async else response

    with pytest.raises(SuspendedError, match="was not started"):
        await get("/")
    async with node:
        assert [(await get(path)).guards for path in ("/", "/health")] == [1, 0]
    assert [(await get(path)).status_code for path in ("/", "/health")] == [503, 200]


async def test_the_middleware_replies_503_to_a_gate_without_an_answer():
    cluster = Cluster()
    cluster.store.down = True
    node = Node(Settings(ephemeral=True, changes=["cents"]), connect=cluster.connect)

    def view(request):
        return node.is_active("cents") if request.path == "/gate" else 1 / 0

    handle = node_middleware(node)(convert_exception_to_response(view))
    with override_settings(ROOT_URLCONF=(), DEBUG=False):
        async with node:
            responses = [handle(RequestFactory().get(path)) for path in ("/gate", "/bug")]
    assert [response.status_code for response in responses] == [503, 500]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("is_read", [False, True], ids=["closed", "read"])
async def test_a_streaming_response_keeps_its_version(is_async, is_read):
    node = Node(Settings(name="a", installed="1.0", quarantine_s=0), connect=Cluster().connect)

    def chunks():
        yield str(node.is_active("2.0"))

    async def async_chunks():
        yield str(node.is_active("2.0"))

    def view(_request):
        return StreamingHttpResponse(async_chunks() if is_async else chunks())

    async with node:
        response = node_middleware(node)(view)(RequestFactory().get("/"))
        node.installed_changed("2.0")
        await until(lambda: node.is_active("2.0"))
        assert not node.status().record.is_settled
        if is_read:
            body = [one async for one in response] if is_async else list(response)
            assert body == [b"False"]
        else:
            await asyncio.to_thread(response.close)
        await node.wait_settled("2.0", WAIT_S)
