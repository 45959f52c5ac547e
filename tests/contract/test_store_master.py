"""The lock, claims and commits: every store answers as `adapters.memory_store` says."""

import asyncio

import pytest

from peerupgrade.adapters.wire import record_changes
from peerupgrade.core.messages.broadcasts import FloorAcknowledged
from peerupgrade.core.messages.locks import AcquireLock, ExtendLock, ReleaseLock
from peerupgrade.core.messages.replies import Claimed, Conflict, Done, Fenced, Refused, Unverified
from peerupgrade.core.messages.requests import Claim, Commit, Init, ReleaseHold, SetHold
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.record import (
    ClusterRecord,
    CompletedUpgrade,
    Probation,
    UpgradeInProgress,
)
from peerupgrade.core.model.rollout import Turn
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.schemes import parse_version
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


@pytest.mark.asyncio
async def test_masters_keep_notes(stage):
    store = stage.side.store
    assert await store.read_notes("told") == {}
    await store.write_notes("told", {"history": "1-0", "member b": "5"})
    await store.write_notes("told", {"history": "2-0", "member b": "", "member c": ""})
    await store.write_notes("told", {})
    assert await store.read_notes("told") == {"history": "2-0"}
    assert await store.read_notes("raises") == {}


@pytest.mark.asyncio
async def test_a_member_can_tell_the_master_something(stage):
    await stage.call(Init("g", 1, 0))
    news = FloorAcknowledged('a "quoted" name', 7, 3, 12)
    stage.side.store.send_to_master(news)
    assert await stage.side.published() == ([], [news])


class TestClaim:
    @pytest.mark.asyncio
    async def test_gives_the_next_epoch_to_the_lock_holder(self, stage):
        await told(stage, Claim("m", "m1", 0), Unverified)
        await stage.call(Init("g", 1, 0))
        await told(stage, Claim("m", "m1", 0), Refused, "not_held")
        await stage.ask_lock(AcquireLock("m1", HOUR_MS))
        await told(stage, Claim("n", "n1", 0), Refused, "not_held")
        assert (await told(stage, Claim("m", "m1", 0), Claimed)).epoch == 1
        assert (await told(stage, Claim("m", "m1", 5), Claimed)).epoch == 1
        await stage.ask_lock(ReleaseLock("m1"))
        await told(stage, Claim("m", "m1", 0), Refused, "not_held")
        await stage.ask_lock(AcquireLock("n1", HOUR_MS))
        assert (await told(stage, Claim("n", "n1", 41), Claimed)).epoch == 42

    @pytest.mark.asyncio
    async def test_waits_until_a_member_has_attached(self, stage):
        await formed(stage)
        await stage.change_identity()
        await told(stage, Claim("m", "m1", 0), Unverified)
        await stage.call(attach(stage, quarantine_ms=HOUR_MS))
        before = (await told(stage, Claim("m", "m1", 0), Claimed)).epoch
        await stage.ask_lock(ReleaseLock("m1"))
        await stage.ask_lock(AcquireLock("n1", HOUR_MS))
        claimed = await told(stage, Claim("n", "n1", 0), Claimed)
        assert claimed.epoch > before + 1  # which another server may assign as the store


