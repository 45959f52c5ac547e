"""The advice around a downgrade leads where the operator is going, and names what is in the way."""

import pytest

from peerupgrade.core.data.open_jobs import BacklogCount, JobGroup
from peerupgrade.core.explain.refused_release import refused_release, release_of_workers
from peerupgrade.core.explain.unwanted_raise import without_unwanted_raise
from peerupgrade.core.model import advised
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.holders import holds_of, with_holds
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.member import Intake, MembershipState, ProcessReport
from peerupgrade.core.model.notes import downgrade_note
from peerupgrade.core.model.record import BackConversion
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import PEP440
from peerupgrade.core.model.snapshot import REFUSAL_MS, RefusedRelease
from peerupgrade.core.model.ways import ASK_WHY, SEE_OTHERS, Act, If, install, run, wait
from peerupgrade.core.planning.downgrade_plan import newer_jobs
from peerupgrade.core.planning.known_releases import known_releases, unknown_release_warnings
from peerupgrade.core.reasons.cluster_reasons import hold
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.data_reasons import converting_back
from peerupgrade.core.reasons.member_reasons import older_version
from peerupgrade.core.reasons.rollout_reasons import must_wait, remedies_to_end
from tests.core.builders import V, are_down, member, record, snapshot
from tests.core.rollouts import NOW_MS, at, ended, health, rollout
from tests.core.turns import NEW, OLD
from tests.support.values import replace

# --- while the hold of a downgrade lasts ----------------------------------------------------------

HELD = with_holds(
    record(), [Hold("ann", downgrade_note("2.0", "slow"), 1), Hold("bob", "audit", 2)]
)
OF_DOWNGRADE, OF_BOB = (hold(one) for one in holds_of(HELD))
OLDER = Blocker(older_version.code, "a", 1, "a has 1.0", (install(NEW, "a"),))
RELEASE = run(advised.Release("ann"))


def advice_for(blocker, *members, held=HELD):
    own, of_bob = without_unwanted_raise([blocker, OF_BOB], snapshot(held, *members))
    assert of_bob == OF_BOB
    return own


def test_a_release_that_would_undo_the_downgrade_is_not_the_first_advice():
    finish, undo = advice_for(OF_DOWNGRADE, member("a", "2.0")).ways
    assert (finish.act, finish.arguments, finish.then) == (Act.INSTALL, ("1.0",), (RELEASE,))
    assert undo == RELEASE.to("return to 2.0")


def test_halfway_through_a_downgrade_the_older_release_is_deployed_first():
    members = member("a"), member("b", "2.0"), member("c", "2.0")
    assert advice_for(OF_DOWNGRADE, *members).ways == (SEE_OTHERS, RELEASE.only(If.DEPLOYED))
    older = advice_for(OLDER, *members)
    assert older.ways == (install(OLD, "b", "c"), install(NEW, "a").only(If.TRUSTED))
    assert "the cluster was downgraded from 2.0" in older.evidence


def test_containers_get_the_older_release_from_their_platform():
    remedy = advice_for(OLDER, member("a"), member("b", "2.0", ephemeral=True)).remedy
    assert remedy.startswith("let the platform finish its deploy of 1.0")


def test_an_older_release_that_fails_is_not_spread():
    assert advice_for(OLDER, member("a", health=health()), member("b", "2.0")).ways == OLDER.ways


@pytest.mark.parametrize("blocker", [OF_DOWNGRADE, OLDER])
@pytest.mark.parametrize(
    ("newest", "held"),
    [
        pytest.param("1.0", HELD, id="the downgrade is complete"),
        pytest.param("2.1", HELD, id="a corrected release is being deployed"),
        pytest.param("2.0", replace(HELD, rollout=rollout()), id="a rollout runs"),
        pytest.param("2.0", record(), id="there was no downgrade"),
    ],
)
def test_otherwise_the_advice_stays(newest, held, blocker):
    assert advice_for(blocker, member("a"), member("b", newest), held=held) == blocker


