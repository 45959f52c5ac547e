"""Endpoints that change the cluster, or plan a change."""

import pytest
from fake_node import HOLD, HOUR_MS, MEMBERS, NOW_MS, RECORD, FakeNode
from http_calls import COMMANDS, asking, call

from peerupgrade.core.data.rehearsal import Rehearsal
from peerupgrade.core.messages.replies import Done, View
from peerupgrade.core.messages.requests import (
    ReleaseHold,
    ReturnSlot,
    SetHold,
    SlotOutcome,
    TakeSlot,
)
from peerupgrade.core.model.collections import CollectionView
from peerupgrade.core.model.rollout import EndedRollout
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.schemes import parse_version as V  # noqa: N812
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.errors import ConfigError, RefusedError, UnknownMemberError
from tests.support.values import replace

pytestmark = pytest.mark.asyncio

# --- commands -------------------------------------------------------------------------------------


async def test_a_hold_ends_by_the_clock_of_the_store():
    node = FakeNode()
    async with asking(node) as client:
        body = {"by": "ann", "reason": "closing", "for_s": 7200}
        status, answer = await call(client, "/v1/hold", body=body)
        await call(client, "/v1/hold", body={"by": "ann", "reason": "closing"})
    assert node.asked == [
        SetHold("ann", "closing", NOW_MS + 2 * HOUR_MS),
        SetHold("ann", "closing", 0),
    ]
    assert status == 200
    assert answer["hold"]["until_ms"] == NOW_MS + HOUR_MS


async def test_a_hold_with_an_end_needs_the_store():
    node = FakeNode()
    node.store_is_away()
    async with asking(node) as client:
        body = {"by": "ann", "reason": "closing", "for_s": 7200}
        status, answer = await call(client, "/v1/hold", body=body)
    assert (status, node.asked) == (503, [])
    assert "timed out" in answer["hint"]


async def test_a_hold_that_a_failover_could_forget_is_not_acknowledged():
    node = FakeNode()
    node.reply = Done(View(RECORD, "server1"), durable=False)
    async with asking(node) as client:
        status, answer = await call(client, "/v1/hold", body=COMMANDS["/v1/hold"])
    assert status == 503
    assert "replicas" in answer["error"]


async def test_release_exclude_and_away_are_handed_on():
    node = FakeNode()
    async with asking(node) as client:
        await call(client, "/v1/release", body={"by": "ann", "reason": "done"})
        body = {"name": "n2", "by": "ann", "reason": "gone"}
        assert await call(client, "/v1/exclude", body=body) == (200, {"excluded": "n2"})
        assert await call(client, "/v1/away", body={"away": True}) == (200, {"away": True})
        assert await call(client, "/v1/resign", body={}) == (200, {"resigned": True})
    assert node.asked == [
        ReleaseHold("ann", "done"),
        ("n2", "ann", "gone", False),
        ("away", True),
        "resign",
    ]


async def test_slots_are_handed_on():
    node = FakeNode()
    async with asking(node) as client:
        for path in ("/v1/slot/take", "/v1/slot/return"):
            status, answer = await call(client, path, body=COMMANDS[path])
            assert (status, answer["epoch"]) == (200, 4)
        await call(client, "/v1/slot/take", body={"name": "n2", "by": "ann"})
        await call(client, "/v1/slot/return", body={"name": "n2", "by": "ann"})
        node.error = UnknownMemberError("n9")
        status, _ = await call(client, "/v1/slot/take", body={"name": "n9", "by": "ann"})
        assert status == 404
        refused = {"name": "n2", "by": "rollout 7"}
        status, answer = await call(client, "/v1/slot/take", body=refused)
        assert (status, answer["rule"]) == (409, "name_of_rollout")
    assert node.asked[:4] == [
        TakeSlot("n2", "ann", 2),
        ReturnSlot("n2", "ann", SlotOutcome.UNUSED),
        TakeSlot("n2", "ann", 1),
        ReturnSlot("n2", "ann", SlotOutcome.UP),
    ]


async def test_only_the_master_resigns():
    node = FakeNode()
    node.master = False
    async with asking(node) as client:
        status, answer = await call(client, "/v1/resign", body={})
    assert status == 409
    assert answer == {
        "error": "n1 is not the master",
        "hint": "ask the master: --node n1",
        "rule": "not_master",
    }


# --- before it happens ----------------------------------------------------------------------------

PLAN = {"version": "2.0", "lowest_supported": "1.0"}
NOTES = CollectionView({"1.0": 80}, started_at_ms=0)