class TestCommit:
    @pytest.mark.asyncio
    async def test_writes_and_stamps(self, stage):
        await formed(stage)
        assert stage.state.record.raised_revision == stage.state.record.revision == 2
        await told(stage, commit(stage, floor=V2), Done)
        assert (stage.state.record.floor_revision, stage.state.record.raised_revision) == (3, 2)
        await told(stage, commit(stage, **acting(V2), upgrade=UpgradeInProgress("1.0", 5)), Done)
        await told(
            stage, commit(stage, upgrade=None, completion=CompletedUpgrade("1", "2", 3, 4)), Done
        )
        await told(stage, commit(stage, acting=parse_version("2.0.0"), lowest=V1), Done)
        assert stage.state.record.raised_revision == 4

    @pytest.mark.asyncio
    async def test_broadcasts_only_what_it_has_changed(self, stage, monkeypatch):
        """Otherwise every node would hear of each turn as often as any other node is upgraded."""
        sizes, read = [], record_changes.broadcast_from_text
        monkeypatch.setattr(
            record_changes,
            "broadcast_from_text",
            lambda text: sizes.append(len(text)) or read(text),
        )
        await formed(stage, V1, admit(highest_level=3))
        for level in (2, 3):
            await told(stage, commit(stage, level=level), Done)
        down = tuple(Turn(f"2.{number}", f"n{number}", V2, number) for number in range(100))
        await told(stage, commit(stage, rollout=replace(ROLLOUT, turns=down)), Done)
        sizes.clear()
        for turns in (
            down[1:],
            (replace(down[1], attempt=2), *down[2:]),
            (*down[2:], Turn("3.1", "n1", V2, 7)),
        ):
            await told(stage, commit(stage, rollout=replace(ROLLOUT, turns=turns)), Done)
        assert max(sizes, default=0) < 2_000
        assert sizes or not hasattr(stage.side, "raw")
        await told(stage, commit(stage, rollout=None), Done)

    @pytest.mark.parametrize(
        ("how", "kind", "rule"),
        [
            ({"generation": "h"}, Unverified, None),
            ({"moved": (1, 0, 0)}, Fenced, None),
            ({"moved": (-1, 0, 0)}, Fenced, None),
            ({"token": "m2"}, Fenced, None),
            ({"moved": (0, -1, 0)}, Conflict, None),
            ({"moved": (0, 0, -1)}, Conflict, None),
            ({"acting": V1}, Refused, "acting_lower"),
            ({"acting": None}, Refused, "acting_lower"),
        ],
    )
    @pytest.mark.asyncio
    async def test_refuses(self, stage, how, kind, rule):
        await formed(stage, V2, admit(installed=V2))
        await told(stage, commit(stage, **how), kind, rule)

    @pytest.mark.asyncio
    async def test_refuses_where_there_is_no_record(self, stage):
        await told(stage, Commit("m1", 1, 1, 1, ClusterRecord("g"), "step", ""), Unverified)

    @pytest.mark.asyncio
    async def test_refuses_a_decision_from_outdated_data(self, stage):
        await formed(stage)
        decided = commit(stage, **acting(V2))
        await stage.call(admit("b", "b1", V1))
        await told(stage, decided, Conflict)
        decided = commit(stage, **acting(V2))
        await stage.call(SetHold("ann", "why"))
        await told(stage, decided, Conflict)
        await told(stage, commit(stage, **acting(V2)), Refused, "held")
        await stage.call(ReleaseHold("ann"))
        for changes in (
            {"rollback": 1},
            {"downgrade": True},
            {"rolling_back": ("b",)},
            {"strategy": Strategy(bake_ms=1)},
            {"strategy": Strategy(canary=1)},
            {"strategy": Strategy(probation_ms=1)},
            {"strategy": Strategy(probation_ms=1), "on_probation": True},
            {"pause": Hold("ann", "looking", 1)},
        ):
            await told(stage, commit(stage, rollout=replace(ROLLOUT, **changes)), Done)
            await told(stage, commit(stage, **acting(V2), rollout=None), Refused, "held_by_rollout")
        await told(stage, commit(stage, rollout=ROLLOUT), Done)
        await told(stage, commit(stage, floor=V2), Done)
        decided = commit(stage, hold=None)
        await stage.ask_lock(ReleaseLock("m1"))
        await stage.ask_lock(AcquireLock("n1", HOUR_MS))
        await stage.call(Claim("n", "n1", 0))
        await told(stage, decided, Fenced)

    @pytest.mark.asyncio
    async def test_raises_after_the_bake_time_and_the_probation(self, stage):
        await formed(stage)
        strategy = Strategy(bake_ms=1, probation_ms=1)
        rollout = replace(ROLLOUT, strategy=strategy, on_probation=True)
        probation = Probation(V2, 1)
        await told(stage, commit(stage, rollout=rollout, probation=probation), Done)
        await told(stage, commit(stage, **acting(V2)), Refused, "held_by_rollout")
        over = replace(probation, is_over=True)
        await told(stage, commit(stage, probation=over), Done)
        await told(stage, commit(stage, **acting(V2), probation=None), Done)

    @pytest.mark.asyncio
    async def test_a_hold_does_not_keep_a_cluster_from_forming(self, stage):
        await stage.call(Init("g", 1, 0))
        await stage.call(SetHold("ann", "why"))
        await stage.ask_lock(AcquireLock("m1", HOUR_MS))
        await stage.call(Claim("m", "m1", 0))
        await told(stage, commit(stage, **acting(V1)), Done)

    @pytest.mark.asyncio
    async def test_repairs_after_the_quarantine(self, stage):
        await formed(stage)
        await stage.change_identity()
        await told(stage, commit(stage), Unverified)
        await told(stage, commit(stage, repair=True), Unverified)
        await stage.call(attach(stage, quarantine_ms=HOUR_MS))
        await told(stage, commit(stage), Unverified)
        await told(stage, commit(stage, repair=True), Unverified)
        await stage.let_time_pass()
        await told(stage, commit(stage), Unverified)
        await told(stage, commit(stage, repair=True), Done)
        await told(stage, commit(stage), Done)


class TestLock:
    @pytest.mark.asyncio
    async def test_one_token_at_a_time(self, stage):
        await stage.ask_lock(ExtendLock("m1", HOUR_MS, 1))
        await stage.ask_lock(AcquireLock("m1", HOUR_MS))
        await stage.ask_lock(ExtendLock("m1", HOUR_MS, 7))
        await stage.call(Init("g", 1, 0))
        await stage.call(admit())
        await stage.ask_lock(ExtendLock("m1", HOUR_MS, 5))
        assert not (await stage.ask_lock(AcquireLock("n1", HOUR_MS))).granted
        assert (await stage.ask_lock(AcquireLock("m1", HOUR_MS))).epoch == 7
        await stage.ask_lock(ReleaseLock("n1"))
        await stage.ask_lock(ExtendLock("n1", HOUR_MS, 9))
        assert (await stage.ask_lock(ReleaseLock("m1", successor="b"))).granted
        assert not (await stage.ask_lock(ReleaseLock("m1"))).granted

    @pytest.mark.asyncio
    async def test_ends_by_itself(self, stage):
        await stage.ask_lock(AcquireLock("m1", 100))
        await asyncio.sleep(0.15)
        assert not (await stage.ask_lock(ExtendLock("m1", HOUR_MS, 3))).granted
        assert not (await stage.ask_lock(ReleaseLock("m1"))).granted
        assert (await stage.ask_lock(AcquireLock("n1", HOUR_MS))).granted