# --- while records are converted back -------------------------------------------------------------

CONVERTS = record(downgraded_from=NEW, back_conversion=BackConversion(NEW))
DOWNGRADE = rollout(downgrade=True, version=OLD)


@pytest.mark.parametrize(
    ("known", "ways"),
    [
        (replace(CONVERTS, rollout=DOWNGRADE, hold=Hold("ann", "", 1)), [run(advised.Abort())]),
        (replace(CONVERTS, hold=Hold("ann", "", 1)), [RELEASE]),
        (CONVERTS, []),
    ],
)
def test_a_conversion_back_can_be_given_up_by_ending_what_keeps_the_version_low(known, ways):
    _, *added = converting_back(OLDER, known).ways
    assert added == [way.to("return to 2.0") for way in ways]


PARKED = {"notes": CollectionView(parked={"k": None})}


@pytest.mark.parametrize(
    ("known", "collections", "clause", "first"),
    [
        (CONVERTS, {}, "", wait("wait for its end; peerupgrade data show shows the progress")),
        (CONVERTS, PARKED, ", but it is stuck on 1 parked record", ASK_WHY),
        (
            replace(CONVERTS, pause=Hold("ann", "", 1)),
            {},
            ", but the conversion of records is paused",
            ASK_WHY,
        ),
        (record(), PARKED, "", remedies_to_end(DOWNGRADE)[0]),
    ],
)
def test_a_refusal_says_if_waiting_for_the_conversion_is_futile(known, collections, clause, first):
    evidence, ways = must_wait(snapshot(known, collections=collections), DOWNGRADE)
    assert evidence == f"the downgrade to 1.0 is in progress, started by ann{clause}"
    assert ways[0] == first


def test_a_paused_downgrade_is_not_waited_for():
    paused = replace(DOWNGRADE, pause=Hold("ann", "", 1))
    assert must_wait(snapshot(CONVERTS), paused)[1] == remedies_to_end(paused)


def test_the_owner_of_a_rollout_is_not_said_to_have_started_its_rollback():
    evidence, _ = must_wait(snapshot(record()), rollout(rollback=True))
    assert evidence == "the rollback of the rollout to 2.0 is in progress; its owner is ann"


# --- an older release that was refused ------------------------------------------------------------

UPGRADED = record("2.0", level=HIGHEST_LEVEL)
REFUSED = RefusedRelease("a", "1.0", Rule.INSTALLED_BELOW_ACTING, 1, NOW_MS)
NEWER_DATA = {"notes": CollectionView({"2.0": 3})}
BOTH, REVERSIBLE = {"notes": (OLD, NEW)}, {"notes": (NEW,)}


@pytest.mark.parametrize(
    ("refused", "oldest"),
    [
        (REFUSED, OLD),
        (replace(REFUSED, at_ms=NOW_MS - REFUSAL_MS), NEW),
        (replace(REFUSED, rule=Rule.OTHER_SCHEME), NEW),
        (None, NEW),
    ],
)
def test_a_release_that_has_just_tried_to_join_may_soon_take_jobs(refused, oldest):
    seen = snapshot(UPGRADED, member("b", "2.0"), refused_release=refused)
    assert release_of_workers(seen) == oldest


def remedy(*members, known=UPGRADED, **more):
    return refused_release(snapshot(known, *members, refused_release=REFUSED, **more), NOW_MS)[2]


def test_the_advice_for_a_refused_container_names_what_forbids_the_rollback():
    newer = member("b", "2.0", ephemeral=True, collections=BOTH, reversible=REVERSIBLE)
    outdated = member("c", membership=MembershipState.STANDBY)
    assert "to return to 1.0: peerupgrade rollback 1.0 --wait, and then" in remedy(newer, outdated)
    assert "`peerupgrade rollback 1.0 --wait` is needed, but is refused because" in remedy(
        replace(newer, lowest=NEW)
    )
    assert "peerupgrade rollback 1.0 --convert-back --wait" in remedy(newer, collections=NEWER_DATA)


