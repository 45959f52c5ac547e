"""A migration takes effect once, whatever happens to the store or to its program (R85 to R87)."""

from copy import deepcopy
from random import Random

import pytest

from peerupgrade.core.data.migrations import may_run, missed_migrations, recorded_above
from peerupgrade.core.explain.notifications import new_blockers
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import Commit, SaveHook
from peerupgrade.core.model.hooks import HookPhase, Job
from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.raising.contractions import contraction_limits
from peerupgrade.core.raising.decision_filter import may_allow_decision
from peerupgrade.core.raising.downgrade import RequestDowngrade, obstacles
from peerupgrade.core.raising.migration_orders import MigrationOrder, order_migration
from peerupgrade.errors import RefusedError
from tests.core.builders import V, record
from tests.sim.checks.checker import Checker
from tests.sim.finishing import intervene
from tests.sim.machines.kernel import WorldConfig
from tests.sim.machines.observed import StoreServed, WritesLost
from tests.sim.world import World
from tests.simulated.test_outages import NEW, NEXT, OLD, Cluster
from tests.support.values import replace

FILL = Migration(parse_version("1.1"), "fill")
ONCE = ["before 1.1", "migration 1.1"]


class Shop(Cluster):
    """The node w is a worker. The others have the hooks, unless `lacking` names them."""

    def __init__(self, release=OLD, *, before=(), migrations=("1.1",), lowest=None):
        self.runs, self.lacking, self._checker, self._lowest = [], "w", Checker(), lowest
        config = WorldConfig(bootstrap_expect=1, writes=False, before=before, migrations=migrations)
        World.__init__(self, config, Random(1), self._watch)
        self.deploy(release, "wa")

    def _watch(self, world, event):
        self._checker.observe(world, event)
        match event:
            case StoreServed(request=SaveHook(finished=True) as hook, reply=Done()):
                self.runs.append(f"{hook.phase} {hook.version}")

    def configured(self, config):
        config = super().configured(config)
        return replace(config, steps={}) if config.id in self.lacking else config

    def lowest_supported(self, version):
        return self.versions[max(OLD, version - 1) if self._lowest is None else self._lowest]

    def deploy(self, release, names):
        for name in names:
            self.boot(name, release)
            self.run(15.0)

    def leave(self, name):
        self.stop(name, is_expected_back=False)

    def back_up(self):
        return deepcopy(self.store.state)

    def restore(self, backup):
        self.store.state = deepcopy(backup)
        self.store.replicate()
        self.restart_store(loses=True)
        self.run(30.0)

    def wipe(self):
        self.store.wipe()
        self.observe(self, WritesLost())
        self.run(30.0)

    def order(self, *, is_done):
        self.execute(order_migration(self.seen, MigrationOrder(FILL, is_done, "ann")), "ann")
        self.run(20.0)

    @property
    def blockers(self):
        return find_blockers(self.seen, self.seen.now_ms)

    @property
    def data(self):
        return str(self.seen.record.data)


def restored():
    shop = Shop(before=("1.1",))
    shop.backup = shop.back_up()
    shop.deploy(NEW, "aw")
    assert shop.runs == ONCE
    shop.restore(shop.backup)
    return shop


@pytest.mark.parametrize("is_done", [True, False])
def test_after_a_restore_a_finished_migration_waits_for_an_operator(is_done):
    shop = restored()
    assert (shop.runs, shop.serving) == (ONCE, dict.fromkeys("aw", "1.1"))
    ((told, _),) = new_blockers(shop.blockers, {}, 3600, shop.seen.now_ms)
    assert "skip-migration 1.1 fill" in told.text
    assert "run-migration 1.1 fill" in told.text
    assert contraction_limits(shop.seen, "", "").halt
    shop.order(is_done=is_done)
    assert shop.runs == (ONCE if is_done else [*ONCE, "migration 1.1"])
    assert (shop.blockers, shop.seen.record.open_notes) == ([], [])
    with pytest.raises(RefusedError, match="has finished"):
        shop.order(is_done=False)
    shop.restore(shop.backup)
    assert [one.code for one in shop.blockers] == ["migration_lost"]