async def test_a_plan_is_one_answer():
    node = FakeNode()
    announced = {
        "steps": {"before": (V("2.0"),)},
        "collections": {"notes": (V("1.0"), V("2.0"))},
    }
    members = {**MEMBERS, "n1": replace(MEMBERS["n1"], zone="z1", **announced)}
    members["n2"] = replace(MEMBERS["n2"], lease_until_ms=NOW_MS + 1)
    end = EndedRollout("4.1", V("1.0"), 1, 2, turns_done=2, turns_duration_ms=3000)
    last = replace(RECORD, rollout_end=end)
    node.knows(record=last, members=members, collections={"notes": NOTES}, slots={})
    node.rehearsals = [Rehearsal("notes", "2.0", {"1.0": 80}, sampled=8, converted=8, scanned=8)]
    body = {
        **PLAN,
        "sample": 8,
        "strategy": {"budget": "50%", "bake_s": 60, "windows": ["sun 02:00-04:00"]},
    }
    async with asking(node) as client:
        status, answer = await call(client, "/v1/upgrade/plan", body=body)
    assert status == 200
    assert node.asked == [("2.0", 8)]
    assert (answer["ok"], answer["blockers"], answer["live"]) == (True, [], True)
    assert (answer["version"], answer["lowest_supported"]) == ("2.0", "1.0")
    assert (answer["acting"], answer["data"], answer["intermediate"]) == ("1.0", "1.0", None)
    (planned,) = answer["order"]
    assert (planned["name"], planned["installed"], planned["zone"]) == ("n2", "1.0", "")
    assert (planned["membership"], planned["reachable"]) == ("serving", True)
    assert (planned["master"], planned["resigns"], planned["slot_by"]) == (False, False, None)
    sunday = {"starts_at": "2026-05-31T02:00:00.000Z", "starts_at_ms": 1_780_192_800_000}
    (batch,) = answer["batches"]
    assert batch.items() >= {"nodes": ["n2"], "after": "place", **sunday}.items()
    assert (answer["starts_at"], answer["starts_at_ms"]) == tuple(sunday.values())
    assert (answer["turn_s"], answer["duration_s"], answer["skipped"]) == (1.5, 61.5, [])
    how = answer["strategy"]
    assert (how["budget"], how["bake_s"]) == ("50%", 60.0)
    assert (how["windows"], how["on_unhealthy"]) == (["sun 02:00-04:00"], "all")
    (done,) = answer["done"]
    assert (done["name"], done["master"], done["slot_by"]) == ("n1", True, None)
    assert answer["zones"] == [
        {"zone": "", "members": 1, "serving": 1, "down_max": 1},
        {"zone": "z1", "members": 1, "serving": 1, "down_max": 0},
    ]
    assert answer["steps"] == [{"phase": "before", "version": "2.0", "nodes": ["n1"]}]
    (notes,) = answer["collections"]
    assert (notes["name"], notes["format"], notes["to_convert"]) == ("notes", "2.0", 80)
    assert notes["records_by_format"] == {"1.0": 80}
    assert (notes["rehearsal"]["sampled"], notes["rehearsal"]["failed"]) == (8, 0)
    assert [one["code"] for one in answer["current_blockers"]] == ["older_version"]
    assert (answer["hold"], answer["no_rehearsal"]) == (None, "")


async def test_a_plan_names_commands_that_cannot_run():
    node = FakeNode()
    fault = ConfigError("drain_command './x' needs ./x", hint="install it")
    node.failing = {"n1": [], "n2": [fault], "gone": [fault]}
    async with asking(node) as client:
        _, answer = await call(client, "/v1/upgrade/plan", body=PLAN)
    (blocker,) = [one for one in answer["blockers"] if one["code"] == "step_failed"]
    assert blocker["evidence"] == "the upgrade would fail on n2: drain_command './x' needs ./x"
    assert (answer["ok"], blocker["remedy"]) == (False, "install it")


async def test_a_plan_leaves_members_out_and_no_others():
    node = FakeNode()
    async with asking(node) as client:
        _, answer = await call(client, "/v1/upgrade/plan", body={**PLAN, "skip": ["n2"]})
        status, refused = await call(client, "/v1/upgrade/plan", body={**PLAN, "skip": ["n9"]})
    assert (answer["order"], answer["batches"], answer["skipped"]) == ([], [], ["n2"])
    assert (answer["starts_at"], answer["duration_s"]) == (None, None)
    assert (status, refused["error"]) == (404, "there is no member 'n9'")


async def test_a_downgrade_is_planned_by_the_rules_that_it_is_done_by():
    node = FakeNode()
    back = {"upgrade": None, "acting": parse_version("2.0"), "data": parse_version("2.0")}
    back |= {"floor": parse_version("2.0"), "settled_revision": RECORD.raised_revision}
    members = {
        "n1": replace(MEMBERS["n1"], installed=parse_version("2.0"), lowest=parse_version("0.9"))
    }
    node.knows(record=replace(RECORD, **back), members=members, collections={"notes": NOTES})
    async with asking(node) as client:
        _, go = await call(client, "/v1/downgrade/plan", body={"version": "1.0"})
        _, no = await call(client, "/v1/downgrade/plan", body={"version": "0.9"})
    assert (go["ok"], go["acting"], go["version"], go["obstacles"]) == (True, "2.0", "1.0", [])
    assert no["ok"] is False
    assert no["obstacles"] == [
        {
            "rule": "newer_records",
            "evidence": "80 records of 'notes' are in the format of 1.0, which 0.9 cannot read",
            "remedy": "upgrade to a version that fixes 2.0 instead; or add --convert-back",
        }
    ]