# --- the jobs that a downgrade leaves open --------------------------------------------------------

MAIL = JobGroup("2.0", "mail", 2, 2)


def worker(*queues, name="a", release="2.0", **changes):
    process = ProcessReport(intakes=(Intake("jobs", queues),))
    return replace(member(name, release, backlogs=("jobs",), process=process), **changes)


def prospects(*members, groups=(MAIL,), is_exact=True, down=(), **more):
    count, state = BacklogCount(groups, is_exact=is_exact), snapshot(UPGRADED, *members, **more)
    return newer_jobs("jobs", count, OLD, state, are_down(down))


@pytest.mark.parametrize(
    ("one", "down", "newer", "older"),
    [
        (worker("mail"), "", True, False),
        (worker(""), "", True, False),
        (worker(process=ProcessReport()), "", True, False),  # it cannot say
        (worker("mail", release="1.0"), "", False, True),
        (worker("mail", release="1.5"), "", False, False),
        (worker(), "", False, False),
        (worker("reports"), "", False, False),
        (worker("mail", backlogs=()), "", False, False),
        (worker("mail", membership=MembershipState.AWAY), "", False, False),
        (worker("mail", lease_until_ms=1, lease_ms=1), "", False, False),
        (worker("mail"), "a", False, False),
    ],
)
def test_only_a_living_worker_for_its_queue_and_release_may_run_a_job(one, down, newer, older):
    jobs = prospects(one, down=down)
    assert (jobs.has_workers, jobs.has_older_workers) == (newer, older)


def test_only_the_due_jobs_of_newer_versions_need_a_worker():
    old, later = JobGroup("1.0", "reports", 7, 7), JobGroup("2.0", "reports", 4, 0)
    jobs = prospects(worker("mail"), groups=(old, later, MAIL))
    assert (jobs.jobs, jobs.due, jobs.stranded) == (6, 2, ())
    assert prospects(groups=(old,)) is None


@pytest.mark.parametrize(
    ("changes", "needs_hold"),
    [({}, False), ({"acting": OLD}, True), ({"acting": OLD, "hold": Hold("ann", "", 0)}, False)],
)
def test_a_newer_worker_is_advised_only_with_a_hold_after_a_rollback(changes, needs_hold):
    state = snapshot(replace(UPGRADED, **changes), worker("mail", release="1.0"))
    jobs = newer_jobs("jobs", BacklogCount((MAIL,)), OLD, state, are_down(()))
    assert ("First run: peerupgrade hold --reason " in jobs.remedy) == needs_hold


def test_nobody_waits_for_the_job_of_a_forgotten_change():
    assert not prospects(worker(""), groups=(replace(MAIL, version="forgotten"),)).has_workers


def test_a_backlog_that_was_not_read_to_its_end_is_awaited_only_beside_a_newer_worker():
    assert prospects(worker("mail"), groups=(), is_exact=False).has_workers
    assert not prospects(worker(), groups=(), is_exact=False).has_workers


@pytest.mark.parametrize("data", [{}, NEWER_DATA])
def test_converting_back_is_advised_if_it_is_needed(data):
    assert prospects(worker("mail"), collections=data).converts_back is bool(data)


# --- a release that the cluster has never run -----------------------------------------------------


def test_the_releases_that_members_and_rollouts_have_left_are_known():
    known = record("1.8", rollout=rollout(), rollout_end=ended(last_good=V("1.5")))
    seen = snapshot(known, member("a", "2.0", turn_progress=at()))
    assert known_releases(seen, PEP440) == {OLD, V("1.5"), V("1.8"), NEW}


def test_a_cluster_that_knows_no_release_warns_of_none():
    assert unknown_release_warnings(OLD, known_releases(snapshot(None), PEP440)) == ()