class Unlucky(Shop):
    """Each commit and checkpoint is backed up, and a master dies when it notes a migration."""

    def __init__(self):
        self.backups = []
        super().__init__(before=("1.1",))
        self.backups.clear()

    def _watch(self, world, event):
        super()._watch(world, event)
        match event:
            case StoreServed(request=Commit() | SaveHook() as request, reply=Done()):
                self.backups.append(self.back_up())
                if isinstance(request, Commit) and request.kind.startswith("migrations"):
                    master = self.machines[request.record.master]
                    self.act_later(master, 0.0, lambda: self.restart(master))


def test_no_backup_from_any_moment_of_an_upgrade_repeats_a_hook_by_itself():
    shop = Unlucky()
    shop.deploy(NEW, "aw")
    shop.run(20.0)
    assert (shop.runs, shop.data) == (ONCE, "1.1")
    for backup in list(shop.backups):
        shop.runs.clear()
        shop.restore(backup)
        assert (shop.runs, shop.data, len(shop.serving)) == ([], "1.1", 2)
        is_lost = not backup.steps.get(FILL.hook.key, FILL.hook).finished
        assert [one.code for one in shop.blockers] == ["migration_lost"] * is_lost
        intervene(shop)
        shop.run(20.0)
        assert shop.blockers == []


def test_a_lost_migration_holds_the_next_raise_and_forbids_a_downgrade():
    shop = restored()
    shop.leave("a")
    assert obstacles(shop.seen, shop.versions[OLD])
    shop.deploy(NEXT, "aw")
    assert shop.serving == dict.fromkeys("aw", "1.1")
    shop.order(is_done=True)
    assert shop.data == "2.0"


def test_releases_that_need_the_former_data_version_start_without_an_operator():
    shop = Shop()
    backup = shop.back_up()
    shop.deploy(NEW, "aw")
    shop.deploy(NEXT, "aw")
    shop.crash("aw")
    shop.restore(backup)
    shop.deploy(NEXT, "aw")
    assert (shop.runs, shop.serving) == (["migration 1.1"], dict.fromkeys("aw", "2.0"))


def test_a_program_that_is_stopped_during_the_restore_repeats_nothing():
    shop = Shop()
    backup = shop.back_up()
    shop.deploy(NEW, "aw")
    shop.crash("a")
    shop.restore(backup)
    shop.exclude("a")
    shop.run(20.0)
    assert [one.code for one in shop.blockers] == ["migration_lost"]
    assert obstacles(shop.seen, shop.versions[OLD])
    shop.deploy(NEW, "b")
    assert (shop.runs, missed_migrations(shop.seen)) == (["migration 1.1"], [])
    job = Job(HookPhase.MIGRATION, shop.versions[OLD], FILL.version)
    assert not may_run(shop.seen.record, job, FILL.hook)


@pytest.mark.parametrize(("migrated", "expected"), [(None, "1.0"), (V("2.0"), "2.0")])
def test_a_store_that_has_lost_migrations_knows_only_the_later_ones(migrated, expected):
    restored = record("2.0", first_migrated_from=V("1.0"), migrated=migrated)
    assert recorded_above(restored) == V(expected)


def test_lost_migrations_run_in_order_and_only_the_newest_stay_noted():
    shop = Shop(migrations=("1.1", "2.0"), lowest=OLD)
    backup, newer = shop.back_up(), replace(FILL, version=shop.versions[NEXT])
    shop.deploy(NEW, "aw")
    shop.deploy(NEXT, "aw")
    assert [note.migration for note in shop.seen.record.migration_notes] == [newer]
    shop.restore(backup)
    order = MigrationOrder(newer, False, "ann")
    with pytest.raises(RefusedError, match=r"may build on the migration 'fill' for 1\.1"):
        order_migration(shop.seen, order)
    shop.order(is_done=False)
    shop.execute(order_migration(shop.seen, order), "ann")
    shop.run(20.0)
    assert shop.runs == ["migration 1.1", "migration 2.0"] * 2


def test_a_wipe_in_the_middle_of_an_upgrade_repeats_no_finished_migration():
    shop = Shop(migrations=("1.1", "2.0"), lowest=OLD)
    shop.deploy(NEXT, "a")
    shop.boot("w", NEXT)
    while not shop.runs:
        assert shop.agenda.run_next(300.0)
    shop.machines["a"].hook_fails = 1000
    shop.run(5.0)
    shop.wipe()
    shop.machines["a"].hook_fails = 0
    shop.run(20.0)
    assert (shop.runs, shop.data) == (["migration 1.1"], "1.0")
    shop.order(is_done=True)
    assert (shop.runs, shop.data) == (["migration 1.1", "migration 2.0"], "2.0")


