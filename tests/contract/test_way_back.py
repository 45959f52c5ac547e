"""What the store notes and forgets so that the previous release can return (R58, R60)."""

import pytest

from peerupgrade.adapters.memory_store.state import ROUTINE_MAX
from peerupgrade.core.explain.refused_release import refused_release
from peerupgrade.core.messages.locks import AcquireLock, ReleaseLock
from peerupgrade.core.messages.replies import Admitted, Attached, Done, Refused
from peerupgrade.core.messages.requests import Claim, Exclude, Init, Leave, ReadSnapshot, SaveHook
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Bake
from peerupgrade.core.model.schemes import last_listed
from tests.contract.stage import (
    HOUR_MS,
    ROLLOUT,
    V1,
    V2,
    acting,
    admit,
    attach,
    commit,
    formed,
    told,
)
from tests.support.values import replace

pytestmark = pytest.mark.asyncio

BASE, CENTS, TAGS = "list\ntitles\n", "list\ntitles\ncents\nmore\n", "list\ntitles\ntags\n"
CONTAINER = {"ephemeral": True, "lease_ms": HOUR_MS, "bake_ms": 900}


def container(name, scheme, **rest):
    last = last_listed(scheme)
    rest = CONTAINER | {"installed": last, "listed": last} | rest
    return admit(name, f"{name}1", lowest=last_listed(BASE), scheme=scheme, **rest)


def leave(stage, name, **rest):
    return Leave(name, stage.state.members[name].incarnation, "g", **rest)


async def with_cents(stage, **rest):
    await stage.call(Init("g", 1, 0, BASE))
    await formed(stage, last_listed(BASE), container("a", BASE))
    await told(stage, container("b", CENTS, **rest), Admitted)


@pytest.mark.parametrize("installed", [CENTS, BASE])
async def test_a_name_is_forgotten_once_no_member_lists_it(stage, installed):
    await with_cents(stage, installed=last_listed(installed))
    await told(stage, container("c", TAGS), Refused, "other_scheme")
    await stage.call(leave(stage, "b"))
    await told(stage, container("c", TAGS), Admitted, "")
    assert stage.state.record.scheme == TAGS
    await told(stage, container("b", CENTS), Refused, "other_scheme")


@pytest.mark.parametrize("record", [acting(last_listed(CENTS)), {"rollout": ROLLOUT}])
async def test_a_name_that_is_active_or_being_rolled_out_stays(stage, record):
    await with_cents(stage)
    await stage.call(commit(stage, **record))
    await stage.let_time_pass()
    await told(stage, container("c", TAGS), Refused, "other_scheme")


async def test_an_observer_keeps_a_name_only_against_another_observer(stage):
    await with_cents(stage, observes=True)
    await told(stage, container("c", TAGS, observes=True), Refused)
    await told(stage, container("c", TAGS), Admitted, "")
    assert sorted(stage.state.members) == ["a", "c"]


async def test_the_next_name_inherits_nothing_from_half_a_raise(stage):
    await stage.call(Init("g", 1, 0, BASE))
    await formed(stage, last_listed("list\n"), container("b", CENTS), container("d", CENTS))
    titles, newest = last_listed(BASE), last_listed(CENTS)
    for version in (titles, newest):
        await stage.call(commit(stage, floor=version))
        hook = {"phase": "before", "version": version, "name": "expand", "finished": True}
        await told(
            stage,
            SaveHook(token="m1", epoch=1, number=1, checkpoint="null", done=0, total=0, **hook),
            Done,
        )
        await stage.call(commit(stage, acting=titles, data=titles, prepared=version))
    await stage.call(commit(stage, bake=Bake(newest, 1, 2, is_over=True)))
    await stage.let_time_pass()
    await told(stage, container("c", TAGS), Admitted, "")
    record = stage.state.record
    assert (record.floor, record.prepared, record.bake) == (titles, titles, None)
    assert [hook.version for hook in stage.state.steps.values()] == [titles]
    assert list(stage.state.members) == ["c"]


async def test_a_store_that_has_lost_a_revert_learns_it_again(stage):
    await with_cents(stage, observes=True)
    saved, outdated = await stage.save(), stage.state.record
    await stage.call(container("c", TAGS))
    returning = attach(stage, "c", scheme=TAGS)
    await stage.restore(saved)
    await told(stage, returning, Attached)
    await told(stage, attach(stage, memory=replace(outdated, epoch=9999), scheme=BASE), Attached)
    assert (stage.state.record.scheme, sorted(stage.state.members)) == (TAGS, ["a", "c"])


