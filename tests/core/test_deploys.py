"""The list of deploys, for histories that the transcripts cannot produce.

The entries are written out as 0.6.0 stores them, so a later change of their wording cannot hide
that old histories are no longer understood.
"""

import pytest

from peerupgrade.api.structs.status import HistoryEntry
from peerupgrade.core.explain.deploys import deploys_in

ROLLOUT = """
rollout to 2.0 | ann | 1.0 | ticket 12
preparing | n1 | 1.0 | n1, n2
turn given | n1 | 1.0 | n1 1.0 -> 2.0
upgrade began | n1 | 1.0 | 1.0: n2; 2.0: n1
turn given | n1 | 1.0 | n2 1.0 -> 2.0
floor | n1 | 1.0 | 2.0: n1, n2
raised | n1 | 1.0 2.0 | 2.0: n1, n2
rollout ended | n1 | 2.0 | upgrade to 2.0, done
completed | n1 | 2.0 | 2.0: n1, n2
"""
PLATFORM = """
upgrade began | a | 1.0 | 1.0: a; 2.0: b
raised | b | 1.0 2.0 | 2.0: b
completed | b | 2.0 | 2.0: b
"""
ABORTED = """
rollout to 2.0 | ann | 1.0 |
upgrade began | n1 | 1.0 | 1.0: n2; 2.0: n1
rollout aborted | bob | 1.0 | not today
rollout ended | n1 | 1.0 | upgrade to 2.0, aborted
"""
LOWERED = """
downgrade to 1.0 | ann | 2.0 |
downgraded | b | 2.0 1.0 | 2.0: b
"""


def history(text):
    """Read lines of KIND | BY | ACTING [NEW ACTING] | INPUTS, a second apart."""
    entries = []
    for second, line in enumerate(filter(None, text.splitlines()), 1):
        kind, by, acting, inputs = (part.strip() for part in line.split("|"))
        before, after = acting.split()[0], acting.split()[-1]
        entries.append(
            HistoryEntry(
                kind=kind, by=by, before=before, after=after, inputs=inputs, at_ms=second * 1000
            )
        )
    return entries[::-1]


def deploys(text):
    return deploys_in(history(text))[::-1]


def summary(text):
    return [f"{one.kind} {one.version or one.task} {one.by} {one.outcome}" for one in deploys(text)]


def test_a_rollout_is_one_deploy():
    (one,) = deploys(ROLLOUT)
    assert (one.version, one.acting_before, one.by, one.reason) == (
        "2.0",
        "1.0",
        "ann",
        "ticket 12",
    )
    assert (one.started_at_ms, one.ended_at_ms, one.outcome) == (1000, 8000, "done")
    assert (one.became_active, one.has_known_start, one.was_undone) == (True, True, False)


@pytest.mark.parametrize("dropped", range(1, 8))
def test_a_rollout_without_its_first_entries_is_still_one_deploy(dropped):
    (one,) = deploys_in(history(ROLLOUT)[:-dropped])
    assert (one.kind, one.version, one.by, one.outcome) == ("upgrade", "2.0", None, "done")
    assert (one.was_ordered, one.has_known_start, one.became_active) == (True, False, True)


def test_a_rollout_needs_none_of_its_steps():
    thinned = [one for one in history(ROLLOUT) if one.kind not in ("turn given", "preparing")]
    assert deploys_in(thinned) == deploys_in(history(ROLLOUT))


