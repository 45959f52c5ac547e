"""What follows an installation during which the process has ended."""

import pytest

from peerupgrade.core.model.rollout import TurnProgress, TurnStep
from peerupgrade.core.rollout.interruptions import Ending, was_install_completed, weigh_answer
from tests.core.builders import V


@pytest.mark.parametrize(
    ("endings", "installed", "alone", "by_answer"),
    [
        # The last column is for an is_done_command that says yes, no, and neither.
        ("", "2.0", False, (True, False, None)),
        ("crash", "1.0", False, (False, False, None)),
        ("crash", "2.0", False, (True, False, None)),
        ("crash crash", "2.0", None, (True, False, None)),
        ("crash stop", "2.0", None, (True, False, None)),
        ("stop", "2.0", False, (True, False, None)),
        ("stop crash", "2.0", None, (True, False, None)),
        ("stop stop", "2.0", True, (True, True, True)),
        ("stop stop", "1.0", False, (True, False, None)),
        ("own", "2.0", True, (True, False, True)),
        ("own", "1.0", False, (False, False, None)),
        ("own own", "2.0", True, (True, True, True)),
        ("finished", "1.0", True, (True, True, True)),
    ],
)
def test_only_an_installation_that_was_cut_short_runs_again(endings, installed, alone, by_answer):
    noted = [Ending(ending) for ending in endings.split()]
    repeated = int(len(noted) > 1)
    progress = TurnProgress("1.2", V("2.0"), V("1.0"), TurnStep.INSTALL, repeated_attempt=repeated)
    assert was_install_completed(progress, V(installed), noted) is alone
    for answer, expected in zip((True, False, None), by_answer, strict=True):
        assert weigh_answer(progress, V(installed), noted, answer=answer) is expected