async def test_a_new_name_helps_to_verify_the_store_without_counting_as_the_old_one(stage):
    await with_cents(stage)
    await stage.change_identity()
    new = {"memory": None, "scheme": TAGS, "installed": last_listed(TAGS)}
    await told(stage, attach(stage, "c", membership=MembershipState.SERVING, **new), Refused)
    await told(stage, attach(stage, "c", **new), Attached)
    assert (stage.state.record.scheme, str(stage.state.members["c"].installed)) == (CENTS, "titles")


async def test_crashes_are_noted_until_the_process_turns_out_to_be_alive(stage):
    await formed(stage)
    for name in "bcdefghij":
        await stage.call(admit(name, name, **CONTAINER))
        await stage.call(leave(stage, name, has_failed=True))
    await stage.call(admit("k", "k1", bake_ms=900))
    await stage.call(admit("k", "k2", earlier_tokens=("k1",), bake_ms=900))
    assert "".join(crash.id for crash in stage.state.crashes) == "befghijk"
    frozen = await stage.call(admit("z", "z1", V2, **CONTAINER))
    await stage.let_time_pass()
    by_master = {"token": "m1", "epoch": 1, "lease_until_ms": 1}
    await told(stage, Exclude("z", "m", "lease", False, frozen.incarnation, **by_master), Done)
    assert [crash.id for crash in stage.state.crashes] == ["z"]
    await stage.call(admit("z", "z2", V2, incarnation=frozen.incarnation, **CONTAINER))
    assert stage.state.crashes == ()


async def test_the_last_member_that_has_left_after_a_failure_is_noted(stage):
    await formed(stage)
    await stage.call(admit("job", "job", **CONTAINER))
    await stage.call(leave(stage, "job", has_failed=True))
    assert stage.state.failed_member is None
    await stage.call(admit("b", "b"))
    await stage.call(leave(stage, "b", has_failed=True))
    assert stage.state.failed_member.id == "b"


async def test_the_failure_of_an_observer_is_no_crash(stage):
    await formed(stage)
    await stage.call(admit("b", "b", observes=True, **CONTAINER))
    await told(stage, leave(stage, "b", has_failed=True), Done)
    assert stage.state.crashes == ()


async def test_only_the_first_master_notes_what_is_overdue(stage):
    await formed(stage, V1, admit(**CONTAINER))
    await stage.call(commit(stage, bake=Bake(V2, 1, 2)))
    await stage.let_time_pass()
    noted = set()
    for before, token in (("m1", "m2"), ("m2", "m3")):
        await stage.ask_lock(ReleaseLock(before))
        await stage.ask_lock(AcquireLock(token, HOUR_MS))
        await stage.call(Claim("a", token, 0))
        seen = (await stage.side.store.call(ReadSnapshot())).snapshot
        noted |= {seen.bake_due_ms, seen.members["a"].missed_at_ms}
    assert len(noted) == 1
    assert 0 not in noted


async def test_a_refused_release_is_shown_for_a_while(stage):
    await formed(stage, V2, admit(installed=V2))
    for name in "bc":
        await told(stage, admit(name, name), Refused)
    seen = (await stage.call(ReadSnapshot())).snapshot
    name, evidence, _ = refused_release(seen, seen.now_ms)
    assert (name, evidence.partition(",")[0]) == ("c", "release 1.0 was refused 2 times")
    assert refused_release(seen, seen.now_ms + HOUR_MS) is None


@pytest.mark.parametrize(("admitted", "is_forgotten"), [("b", True), ("c", False)])
async def test_a_refusal_is_forgotten_once_its_node_has_joined(stage, admitted, is_forgotten):
    """Otherwise `why` says again that the node cannot start, as soon as it stops or is excluded."""
    await formed(stage, V2, admit(installed=V2))
    await told(stage, admit("b", "b"), Refused)
    await told(stage, admit(admitted, admitted, installed=V2), Admitted)
    seen = (await stage.call(ReadSnapshot())).snapshot
    assert (seen.refused_release is None) == is_forgotten


async def test_containers_displace_only_each_other_from_the_history(stage):
    await formed(stage)
    for _ in range(20):
        await stage.call(commit(stage))
    store = stage.side.store
    for number in range(ROUTINE_MAX + 3):
        admitted = await store.call(admit(f"c{number}", "t", **CONTAINER))
        await store.call(Leave(f"c{number}", admitted.incarnation, "g"))
    history = await store.history(1000)
    routine = [entry["by"] for entry in history if entry.get("routine")]
    assert (len(routine), routine[-1]) == (ROUTINE_MAX, "c3")
    assert len(history) == ROUTINE_MAX + len(stage.state.history)
