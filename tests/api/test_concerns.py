"""Equal blockers are told once."""

from peerupgrade.api.concerns import find_concerns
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
