"""Which reports a waiting master may ignore, and which make it decide at once."""

import pytest

from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import JobRun, JobState, ProcessReport, StoppedNode
from peerupgrade.core.model.notes import SwitchObstacle
from peerupgrade.core.model.record import (
    Bake,
    Downgrade,
    Repartition,
    SchemaBake,
    UpgradeInProgress,
)
from peerupgrade.core.raising.decision_filter import (
    answering_members,
    awaited_members,
    may_allow_decision,
)
from peerupgrade.core.raising.schema_bake import announcement
from tests.core.builders import V, member, record, snapshot
from tests.core.programs import hook, named, note
from tests.core.rollouts import rollout
from tests.support.values import replace

A = member("a", operating=V("1.0"))
UPGRADE = UpgradeInProgress("1.0", 1)
RAISING = record(floor=V("2.0"), floor_revision=10, upgrade=UPGRADE)
SILENT = member("b", "2.0", acknowledged_revision=9)
CHANGE = Repartition(1, 3, "ann", "", 1, 10)
CONTRACTING = {
    "steps": {announcement("", "new"): ()},
    "failure": SwitchObstacle.DUE_CONTRACTION.value,
}
STOPPED = (StoppedNode("c", V("1.0"), 1),)


@pytest.mark.parametrize(
    "changes",
    [
        {"acting": None},
        {"identity": "another server"},
        {"rollout": rollout()},
        {"downgrade": Downgrade(V("0.5"), "ann", "", 1)},
        {"downgraded_from": V("2.0")},
        {"repartition": CHANGE},
        {"bake": Bake(V("2.0"), 1, 2)},
        {"schema_bakes": (SchemaBake("database", 1, 1),)},
        {"pause": Hold("a", "its application has not finished its startup", 1)},
        {"data": V("0.5")},
        {"settled_revision": 4},
        {"upgrade": UPGRADE},
    ],
)
def test_only_an_idle_master_waits_for_nobody(changes):
    assert awaited_members(snapshot(record(), A)) == set()
    assert awaited_members(snapshot(replace(record(), **changes), A)) is None


@pytest.mark.parametrize("changes", [{"highest_level": 9}, CONTRACTING])
def test_every_report_matters_if_a_bake_time_may_begin(changes):
    assert awaited_members(snapshot(record(), member("a", bake_ms=1, **changes))) is None
    assert awaited_members(snapshot(record(), member("a", **changes))) == set()
    assert awaited_members(snapshot(record(), member("a", bake_ms=1))) == set()


def test_a_raise_waits_for_its_acknowledgements_even_after_a_bake_time():
    baked = replace(RAISING, bake=Bake(V("2.0"), 1, 2, is_over=True))
    assert awaited_members(snapshot(baked, member("a", "2.0"), SILENT)) == {"b"}
    assert awaited_members(snapshot(replace(baked, settled_revision=4), SILENT)) is None
    assert awaited_members(snapshot(None)) is None


@pytest.mark.parametrize(
    ("the_record", "floor_revision", "awaited"),
    [
        (RAISING, 9, {"b"}),
        (RAISING, 10, None),
        (record(floor_revision=10), 10, {"c"}),
        (replace(RAISING, rollout=rollout()), 9, None),
        (replace(RAISING, repartition=CHANGE), 9, None),
        (None, 9, None),
    ],
)
def test_after_its_commit_the_master_awaits_those_that_have_not_answered_it(
    the_record, floor_revision, awaited
):
    state = snapshot(the_record, A, SILENT, member("c", "2.0", operating_revision=4))
    early = [FloorAcknowledged("b", 1, 3, floor_revision)]
    early += [] if the_record is RAISING else [FloorAcknowledged("c", 1, 3, floor_revision)]
    assert answering_members(state, early) == awaited


@pytest.mark.parametrize(
    ("changes", "matters"),
    [
        ({"number": 2}, False),
        (CONTRACTING, True),
        ({"process": ProcessReport(jobs=("report",))}, True),
        ({"process": ProcessReport(runs=(JobRun("report", JobState.FAILING, 1),))}, True),
        ({"process": ProcessReport(runs=(JobRun("report", JobState.RUNNING, 1),))}, False),
        ({"steps": named(hook())}, True),
        ({"steps": named(hook(version="1.0"))}, False),
        ({"installed": V("0.5")}, True),
        ({"installed": V("2.0")}, True),
        ({"lease_ms": 5}, True),
    ],
)
@pytest.mark.parametrize("name", ["a", "newcomer"])
def test_only_an_important_change_makes_the_master_decide_at_once(name, changes, matters):
    changed = replace(A, id=name, **changes)
    assert may_allow_decision(snapshot(record(), A), name, changed) is matters


@pytest.mark.parametrize(
    "known",
    [
        replace(A, process=ProcessReport(jobs=("report",))),
        replace(A, steps=named(hook())),
        replace(A, lease_ms=5),
        replace(A, is_upgraded_in_place=True),
    ],
)
def test_what_the_master_knows_already_is_not_important_again(known):
    assert not may_allow_decision(snapshot(record(), known, stopped=STOPPED), "a", known)


@pytest.mark.parametrize(
    ("stopped", "is_in_place", "matters"),
    [(STOPPED, True, True), (STOPPED, False, False), ((), True, False)],
)
def test_a_node_that_returns_upgraded_shows_that_stopped_nodes_may_return(
    stopped, is_in_place, matters
):
    returned = member("b", is_upgraded_in_place=is_in_place)
    assert may_allow_decision(snapshot(record(), A, stopped=stopped), "b", returned) is matters


def test_a_member_that_returns_without_its_noted_migration_matters():
    state = snapshot(record(migration_notes=(note(member="a"),)), replace(A, steps=named(hook())))
    assert may_allow_decision(state, "a", A)


def test_everything_matters_before_the_cluster_has_a_version_and_a_member():
    assert may_allow_decision(snapshot(None, A), "a", A)
    assert may_allow_decision(snapshot(record()), "a", A)


def test_a_higher_protocol_level_matters_only_between_upgrades():
    newer = replace(A, highest_level=9)
    assert may_allow_decision(snapshot(record(), A), "a", newer)
    assert not may_allow_decision(snapshot(record(upgrade=UPGRADE), A), "a", newer)
