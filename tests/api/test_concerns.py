"""Equal blockers are told once."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from peerupgrade.api.assessed import concerns_of
from peerupgrade.api.structs.status import Blocker
from peerupgrade.core.model import advised
from peerupgrade.core.model.ways import Act, run
from peerupgrade.core.reasons import member_reasons, rollout_reasons
from tests.core.builders import V, member
from tests.support.assessment import progress, standing, verdict_on


def for_three(describe):
    return [Blocker.of(describe(name), urgent=False) for name in ("n1", "n10", "n2")]


def older(name):
    return member_reasons.older_version(member(name, "1.0"), V("2.0"), 0)


GONE = (
    "; or exclude them if they are gone for good: peerupgrade exclude n1 n2 n10 --confirm-stopped"
    " --reason gone"
)


@pytest.mark.parametrize(
    ("describe", "evidence", "remedy"),
    [
        (
            older,
            "n1, n2 and n10 have 1.0 installed, but the newest version is 2.0",
            f"install 2.0 on n1, n2 and n10{GONE}",
        ),
        (
            lambda name: member_reasons.away(member(name)),
            "n1, n2 and n10 are away: they are members that do not serve",
            f"start n1, n2 and n10 again{GONE}",
        ),
        (
            lambda name: member_reasons.suspended(
                name, f"drain failed on {name}: no /srv/{name}", run(advised.Skip(), name), 0
            ),
            "drain failed on n1: no /srv/n1; the same holds for n2 and n10",
            "peerupgrade upgrade skip n1 n2 n10",
        ),
        (
            lambda name: member_reasons.suspended(
                name, "it failed", run(advised.ReturnSlot("unused"), name), 0
            ),
            "it failed; the same holds for n2 and n10",
            "peerupgrade slot return n1 --unused, and likewise for n2 and n10",
        ),
    ],
    ids=["older", "away", "output and command", "command for one node"],
)
def test_a_blocker_of_several_nodes_is_worded_for_all(describe, evidence, remedy):
    (concern,) = concerns_of(for_three(describe))
    assert concern.evidence == evidence
    assert concern.remedy == remedy


def test_a_command_names_only_the_first_of_many_nodes():
    names = [f"n{number}" for number in range(1, 7)]
    failed = (
        member_reasons.suspended(one, "it failed", run(advised.Skip(), one), 0) for one in names
    )
    (concern,) = concerns_of([Blocker.of(blocker, urgent=False) for blocker in failed])
    assert concern.remedy.startswith("peerupgrade upgrade skip n1, and likewise for n2")


def test_nodes_that_have_died_together_form_one_group_although_their_seconds_differ():
    def dead(name, silent_s):
        last = f"last reached the store {silent_s} s ago"
        blocker = member_reasons.unreachable(name, 0).noting(f"it {last}", f"they {last}")
        return Blocker.of(blocker, urgent=True)

    (concern,) = concerns_of([dead("b", 10), dead("c", 9), dead("d", 12)])
    assert (
        concern.evidence == "b, c and d are unreachable; they last reached the store 9 to 12 s ago"
    )


@pytest.mark.parametrize(("done", "text"), [(1, "1 of 5 nodes is"), (2, "2 of 5 nodes are")])
def test_the_headline_counts_finished_nodes_in_good_english(done, text):
    assert verdict_on((), progress(done, 5)).text == f"In progress: {text} done"


def test_the_headline_about_several_nodes_is_a_sentence():
    text = verdict_on(for_three(older), None).text
    assert text.startswith("Waiting: n1, n2 and n10 have 1.0 installed")


def test_not_all_is_well_with_an_unhealthy_program_that_blocks_nothing():
    members = [standing("a"), standing("b", "unhealthy")]
    assert verdict_on((), None, members[:1]).text == "All is well"
    assert verdict_on((), None, members).text == "Action needed: b is unhealthy"


def test_only_a_few_variants_of_a_kind_of_blocker_are_shown_in_full():
    names = [f"n{number}" for number in range(100)]
    down = [
        Blocker(code="member_down", subject=name, evidence=f"{name}: error {at}")
        for at, name in enumerate(names)
    ]
    *shown, others, held = concerns_of([*down, Blocker(code="held", evidence="by ann")])
    assert [one.evidence for one in shown] == [one.evidence for one in down[:5]]
    assert others.subjects == tuple(names[5:])
    assert others.evidence == (
        "n5: error 5; similar blockers hold for n6, n7, n8, n9, n10 and 89 more"
        " (peerupgrade why -o json lists each)"
    )
    assert held.code == "held"


@pytest.mark.parametrize(
    ("node", "state"),
    [
        ({"state": "away"}, "action_needed"),
        ({"state": "standby"}, "action_needed"),
        ({"state": "away", "since_ms": 99_000}, "in_progress"),
        ({"state": "away", "has_slot": True}, "in_progress"),
        ({"state": "unhealthy", "since_ms": 99_000}, "action_needed"),
        ({"state": "suspected"}, "well"),
    ],
)
def test_all_is_well_only_while_every_member_serves(node, state):
    members = [standing("a"), standing("b", **node)]
    assert verdict_on((), None, members, 100_000).state == state


def buttons(*blockers):
    """The actions of the last concern, as the live page gets them."""
    sent = [Blocker.of(blocker, urgent=blocker.is_urgent) for blocker in blockers]
    return concerns_of(sent)[-1].actions


def test_a_spent_budget_does_not_offer_to_exclude_the_healthy_node_that_is_next():
    waiting = rollout_reasons.budget_spent(SimpleNamespace(id="n2"), 1, {"n1": "is down"}, [], 0)
    assert (waiting.subject, buttons(waiting)) == ("n2", ())


def test_the_name_of_a_node_makes_no_button():
    assert buttons(member_reasons.unreachable("db--rollback", 0)) == ("exclude",)


def test_a_group_offers_only_what_suits_each_of_its_nodes():
    gone = [
        replace(member_reasons.unreachable(f"n{number}", 0), evidence=f"error {number}", plural="")
        for number in range(9)
    ]
    assert buttons(*gone) == ("exclude",)
    assert buttons(*gone[:-1], gone[-1].without(Act.EXCLUDE)) == ()


def test_the_headline_does_not_wait_for_hosts_whose_older_release_is_the_right_one():
    def headline(blocker):
        return verdict_on([Blocker.of(blocker, urgent=False)]).brief

    assert headline(older("n1")) == "Waiting for n1"
    beside_rejected = replace(older("n1"), ways=(run(advised.RollBack(V("1.0"))),))
    assert headline(beside_rejected) == "Waiting for an operator"
