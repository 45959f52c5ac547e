"""Equal blockers are told once."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from peerupgrade.api.concerns import find_concerns, make_headline
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker
from peerupgrade.api.structs.upgrade import Rollout
from peerupgrade.core.reasons import member_reasons, rollout_reasons
from tests.core.builders import V, member


def test_blockers_that_differ_only_in_a_short_name_are_combined():
    failed = [
        Blocker(
            code="step_failed", subject=name, evidence=f"prepare failed on {name}: no such release"
        )
        for name in ("a", "b")
    ]
    (found,) = find_concerns(failed)
    assert found.evidence == "prepare failed on a and b: no such release"


def for_three(describe):
    return [Blocker.of(describe(name), urgent=False) for name in ("n1", "n10", "n2")]


def older(name):
    return member_reasons.older_version(member(name, "1.0"), V("2.0"), 0)


@pytest.mark.parametrize(
    ("describe", "evidence", "remedy"),
    [
        (
            older,
            "n1, n2 and n10 have 1.0 installed, but the newest version is 2.0",
            "install 2.0 on n1, n2 and n10, or exclude any that are gone for good",
        ),
        (
            lambda name: member_reasons.away(member(name)),
            "n1, n2 and n10 are away: they are members that do not serve",
            "start n1, n2 and n10 again, or exclude any that are gone for good",
        ),
        (
            lambda name: member_reasons.suspended(name, f"{name} has 1.0 and is down", "wait", 0),
            "n1 has 1.0 and is down; the same holds for n2 and n10",
            "wait",
        ),
        (
            lambda name: member_reasons.suspended(
                name,
                f"drain failed on {name}: no /srv/{name}",
                f"peerupgrade upgrade skip {name}",
                0,
            ),
            "drain failed on n1: no /srv/n1; the same holds for n2 and n10",
            "peerupgrade upgrade skip n1 n2 n10",
        ),
        (
            lambda name: member_reasons.suspended(
                name, "it failed", f"peerupgrade upgrade logs {name}, then upgrade retry {name}", 0
            ),
            "it failed; the same holds for n2 and n10",
            "peerupgrade upgrade logs n1, then upgrade retry n1;"
            " the same advice applies to n2 and n10",
        ),
    ],
    ids=["older", "away", "second verb", "output and command", "command for one node"],
)
def test_a_blocker_of_several_nodes_is_worded_for_all(describe, evidence, remedy):
    (concern,) = find_concerns(for_three(describe))
    assert concern.evidence == evidence
    assert concern.remedy == remedy


def test_nodes_that_have_died_together_form_one_group_although_their_seconds_differ():
    text = "{} is unreachable; it last reached the store {} s ago; a has not heard from it for 8 s"
    dead = [
        Blocker(subject=name, evidence=text.format(name, silent_s))
        for name, silent_s in (("b", 10), ("c", 9), ("d", 12))
    ]
    (concern,) = find_concerns(dead)
    assert concern.evidence == (
        "b, c and d are unreachable; they last reached the store 9 to 12 s ago;"
        " a has not heard from them for 8 s"
    )


@pytest.mark.parametrize(
    ("count", "remedy"), [(30, "upgrade retry {}"), (2, "leave it out: upgrade skip {}")]
)
def test_a_command_names_only_the_first_node_if_all_would_not_read_well(count, remedy):
    names = [f"n{number + 1}" for number in range(count)]
    (concern,) = find_concerns(Blocker(subject=name, remedy=remedy.format(name)) for name in names)
    assert concern.remedy.startswith(f"{remedy.format('n1')}; the same advice applies to n2")


@pytest.mark.parametrize(("done", "text"), [(1, "1 of 5 nodes is"), (2, "2 of 5 nodes are")])
def test_the_headline_counts_finished_nodes_in_good_english(done, text):
    assert make_headline((), Rollout(done=done, total=5)).text == f"In progress: {text} done"


def test_the_headline_about_several_nodes_is_a_sentence():
    text = make_headline(for_three(older), None).text
    assert text.startswith("In progress: n1, n2 and n10 have 1.0 installed")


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
