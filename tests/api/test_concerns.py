"""Equal blockers are told once."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from peerupgrade.api.concerns import find_concerns, make_headline
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker
from peerupgrade.core.reasons import member_reasons, rollout_reasons


def test_blockers_that_differ_only_in_a_short_name_are_combined():
    failed = [
        Blocker(
            code="step_failed", subject=name, evidence=f"prepare failed on {name}: no such release"
        )
        for name in ("a", "b")
    ]
    (found,) = find_concerns(failed)
    assert found.evidence == "prepare failed on a: no such release; the same holds for b"


def test_the_remedy_of_a_group_says_which_node_it_names():
    old = [
        Blocker(code="older_version", subject=name, remedy=f"install 2.0 on {name}")
        for name in ("a", "b")
    ]
    (concern,) = find_concerns(old)
    assert concern.remedy == "for a, and likewise for the others: install 2.0 on a"


def test_not_all_is_well_with_an_unhealthy_program_that_blocks_nothing():
    members = [Member(name="a", state="serving"), Member(name="b", state="unhealthy")]
    assert make_headline((), None, members[:1]).text == "All is well"
    assert make_headline((), None, members).text == "Action needed: b is unhealthy"


def test_not_all_is_well_in_a_cluster_that_every_member_has_left():
    left = [Member(name="a", registered=False)]
    assert make_headline((), None, left).text == "The cluster has no members"


def test_only_a_few_variants_of_a_kind_of_blocker_are_shown_in_full():
    names = [f"n{number}" for number in range(100)]
    down = [
        Blocker(code="member_down", subject=name, evidence=f"{name}: last contact {at} s ago")
        for at, name in enumerate(names)
    ]
    *shown, others, held = find_concerns([*down, Blocker(code="held", evidence="by ann")])
    assert [one.evidence for one in shown] == [one.evidence for one in down[:5]]
    assert others.subjects == tuple(names[5:])
    assert others.evidence == (
        "n5: last contact 5 s ago; similar blockers hold for n6, n7, n8, n9, n10 and 89 more"
        " (peerupgrade why -o json lists each)"
    )
    assert held.code == "held"


@pytest.mark.parametrize(
    ("node", "state"),
    [
        ({"state": "away"}, "urgent"),
        ({"state": "standby"}, "urgent"),
        ({"state": "away", "state_since_ms": 99_000}, "busy"),
        ({"state": "away", "has_slot": True}, "busy"),
        ({"state": "unhealthy", "state_since_ms": 99_000}, "urgent"),
        ({"state": "suspected"}, "well"),
        ({"state": "away", "registered": False}, "well"),
    ],
)
def test_all_is_well_only_while_every_member_serves(node, state):
    members = [Member(name="a", state="serving"), Member(name="b", **node)]
    assert make_headline((), None, members, 100_000).state == state


def buttons(*blockers):
    """The actions of the last concern, as the live page gets them."""
    sent = [Blocker.of(blocker, urgent=blocker.is_urgent) for blocker in blockers]
    return find_concerns(sent)[-1].actions


def test_a_spent_budget_does_not_offer_to_exclude_the_healthy_node_that_is_next():
    waiting = rollout_reasons.budget_spent(SimpleNamespace(id="n2"), 1, ["n1 is down"], [], 0)
    assert (waiting.subject, buttons(waiting)) == ("n2", ())


def test_the_name_of_a_node_makes_no_button():
    assert buttons(member_reasons.unreachable("db--rollback", 0)) == ("exclude",)


def test_a_group_offers_only_what_suits_each_of_its_nodes():
    gone = [
        replace(member_reasons.unreachable(f"n{number}", 0), evidence=f"silent for {number} s")
        for number in range(9)
    ]
    assert buttons(*gone) == ("exclude",)
    assert buttons(*gone[:-1], replace(gone[-1], may_be_gone=False)) == ()