@pytest.mark.parametrize("first", [OLD, NEW])
def test_neither_a_wipe_nor_a_new_cluster_raises_a_false_alarm(first):
    shop = Shop(first)
    shop.deploy(NEW, "aw")
    assert missed_migrations(shop.seen) == []
    shop.wipe()
    shop.deploy(NEXT, "aw")
    assert (shop.data, shop.blockers, missed_migrations(shop.seen)) == ("2.0", [], [])


def stopped_after_registering():
    shop = Shop(lowest=OLD)
    shop.deploy(NEW, "a")
    shop.leave("a")
    return shop


@pytest.mark.parametrize("returns", [True, False])
def test_the_data_version_waits_for_the_migration_of_a_stopped_program(returns):
    shop = stopped_after_registering()
    shop.deploy(NEW, "w")
    assert (shop.serving, shop.data) == ({"w": "1.1"}, "1.0")
    assert any("a had registered it" in one.evidence for one in shop.blockers)
    if returns:
        shop.deploy(NEW, "a")
    else:
        shop.order(is_done=True)
    assert (shop.data, len(shop.runs), shop.blockers) == ("1.1", returns, [])


@pytest.mark.parametrize("may_have_begun", [False, True])
def test_a_migration_that_has_not_begun_leaves_the_way_back_open(may_have_begun):
    shop = stopped_after_registering()
    shop.deploy(NEW, "w")
    if may_have_begun:
        shop.restore(shop.back_up())
    shop.command(RequestDowngrade(shop.versions[OLD], "ann", converts_back=True))
    shop.run(20.0)
    assert (shop.serving, shop.runs) == ({"w": "1.1" if may_have_begun else "1.0"}, [])


def test_a_release_that_stands_by_for_a_migration_runs_it():
    shop = Shop()
    shop.deploy(NEW, "a")
    shop.machines["a"].hook_fails = 1000
    shop.deploy(NEW, "w")
    shop.deploy(NEXT, "a")
    assert shop.serving == {"w": "1.1"}
    shop.machines["a"].hook_fails = 0
    shop.run(20.0)
    assert shop.serving == dict.fromkeys("aw", "1.1")


def test_a_registration_is_noted_while_the_master_waits_for_other_members():
    shop = Shop()
    shop.lacking = "wv"
    shop.deploy(NEW, "v")
    waiting = shop.seen
    shop.boot("b", NEW)
    shop.run(0.3)
    assert may_allow_decision(waiting, "b", shop.seen.members["b"])
    assert [note.member for note in shop.seen.record.migration_notes] == ["b"]


def test_a_registration_is_dropped_at_once_if_its_member_returns_without_the_migration():
    shop = stopped_after_registering()
    waiting = shop.seen
    assert [note.member for note in waiting.record.migration_notes] == ["a"]
    shop.boot("a", OLD)
    shop.run(0.3)
    assert may_allow_decision(waiting, "a", shop.seen.members["a"])
    assert not shop.seen.record.migration_notes


@pytest.mark.parametrize("how", ["rolled back", "passed over"])
def test_nothing_waits_for_the_migration_of_a_withdrawn_release(how):
    shop = stopped_after_registering()
    if how == "rolled back":
        shop.deploy(OLD, "a")
        shop.leave("a")
    shop.deploy(NEW if how == "rolled back" else NEXT, "w")
    assert (shop.data, shop.blockers) == (shop.serving["w"], [])


@pytest.mark.parametrize("is_done", [True, False])
def test_a_missed_migration_is_reported_and_runs_only_on_an_order(is_done):
    shop = Shop()
    shop.leave("a")
    shop.deploy(NEW, "w")
    shop.deploy(NEXT, "wa")
    assert (missed_migrations(shop.seen), shop.runs, shop.blockers) == ([FILL], [], [])
    backup = shop.back_up()
    shop.order(is_done=is_done)
    assert (missed_migrations(shop.seen), len(shop.runs), shop.blockers) == ([], not is_done, [])
    shop.restore(backup)
    assert (missed_migrations(shop.seen), len(shop.runs), shop.blockers) == ([], not is_done, [])