async def test_a_downgrade_is_asked_for():
    node = FakeNode()
    async with asking(node) as client:
        status, answer = await call(
            client, "/v1/downgrade/start", body=COMMANDS["/v1/downgrade/start"]
        )
    assert (status, answer["downgrades"]) == (200, 0)
    assert node.asked == [RequestDowngrade(V("0.9"), "ann", "slow")]


async def test_a_plan_contains_its_blockers():
    node = FakeNode()
    members = node.the_report.snapshot.members
    members = {**members, "n2": replace(members["n2"], lease_until_ms=1)}
    node.knows(silent={"n1"}, record=replace(RECORD, hold=HOLD), members=members)
    body = {"version": "3.0", "lowest_supported": "2.0"}
    async with asking(node) as client:
        _, answer = await call(client, "/v1/upgrade/plan", body=body)
    assert answer["ok"] is False
    assert answer["hold"]["by"] == "ann@desk"
    assert [(one["code"], one["subject"]) for one in answer["blockers"]] == [
        ("lowest_supported", ""),
        ("unresponsive", "n2"),  # its lease has ended
        ("unresponsive", "n1"),
        ("hold", ""),
    ]
    assert answer["intermediate"] == {
        "exists": True,
        "at_least": "2.0",
        "below": "3.0",
        "must_support": "1.0",
    }


async def test_a_plan_explains_a_missing_rehearsal():
    class WithoutCodecs(FakeNode):
        async def rehearse(self, version, sample):
            raise RefusedError("n1 has no codecs", rule="no_codecs", hint="ask n2")

    node = WithoutCodecs()
    async with asking(node) as client:
        _, answer = await call(client, "/v1/upgrade/plan", body=PLAN)
        assert (answer["no_rehearsal"], answer["collections"]) == ("", [])  # there is no data
        node.knows(collections={"notes": NOTES})
        status, answer = await call(client, "/v1/upgrade/plan", body=PLAN)
    assert (status, answer["no_rehearsal"]) == (200, "n1 has no codecs: ask n2")
    (notes,) = answer["collections"]
    assert (notes["rehearsal"], notes["format"], notes["to_convert"]) == (None, None, None)


async def test_a_plan_needs_something_that_is_known():
    node = FakeNode()
    node.store_is_away()
    async with asking(node) as client:
        _, answer = await call(client, "/v1/upgrade/plan", body=PLAN)
        assert answer["live"] is False
        node.the_report = replace(node.the_report, snapshot=None)
        status, answer = await call(client, "/v1/upgrade/plan", body=PLAN)
    assert status == 503
    assert "does not answer" in answer["hint"]


@pytest.mark.parametrize(
    ("versions", "ok", "standings", "rule"),
    [
        (("2.0", "1.0"), True, ("serving", "serving"), ""),
        (("3.0", "2.0"), False, (None, "standby"), "lowest_above_acting"),
        (("0.9", "0"), False, (None, "standby"), "installed_below_acting"),
    ],
)
async def test_whether_a_version_may_be_deployed(versions, ok, standings, rule):
    path = "/v1/can-deploy?version={}&lowest_supported={}".format(*versions)
    async with asking(FakeNode()) as client:
        status, answer = await call(client, path, headers={})
    assert (status, answer["ok"]) == (200, ok)
    assert (answer["version"], answer["lowest_supported"], answer["acting"]) == (*versions, "1.0")
    assert (answer["new_node"]["membership"], answer["member"]["membership"]) == standings
    assert answer["new_node"]["rule"] == answer["member"]["rule"] == rule
    assert bool(answer["error"]) == bool(answer["hint"]) == (not ok)


async def test_can_deploy_needs_the_store():
    node = FakeNode()
    node.store_is_away()
    async with asking(node) as client:
        status, answer = await call(client, "/v1/can-deploy?version=2.0&lowest_supported=1.0")
    assert (status, answer["error"]) == (503, "the store does not answer")


@pytest.mark.parametrize(
    ("path", "body", "said"),
    [
        ("/v1/can-deploy?lowest_supported=1.0", None, "missing required field `version`"),
        ("/v1/can-deploy?version=2.0", None, "missing required field `lowest_supported`"),
        ("/v1/can-deploy?version=two&lowest_supported=1.0", None, "version 'two'"),
        ("/v1/can-deploy?version=2.0&lowest_supported=3.0", None, "above the installed version"),
        ("/v1/upgrade/plan", {"version": "two"}, "version 'two'"),
        ("/v1/upgrade/plan", {"version": "2.0", "lowest_supported": "3.0"}, "above the installed"),
        ("/v1/upgrade/plan", {"version": "2.0", "sample": 0}, "sample"),
    ],
)
async def test_a_version_that_cannot_be_is_the_client_s_fault(path, body, said):
    async with asking(FakeNode()) as client:
        status, answer = await call(client, path, body=body)
    assert status in (400, 422)
    assert said in answer["error"]
