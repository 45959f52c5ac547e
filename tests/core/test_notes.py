"""Typed values keep the wording that released nodes write and read."""

import pytest

from peerupgrade.core.model import notes
from peerupgrade.core.model.member import Health, HealthState
from peerupgrade.core.model.notes import SwitchFailure, SwitchObstacle, read_failure


@pytest.mark.parametrize(
    ("text", "obstacle", "detail"),
    [
        ("waits for GET /feed", SwitchObstacle.RUNNING_OPERATION, "GET /feed"),
        ("misses what was removed by a1b2", SwitchObstacle.EARLY_CONTRACTION, "a1b2"),
        ("OSError: it waits for a lock", SwitchObstacle.FAILED_CALLBACK, None),
    ],
)
def test_the_failure_of_a_member(text, obstacle, detail):
    assert read_failure(text) == SwitchFailure(obstacle, detail or text)
    assert read_failure(text).text == text


def test_an_empty_failure_is_none():
    assert read_failure("") is None


@pytest.mark.parametrize(
    ("note", "wait"),
    [
        ("errors has 2 of 3 samples", True),
        ("errors has 2 of 3 samples (no samples)", False),
        ("", False),
    ],
)
def test_the_note_of_an_unknown_health(note, wait):
    assert Health(HealthState.UNKNOWN, note).awaits_samples is wait
    assert Health(HealthState.UNHEALTHY, note).awaits_samples is False


@pytest.mark.parametrize(
    ("recognizes", "text"),
    [
        (notes.is_prepare_note, "it waits for the prepare step"),
        (notes.is_startup_note, "its application has not finished its startup"),
        (
            notes.is_warm_up_note,
            "it answers most requests with status 503, and has a minute to warm up",
        ),
    ],
)
def test_a_note_is_recognized_only_by_its_released_wording(recognizes, text):
    assert recognizes(text)
    assert not recognizes(f"the step has printed: {text}")
    assert not recognizes("")


def test_only_the_reason_of_an_older_release_names_one():
    assert notes.read_older_joined("a and b joined with the older release 1.0") == "1.0"
    assert notes.read_older_joined("a has restarted") is None
