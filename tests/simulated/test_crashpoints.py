"""Every effect that outlives a crash has a named crash point."""

from typing import get_args

from peerupgrade.core.messages import effects, requests
from peerupgrade.core.messages.effects import CallLock, CallStore, Requester
from peerupgrade.core.messages.locks import AcquireLock
from peerupgrade.core.messages.requests import Commit
from tests.core.builders import record
from tests.sim.crashpoints import ACTIONS, CRASH_POINTS, action_name
from tests.support.values import field_names

NOT_A_NODES = (
    *get_args(requests.OperatorRequest),
    requests.Resolve,
    requests.Write,
    requests.TrackJobs,
    requests.CountJobs,
    requests.SaveHook,
    requests.Fence,
    requests.Import,
    requests.Remove,
)
READS = (
    requests.ReadRecord,
    requests.ReadSnapshot,
    requests.ReadCheckIns,
    requests.ReadMember,
    requests.FindSeeds,
    requests.Fetch,
    requests.Scan,
    requests.Audit,
)
# The story with crash points has no jobs. That of several programs kills and pauses their nodes.
OF_JOBS = (requests.OfferJobs, requests.HoldJob)
# What leaves nothing behind that outlives the process.
PASSING = (
    effects.CallStore,
    effects.CallLock,
    effects.SetTimer,
    effects.WatchMembers,
    effects.RunMasterJob,
    effects.StopMasterJob,
    effects.StopHooks,
    effects.StopTurnStep,
    effects.Operate,
    effects.RunProbes,
    effects.MeasureChecks,
    effects.SendPacket,
    effects.SendToMaster,
    effects.Emit,
    effects.Stopped,
)


def any_of(kind):
    return kind(**dict.fromkeys(field_names(kind)))


def test_every_effect_and_request_is_a_crash_point_or_has_no_effects():
    for kind in set(get_args(effects.Effect)) - set(PASSING):
        assert action_name(any_of(kind)) in ACTIONS
    for kind in set(get_args(requests.Request)) - {Commit, *NOT_A_NODES, *READS, *OF_JOBS}:
        assert action_name(CallStore(Requester.MEMBERSHIP, any_of(kind), 1)) in ACTIONS
    for kind in READS:
        assert action_name(CallStore(Requester.MEMBERSHIP, any_of(kind), 1)) == ""


def test_commits_and_locks_have_specific_names():
    commit = Commit("token", 1, 1, 1, record(), "raised", "")
    assert action_name(CallStore(Requester.MASTER, commit, 1)) == "commit raised"
    assert action_name(CallLock(0, AcquireLock("token", 1000), 1)) == "lock acquire"


def test_each_point_exists_before_and_after():
    assert len(CRASH_POINTS) == 2 * len(ACTIONS) == len(set(CRASH_POINTS))
    assert {"before persist", "after commit floor"} <= set(CRASH_POINTS)
