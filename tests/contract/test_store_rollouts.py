"""Slots, rollouts, downgrades and holds: every store answers as `adapters.memory_store` says."""

import pytest

from peerupgrade.core.messages.replies import (
    Admitted,
    Attached,
    Conflict,
    Done,
    Fenced,
    NotMember,
    Refused,
    Unverified,
)
from peerupgrade.core.messages.requests import (
    Exclude,
    Init,
    Leave,
    ReadSnapshot,
    ReleaseHold,
    ReturnSlot,
    SetDowngrade,
    SetFreezes,
    SetHold,
    SetRollout,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, MembershipState
from peerupgrade.core.model.rollout import TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from tests.contract.stage import (
    DOWNGRADE,
    FREEZE,
    ROLLOUT,
    V1,
    V2,
    V3,
    V11,
    acting,
    admit,
    attach,
    commit,
    formed,
    numbers,
    serves,
    told,
)
from tests.support.values import replace


class TestSlot:
    """R29: at most so many members are down by permission."""

    @pytest.mark.asyncio
    async def test_is_given_within_the_budget_and_once(self, stage):
        await told(stage, TakeSlot("a", "ann", 1), Unverified)
        await formed(stage, V1, admit(), admit("b", "b1"), admit("c", "c1"))
        for incarnation, node_id in enumerate(("a", "b", "c"), 1):
            await stage.call(serves(stage, node_id, incarnation))
        await told(stage, TakeSlot("d", "ann", 1), NotMember)
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await told(stage, TakeSlot("a", "bob", 9), Refused, "slot_taken")
        await told(stage, TakeSlot("b", "ann", 1), Refused, "budget_spent")
        await told(stage, TakeSlot("b", "bob", 2), Done)
        assert list(stage.state.slots) == ["a", "b"]

    @pytest.mark.asyncio
    async def test_several_are_given_and_returned_together_or_not_at_all(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"), admit("c", "c1"))
        for incarnation, node_id in enumerate(("a", "b", "c"), 1):
            await stage.call(serves(stage, node_id, incarnation))
        take = TakeSlot("a", "ann", 2, others=("b", "c"))
        await told(stage, take, Refused, "budget_spent")
        await told(stage, replace(take, others=("d",)), NotMember)
        await told(stage, replace(take, others=("b",)), Done)
        await told(stage, replace(take, budget=3), Done)
        assert list(stage.state.slots) == ["a", "b", "c"]
        back = ReturnSlot("a", "ann", SlotOutcome.UNUSED, others=("b", "d"))
        await told(stage, back, Refused, "no_slot")
        await told(stage, replace(back, others=("b", "c")), Done)
        assert not stage.state.slots

    @pytest.mark.asyncio
    async def test_a_request_may_name_more_members_than_lua_can_unpack(self, stage):
        await formed(stage)
        others = tuple(f"n{number}" for number in range(10_000))
        await told(stage, ReturnSlot("a", "ann", others=others), Refused, "no_slot")

    @pytest.mark.asyncio
    async def test_a_member_cannot_pass_as_serving_by_what_it_writes(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"))
        await stage.call(serves(stage, "b", 2))
        text = '"membership":"serving","operating_revision":"99"'
        await stage.call(serves(stage, "a", 1, membership=MembershipState.AWAY, failure=text))
        await told(stage, TakeSlot("b", "ann", 1), Refused, "budget_spent")

    @pytest.mark.asyncio
    async def test_a_snapshot_reuses_the_members_that_have_not_changed(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"))
        before = (await stage.call(ReadSnapshot())).snapshot.members
        await stage.call(serves(stage, "a", 1, failure="full"))
        after = (await stage.call(ReadSnapshot())).snapshot.members
        assert after["b"] is before["b"]
        assert (before["a"].failure, after["a"].failure) == ("", "full")

    @pytest.mark.asyncio
    async def test_members_that_are_down_anyway_count(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"))
        await stage.call(serves(stage, "b", 2))
        await told(stage, TakeSlot("b", "ann", 1), Refused, "budget_spent")
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await stage.change_identity()
        await told(stage, TakeSlot("a", "ann", 1), Unverified)
        await told(stage, ReturnSlot("a", "ann"), Unverified)

    @pytest.mark.asyncio
    async def test_is_returned_once_the_member_has_been_away_and_operates(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        await told(stage, ReturnSlot("a", "ann"), Refused, "no_slot")
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1, membership=MembershipState.AWAY))
        for outcome in SlotOutcome:
            await told(stage, ReturnSlot("a", "ann", outcome), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1, operating_revision=0))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1))
        await told(stage, ReturnSlot("a", "bob"), Done)
        assert stage.state.slots == {}

    @pytest.mark.asyncio
    async def test_is_returned_once_a_later_incarnation_operates(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        await stage.call(TakeSlot("a", "ann", 1))
        await stage.call(admit("a", "a2", earlier_tokens=("a1",)))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 2))
        await told(stage, ReturnSlot("a", "ann"), Done)

    @pytest.mark.asyncio
    async def test_is_returned_once_the_program_is_up_again(self, stage):
        """Its agent has gone on meanwhile."""
        await formed(stage)
        starting, up = Health(HealthState.UNKNOWN), Health(HealthState.HEALTHY)
        await stage.call(serves(stage, "a", 1, health=starting))
        await stage.call(serves(stage, "a", 1, health=up))
        await stage.call(TakeSlot("a", "ann", 1))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1, health=starting))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1, health=up))
        await told(stage, ReturnSlot("a", "ann"), Done)

    @pytest.mark.asyncio
    async def test_is_returned_after_a_restart_that_no_report_has_seen(self, stage):
        """The program was healthy again before the agent could report anything else."""
        await formed(stage)
        up = Health(HealthState.HEALTHY, restarts=1)
        await stage.call(serves(stage, "a", 1, health=up))
        await stage.call(TakeSlot("a", "ann", 1))
        await stage.call(serves(stage, "a", 1, health=up))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await stage.call(serves(stage, "a", 1, health=replace(up, restarts=2)))
        await told(stage, ReturnSlot("a", "ann"), Done)

    @pytest.mark.asyncio
    async def test_reports_from_before_the_repeated_request_prove_nothing(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        await stage.call(TakeSlot("a", "ann", 1))
        await stage.call(admit("a", "a2", earlier_tokens=("a1",)))
        await stage.call(serves(stage, "a", 2))
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")

    @pytest.mark.asyncio
    async def test_is_returned_unused_by_the_word_of_its_holder(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        await stage.call(TakeSlot("a", "ann", 1))
        await told(stage, ReturnSlot("a", "ann", SlotOutcome.GONE), Refused, "slot_in_use")
        await told(stage, ReturnSlot("a", "ann", SlotOutcome.UNUSED), Done)

    @pytest.mark.asyncio
    async def test_of_a_standby_member_is_returned_unused(self, stage):
        """It counts as down without the slot, too."""
        await formed(stage, V2, admit(installed=V2))
        await stage.call(admit(generation="g", installed=V1))
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await told(stage, ReturnSlot("a", "ann", SlotOutcome.UNUSED), Done)

    @pytest.mark.asyncio
    async def test_outlives_the_member_unless_that_is_gone_for_good(self, stage):
        await formed(stage, V1, admit(), admit("b", "b1"))
        for incarnation, node_id in enumerate(("a", "b"), 1):
            await stage.call(serves(stage, node_id, incarnation))
        await told(stage, TakeSlot("a", "ann", 1), Done)
        await stage.call(Leave("a", 1, "g"))
        await told(stage, ReturnSlot("a", "ann"), Refused, "slot_in_use")
        await told(stage, TakeSlot("b", "ann", 1), Refused, "budget_spent")
        await told(stage, ReturnSlot("a", "ann", SlotOutcome.GONE), Done)
        await told(stage, TakeSlot("b", "ann", 1), Done)
        await told(stage, Exclude("b", "ann", "dead", True, 2), Done)
        assert list(stage.state.slots) == ["b"]

    @pytest.mark.asyncio
    async def test_is_forgotten_together_with_the_members(self, stage):
        await formed(stage)
        await stage.call(TakeSlot("a", "ann", 1))
        memory = stage.state.record
        await stage.flush()
        await stage.call(Init("h", 1, 0))
        await stage.call(attach(stage, "b", memory))
        assert stage.state.slots == {}

    @pytest.mark.asyncio
    async def test_a_superseded_master_takes_and_returns_none(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        epoch, token = stage.state.record.epoch, stage.state.master_token
        revision = stage.state.record.revision
        for stale in ((token, epoch - 1), ("m2", epoch)):
            await told(stage, TakeSlot("a", "rollout 1.1", 1, *stale, revision), Fenced)
        decided = TakeSlot("a", "rollout 1.1", 1, token, epoch, revision)
        await told(stage, replace(decided, revision=revision - 1), Conflict)  # R2
        await told(stage, decided, Done)
        for stale in ((token, epoch - 1), ("m2", epoch)):
            await told(stage, ReturnSlot("a", "rollout 1.1", SlotOutcome.UNUSED, *stale), Fenced)
        await told(stage, ReturnSlot("a", "rollout 1.1", SlotOutcome.UNUSED, token, epoch), Done)

    @pytest.mark.asyncio
    async def test_a_repeated_request_keeps_newer_reports(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        record = stage.state.record
        mastership = (stage.state.master_token, record.epoch, record.revision)
        take = TakeSlot("a", "rollout 1.1", 1, *mastership)
        await told(stage, take, Done)
        await stage.call(serves(stage, "a", 1, membership=MembershipState.AWAY))
        await stage.call(serves(stage, "a", 1))
        await told(stage, take, Done)
        await told(stage, ReturnSlot("a", "rollout 1.1"), Done)

    @pytest.mark.asyncio
    async def test_a_member_that_attaches_as_away_has_been_away(self, stage):
        await formed(stage)
        await stage.call(serves(stage, "a", 1))
        await stage.call(TakeSlot("a", "ann", 1))
        memory = stage.state.record
        await stage.change_identity()
        await stage.call(attach(stage, "a", memory, membership=MembershipState.AWAY))
        assert stage.state.slots["a"].was_away


class TestRollout:
    @pytest.mark.asyncio
    async def test_is_written_if_the_record_has_not_moved(self, stage):
        request = SetRollout(3, ROLLOUT, "rollout to 2.0", "ann", "new")
        await told(stage, request, Unverified)
        await formed(stage)
        revision = stage.state.record.revision
        await told(stage, replace(request, revision=revision - 1), Conflict)
        await told(stage, replace(request, revision=revision), Done)
        assert stage.state.record.rollout == ROLLOUT
        await stage.call(commit(stage, rollout=None))
        await stage.change_identity()
        await told(stage, replace(request, revision=revision + 2), Unverified)

    @pytest.mark.asyncio
    async def test_turn_progress_survives_a_restart(self, stage):
        await formed(stage)
        work = TurnProgress(
            "2.4", V("2.0"), V("1.0"), TurnStep.RESTART, TurnState.RUNNING, 2, "it said"
        )
        before = stage.state.members_revision
        await stage.call(serves(stage, "a", 1, turn_progress=work))
        assert stage.state.members["a"].turn_progress == work
        assert stage.state.members_revision == before + 1
        await stage.call(admit("a", "a2", earlier_tokens=("a1",)))
        assert stage.state.members["a"].turn_progress == work
        await stage.call(serves(stage, "a", 2))
        assert stage.state.members["a"].turn_progress is None

    @pytest.mark.asyncio
    async def test_a_new_release_does_not_inherit_the_health_of_the_old_one(self, stage):
        """A raise may be faster than the report that follows the admission."""
        await formed(stage)
        await stage.call(serves(stage, "a", 1, health=Health(HealthState.HEALTHY, required=True)))
        unproven = Health(HealthState.UNKNOWN, required=True)
        await stage.call(admit("a", "a1", installed=V2, health=unproven))
        member = stage.state.members["a"]
        assert member.health == unproven
        assert member.health_since_ms == member.changed_at_ms

    @pytest.mark.asyncio
    async def test_health_ends_with_the_process(self, stage):
        await formed(stage)
        ill = Health(HealthState.UNHEALTHY, "503")
        before = stage.state.members_revision
        for _ in range(2):  # only a change is told
            await stage.call(serves(stage, "a", 1, health=ill))
            assert stage.state.members["a"].health == ill
            assert stage.state.members_revision == before + 1
        await stage.call(admit("a", "a1"))
        assert stage.state.members["a"].health == ill
        await stage.call(admit("a", "a2", earlier_tokens=("a1",)))
        assert stage.state.members["a"].health is None

    @pytest.mark.asyncio
    async def test_keeps_the_start_of_bad_health_and_the_newest_failure(self, stage):
        await formed(stage)

        async def report_health(state, note=""):
            await stage.call(serves(stage, "a", 1, health=Health(state, note)))
            one = stage.state.members["a"]
            assert one.health.note == note
            return one.health_since_ms, one.changed_at_ms

        since_ms, changed_at_ms = await report_health(HealthState.UNHEALTHY, "503")
        assert since_ms == changed_at_ms
        await stage.let_time_pass()
        assert (await report_health(HealthState.UNHEALTHY, "503"))[0] == 1
        since_ms, changed_at_ms = await report_health(HealthState.UNHEALTHY, "no answer within 2 s")
        assert (since_ms, changed_at_ms > 1) == (1, True)
        await stage.call(admit("a", "a1"))
        assert stage.state.members["a"].health_since_ms == 1
        since_ms, changed_at_ms = await report_health(HealthState.HEALTHY)
        assert since_ms == changed_at_ms > 1
        await stage.let_time_pass()
        await stage.call(admit("a", "a2", earlier_tokens=("a1",)))
        assert stage.state.members["a"].health_since_ms > 1


async def went_back(stage):
    """A cluster that acted at 2.0, and acts at 1.0 now."""
    await formed(stage, V2, admit(installed=V2))
    await stage.call(commit(stage, downgrade=DOWNGRADE))
    how = {**acting(V1), "downgrade": None, "downgrades": 1, "downgraded_from": V2}
    await told(stage, commit(stage, **how), Done)


class TestDowngrade:
    @pytest.mark.asyncio
    async def test_older_software_is_on_standby_until_all_have_confirmed(self, stage):
        await went_back(stage)
        older = (admit(token="a2", earlier_tokens=("a1",)), admit("b", "b1", V11))
        for request in older:
            await told(stage, request, Admitted, "downgrade_unconfirmed")
            assert stage.state.members[request.id].membership is MembershipState.STANDBY
        await told(stage, admit("c", "c1", V2), Admitted, "")
        await told(stage, admit("d", "d1", V11, V11), Refused, "lowest_above_acting")
        await told(stage, commit(stage, downgraded_from=None), Done)
        for request in older:
            again = replace(request, number=next(numbers))
            await told(stage, again, Admitted, "")
            assert stage.state.members[request.id].membership is MembershipState.SERVING

    @pytest.mark.asyncio
    async def test_is_asked_for_if_the_record_has_not_moved(self, stage):
        asked = replace(DOWNGRADE, formats=(), formats_enforced=False)
        request = SetDowngrade(3, asked, "downgrade to 1.0", "ann", "it is slow")
        await told(stage, request, Unverified)
        await formed(stage, V2, admit(installed=V2))
        revision = stage.state.record.revision
        await told(stage, replace(request, revision=revision - 1), Conflict)
        await told(stage, replace(request, revision=revision), Done)
        assert stage.state.record.downgrade == asked

    @pytest.mark.asyncio
    async def test_freezes_are_replaced_if_the_record_has_not_moved(self, stage):
        await formed(stage, V2, admit(installed=V2))
        revision = stage.state.record.revision
        request = SetFreezes(revision - 1, (FREEZE,), "frozen", "ann", "holidays")
        await told(stage, request, Conflict)
        await told(stage, replace(request, revision=revision), Done)
        assert stage.state.record.freezes == (FREEZE,)
        await told(stage, replace(request, revision=revision + 1, freezes=()), Done)
        assert stage.state.record.freezes == ()

    @pytest.mark.asyncio
    async def test_goes_back_once_and_moves_the_raise(self, stage):
        await went_back(stage)
        record = stage.state.record
        assert (record.acting_order, record.raised_revision) == ((1, V1.key), record.revision)
        await told(stage, commit(stage, **acting(V2)), Done)
        await told(stage, commit(stage, **acting(V1)), Refused, "acting_lower")
        await told(stage, commit(stage, downgrades=0), Refused, "acting_lower")

    @pytest.mark.parametrize(
        ("asked", "how"),
        [
            (None, {}),
            (replace(DOWNGRADE, formats_enforced=False), {}),
            (DOWNGRADE, {"downgrade": DOWNGRADE}),
            (DOWNGRADE, {"downgrades": 2}),
            (DOWNGRADE, acting(V11)),
            (DOWNGRADE, acting(V2)),
            (replace(DOWNGRADE, version=V3), acting(V3)),
        ],
    )
    @pytest.mark.asyncio
    async def test_goes_back_only_as_asked(self, stage, asked, how):
        await formed(stage, V2, admit(installed=V3))
        await stage.call(commit(stage, downgrade=asked))
        how = {**acting(V1), "downgrade": None, "downgrades": 1} | how
        await told(stage, commit(stage, **how), Refused, "no_downgrade")

    @pytest.mark.asyncio
    async def test_a_hold_does_not_forbid_it_and_may_begin_with_it(self, stage):
        await formed(stage, V2, admit(installed=V2))
        await stage.call(SetHold("ann", "why"))
        await stage.call(commit(stage, downgrade=DOWNGRADE))
        back = {**acting(V1), "downgrade": None, "downgrades": 1}
        await told(stage, commit(stage, **back, hold=Hold("ann", "went back", 5)), Done)
        await told(stage, commit(stage, **acting(V2)), Refused, "held")

    @pytest.mark.asyncio
    async def test_is_brought_back_to_a_store_that_lost_it(self, stage):
        await formed(stage, V2, admit(installed=V2))
        before = await stage.save()
        await stage.call(commit(stage, downgrade=DOWNGRADE))
        await stage.call(commit(stage, **acting(V1), downgrade=None, downgrades=1))
        memory = stage.state.record
        await stage.restore(before)
        for _ in range(4):  # what the store does meanwhile has higher revisions
            await stage.call(commit(stage))
        await told(stage, attach(stage, memory=memory), Attached)
        record = stage.state.record
        assert (record.acting_order, record.floor, record.data) == ((1, V1.key), V1, V1)
        assert record.revision == record.raised_revision > memory.revision
        assert record.downgraded_from == V2  # some may follow what the store did meanwhile

    @pytest.mark.asyncio
    async def test_is_not_undone_by_an_outdated_member(self, stage):
        await formed(stage, V2, admit(installed=V2))
        memory = stage.state.record
        await stage.call(commit(stage, downgrade=DOWNGRADE))
        await stage.call(commit(stage, **acting(V1), downgrade=None, downgrades=1))
        await told(stage, attach(stage, memory=memory), Attached)
        assert stage.state.record.identity  # nothing was lost
        await stage.change_identity()
        memory = replace(memory, revision=memory.revision + 9)
        await told(stage, attach(stage, memory=memory), Attached)
        assert stage.state.record.acting_order == (1, V1.key)
        assert stage.state.record.revision > memory.revision


class TestHold:
    @pytest.mark.asyncio
    async def test_is_set_and_released(self, stage):
        await told(stage, SetHold("ann", "why"), Unverified)
        await formed(stage)
        await told(stage, ReleaseHold("ann"), Refused, "no_hold")
        await told(stage, SetHold('a "b" \\ € \n', "not\x00today", 2**53), Done)
        await told(stage, SetHold("bob", "", 5), Done)
        await told(stage, ReleaseHold("ann", "over"), Done)
        await stage.change_identity()
        await told(stage, SetHold("ann", "why"), Unverified)
        await told(stage, ReleaseHold("ann"), Unverified)

    @pytest.mark.asyncio
    @pytest.mark.parametrize("is_held_again", [False, True])
    async def test_that_has_ended_by_itself_is_released_once(self, stage, is_held_again):
        await formed(stage)
        await told(stage, commit(stage, hold_lapsed=True), Done)
        await told(stage, ReleaseHold("ann", kind="pause"), Refused, "no_pause")
        await told(stage, SetHold("ann", "why", kind="hold" if is_held_again else "pause"), Done)
        await told(stage, ReleaseHold("ann"), Done)
        await told(stage, ReleaseHold("ann"), Refused, "no_hold")
