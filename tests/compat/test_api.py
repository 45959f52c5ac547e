"""Scripts for the HTTP interface and `--json` of release 0.1.0 work."""

import json

import msgspec
import pytest

from peerupgrade.api.old_names import encode, old_headers, rename_parameters
from peerupgrade.api.structs import members, status, upgrade
from peerupgrade.api.structs.requests import ResolveParked, StartUpgrade
from peerupgrade.api.structs.strategy import StrategyOptions


def answer(response):
    return json.loads(encode(response))


def test_old_fields_are_beside_those_of_today():
    found = answer(status.Cluster(answered_by="a", member_count=3, blocker_count=0))
    assert (found["asked"], found["members"], found["blockers"]) == ("a", 3, 0)
    assert (found["answered_by"], found["member_count"], found["blocker_count"]) == ("a", 3, 0)


def test_parts_of_a_response_have_their_old_fields():
    member = members.Member(name="a", membership="away", gossip_state="suspected")
    (found,) = answer(members.Members(members=(member,)))["members"]
    assert (found["standing"], found["condition"]) == ("away", "suspect")


@pytest.mark.parametrize(
    ("budget", "number", "percentage"), [(2, 2, 0), ("25%", 1, 25)], ids=["number", "share"]
)
def test_the_strategy_of_a_rollout_is_flat(budget, number, percentage):
    rollout = upgrade.Rollout(strategy=StrategyOptions(budget=budget, soak_s=3.0))
    found = answer(upgrade.Upgrade(rollout=rollout))["rollout"]
    assert (found["budget"], found["budget_percent"], found["soak_s"]) == (number, percentage, 3.0)


def test_a_changed_record_is_in_a_field_of_its_own():
    found = answer(status.ClusterRecord(acting="2.0"))
    assert found["cluster"]["acting"] == found["acting"] == "2.0"


def test_the_revision_is_a_header():
    assert old_headers(status.Acting(revision=7)) == {"Peerupgrade-Revision": "7"}
    assert old_headers(status.Why()) == {}


def test_old_parameters():
    given = {"version": "2.0", "by": "ann", "lowest_supported": "", "budget": "25%", "canary": 1}
    request = msgspec.convert(rename_parameters(StartUpgrade, given), StartUpgrade)
    assert (request.strategy.budget, request.strategy.canary) == ("25%", 1)
    assert not request.lowest_supported
    given = {"collection": "notes", "verdict": "retry", "by": "ann"}
    assert msgspec.convert(rename_parameters(ResolveParked, given), ResolveParked).action == "retry"
