"""Equal blockers are told once."""

from peerupgrade.api.concerns import find_concerns, make_headline
from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import Blocker


def test_blockers_that_differ_only_in_a_short_name_are_combined():
    failed = [
        Blocker(
            code="step_failed", subject=name, evidence=f"prepare failed on {name}: no such release"
        )
        for name in ("a", "b")
    ]
    (found,) = find_concerns(failed)
    assert found.evidence == "prepare failed on a: no such release; the same holds for b"


def test_not_all_is_well_with_an_unhealthy_program_that_blocks_nothing():
    members = [Member(name="a", state="serving"), Member(name="b", state="unhealthy")]
    assert make_headline((), None, members[:1]).text == "All is well"
    assert make_headline((), None, members).text == "Action needed: unhealthy: b"