def test_every_part_of_a_history_can_be_read():
    entries = history(ABORTED + ROLLOUT + LOWERED + PLATFORM)
    for first in range(len(entries)):
        for last in range(first, len(entries) + 1):
            for one in deploys_in(entries[first:last]):
                assert (one.ended_at_ms is None) == one.is_open


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        pytest.param("", [], id="empty"),
        pytest.param("invented later | n1 | 1.0 | 2.0: n1", [], id="unknown kind"),
        pytest.param(
            "turn given | n1 | 1.0 | n1", ["unknown None None running"], id="start dropped"
        ),
        pytest.param(
            "rollout ended | n1 | 1.0 | task rotate-keys, without n1, n2 and 3 more, done",
            ["task rotate-keys None done"],
            id="only the end of a task",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\nrollout ended | n1 | 1.0 | upgrade to 2.0, exploded",
            ["upgrade 2.0 ann unknown"],
            id="unknown outcome",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\nrollout rolled back | bob | 1.0 |\n"
            "rollout paused | n1 | 1.0 | n1 failed\nretry of n1 | bob | 1.0 |",
            ["upgrade 2.0 ann rolling back"],
            id="rollback goes on",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\n"
            "rollout adjusted | n1 | 1.0 | n2 is unhealthy; it is rolled back",
            ["upgrade 2.0 ann running"],
            id="one node is rolled back",
        ),
        pytest.param(
            ABORTED + "rollout rolled back | cy | 1.0 |\nupgrade withdrawn | n1 | 1.0 | 1.0: n1\n"
            "rollout ended | n1 | 1.0 | upgrade to 2.0, rolled back",
            ["upgrade 2.0 ann aborted", "rollback 1.0 cy done"],
            id="rollback after the end",
        ),
        pytest.param(
            "downgrade to 2.0 | ann | 1.0 |\nrollout ended | n1 | 1.0 | downgrade to 2.0, done",
            ["rollback 2.0 ann done"],
            id="rollback to a held release",
        ),
        pytest.param(
            "downgrade to 1.0 | ann | 2.0 |\ndowngrade refused | n1 | 2.0 | newer records",
            ["downgrade 1.0 ann refused"],
            id="refused",
        ),
        pytest.param(
            "downgrade to 1.0 | ann | 2.0 |\ndowngrade refused | n1 | 2.0 | newer records\n"
            "rollout resumed | ann | 2.0 |\ndowngraded | n1 | 2.0 1.0 | 2.0: n1\n"
            "rollout ended | n1 | 1.0 | downgrade to 1.0, done",
            ["downgrade 1.0 ann done"],
            id="refused at first",
        ),
        pytest.param(LOWERED, ["downgrade 1.0 ann running"], id="its rollout follows"),
        pytest.param(
            "downgraded | n1 | 2.0 1.0 | 1.0: n1", ["downgrade 1.0 None done"], id="order dropped"
        ),
        pytest.param(
            LOWERED + "upgrade began | b | 1.0 | 2.0: b\nreleased | ann | 1.0 |\n"
            "raised | b | 1.0 2.0 | 2.0: b\ncompleted | b | 2.0 | 2.0: b",
            ["downgrade 1.0 ann done", "upgrade 2.0 None done"],
            id="the version rises again",
        ),
        pytest.param(
            "task restart | ann | 1.0 |\n" + PLATFORM + "rollout ended | b | 2.0 | restart, done",
            ["restart None ann done", "upgrade 2.0 None done"],
            id="a release arrives during a task",
        ),
        pytest.param(
            "upgrade began | n1 | 1.0 | 1.0: n2; 2.0: n1" + ROLLOUT,
            ["upgrade 2.0 None superseded", "upgrade 2.0 ann done"],
            id="a rollout finishes what was begun by hand",
        ),
        pytest.param(
            ROLLOUT.replace("to 2.0", "to 2.0.0+g1"),
            ["upgrade 2.0.0+g1 ann done"],
            id="another spelling",
        ),
        pytest.param(
            PLATFORM.replace("1.0", "titles").replace("2.0", "cents"),
            ["upgrade cents None done"],
            id="named changes",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\nrecord restored | n1 | 2.0 |",
            ["upgrade 2.0 ann unknown"],
            id="the store has lost the end",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\nrecord merged | n1 | 1.0 |\nturn given | n1 | 1.0 | n2",
            ["upgrade 2.0 ann running"],
            id="the store has lost something else",
        ),
        pytest.param(
            "rollout to 2.0 | ann | 1.0 |\ndowngrade to 1.0 | bob | 2.0 |",
            ["upgrade 2.0 ann superseded", "downgrade 1.0 bob running"],
            id="replaced",
        ),
        pytest.param(
            "upgrade began | n1 | 1.0 | 1.0: n2; 2.0: n1\nrollout to 2.0 | ann | 1.0 |\n"
            "rollout ended | n1 | 1.0 | upgrade to 2.0, without n1, rolled back\n"
            "rollout to 2.0 | bob | 1.0 |\nfloor | n1 | 1.0 | 2.0: n1, n2",
            [
                "upgrade 2.0 None superseded",
                "upgrade 2.0 ann rolled back",
                "upgrade 2.0 bob running",
            ],
            id="a second attempt",
        ),
    ],
)
def test_summary(text, expected):
    assert summary(text) == expected


def test_only_the_rollout_that_has_finished_an_upgrade_made_it_active():
    assert [one.became_active for one in deploys(ABORTED + ROLLOUT)] == [False, True]
    (alone,) = deploys(ABORTED + "raised | n1 | 1.0 2.0 | 2.0: n1, n2")
    assert (alone.outcome, alone.stopped_by, alone.cause) == ("aborted", "bob", "not today")
    assert alone.became_active


def test_a_release_that_was_rolled_back_and_becomes_active_was_deployed_again():
    text = ABORTED.replace("aborted", "rolled back") + "raised | n1 | 1.0 2.0 | 2.0: n1, n2"
    assert summary(text) == ["upgrade 2.0 ann rolled back", "upgrade 2.0 None running"]
