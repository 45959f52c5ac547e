"""Every row of the master's table of responses has a case; `cases.py` explains how it is checked.

The facts are plain values here. `test_failures.py` derives them from real records, and checks what
the responses do.
"""

import pytest

from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.rollout_options import OnUnhealthy
from peerupgrade.core.rollout import failures
from peerupgrade.core.rollout.failures import RESPONSES
from peerupgrade.core.rollout.troubles import Kind, Trouble
from tests.core.builders import member
from tests.core.cases import needless_facts, places_of, plain, row_of, when
from tests.core.rollouts import rollout

STEP, UPGRADED, BYSTANDER, RESTORED, OUTAGE = Kind

# fmt: off
CASES = {
    # --- trying again ---
    "an unprepared release that fails is prepared before anything is rolled back":
        when({STEP}, release_fails=True, may_miss_files=True)
        .given(goes_forward=True, wants_all=True, is_paused=True).then(failures._retry),
    "an outage after a rollback is ended, even in a pause":
        when({OUTAGE}).given(is_paused=True).then(failures._restore_working),
    "a restored node that has recovered ends the turn that has paused the rollback":
        when({RESTORED}, has_paused_rollout=True, has_recovered=True)
        .given(is_paused=True, is_due_to_start_again=True).then(failures._accept),
    "a restored node keeps trying the good release":
        when({RESTORED}, has_paused_rollout=True, is_due_to_start_again=True).given(is_paused=True)
        .then(failures._start_again),

    # --- rolling back ---
    "probes that an install step may have stalled are not judged":
        when({UPGRADED, BYSTANDER}, may_be_stalled=True, may_turn_help=True)
        .given(wants_all=True).then(failures._wait),
    "a release that does not come up is rolled back everywhere, even if a failure is allowed":
        when({STEP}, goes_forward=True, release_fails=True, wants_all=True)
        .given(is_tolerated=True, is_paused=True).then(failures._roll_back_all),
    "a release that does not come up is rolled back on its node":
        when({STEP}, goes_forward=True, release_fails=True, wants_node=True)
        .given(is_tolerated=True, is_paused=True).then(failures._roll_back_node),
    "a release that fails after its turn is rolled back everywhere":
        when({UPGRADED}, wants_all=True)
        .given(is_paused=True, is_beside_turn=True, may_turn_help=True)
        .then(failures._roll_back_all),
    "a release that fails after its turn is rolled back on its node":
        when({UPGRADED}, wants_node=True)
        .given(is_paused=True, is_beside_turn=True, may_turn_help=True)
        .then(failures._roll_back_node),
    "a release that breaks the old one is rolled back everywhere":
        when({BYSTANDER}, wants_all=True, has_other_explanation=False).given(is_paused=True)
        .then(failures._roll_back_all),

    # --- going on ---
    "a failure that the options allow leaves its node out":
        when({STEP}, goes_forward=True, is_tolerated=True)
        .given(is_paused=True, install_fails=True, wants_all=True)
        .then(failures._leave_out),
    "a failed installation is rolled back everywhere":
        when({STEP}, goes_forward=True, install_fails=True, wants_all=True).given(is_paused=True)
        .then(failures._roll_back_all),
    "a failed installation is rolled back on its node":
        when({STEP}, goes_forward=True, install_fails=True, wants_node=True).given(is_paused=True)
        .then(failures._roll_back_node),
    "a pause keeps its first reason":
        when({STEP, UPGRADED, BYSTANDER, RESTORED}, is_paused=True).given(has_recovered=True)
        .then(failures._wait),
    "a restored node that has recovered ends its turn":
        when({RESTORED}, has_recovered=True).given(release_fails=True, blocks_repair=True)
        .then(failures._accept),
    "a restored node that has failed makes room for the next one":
        when({RESTORED}, release_fails=True, blocks_repair=True).then(failures._yield_turn),
    "a restored node that has failed does not pause while the bad release is being removed":
        when({RESTORED}, release_fails=True, is_release_in_turn=True).then(failures._yield_turn),
    "a restored node that stays unhealthy makes room before it prepares":
        when({RESTORED}, stays_unhealthy=True, blocks_repair=True).given(may_miss_files=True)
        .then(failures._yield_turn),
    "an unprepared node that stays unhealthy gets a second turn":
        when({RESTORED}, stays_unhealthy=True, may_miss_files=True).then(failures._prepare_later),
    "failing probes wait for a turn that may be their cause":
        when({UPGRADED, BYSTANDER}, is_beside_turn=True, may_turn_help=True).then(failures._wait),

    # --- pausing ---
    "any other failure pauses the rollout":
        when({STEP, UPGRADED, BYSTANDER}, is_paused=False).then(failures._pause),
}
# fmt: on


@pytest.fixture(autouse=True)
def _rows_return_themselves(monkeypatch):
    rows = [row._replace(then=lambda _, row=row: row) for row in RESPONSES]
    monkeypatch.setattr(failures, "RESPONSES", rows)


def choose(kind, facts):
    """Return the row that fires. Four facts of the cases are no attributes of `Trouble`."""
    facts = dict(facts)
    wanted = {
        OnUnhealthy.ALL: facts.pop("wants_all", False),
        OnUnhealthy.NODE: facts.pop("wants_node", False),
    }
    running = rollout(
        pause=Hold("ann", "", 1) if facts.pop("is_paused", False) else None,
        excused=("b",) if facts.pop("has_other_explanation", False) else (),
    )
    values = {"kind": kind, "wants": wanted.get, "rollout": running, "member": member("a")}
    return failures._respond(plain(Trouble, facts, **values))


each_case = pytest.mark.parametrize("case", CASES.values(), ids=CASES)


@each_case
def test_a_case_leads_to_its_response_for_its_kinds_only(case):
    row = row_of(case, choose)
    assert row.then is case.expected
    assert places_of(row, case.facts, Kind, choose) == case.where


@each_case
def test_a_case_needs_each_of_its_facts(case):
    assert needless_facts(case, choose) == []


def test_every_row_fires_in_some_case():
    fired = {id(row_of(case, choose)) for case in CASES.values()}
    assert [row.reason for row in RESPONSES if id(row) not in fired] == []


def test_a_rollback_turn_that_has_not_failed_needs_no_response():
    assert choose(RESTORED, {}) is None
