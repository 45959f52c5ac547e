"""Speed of a conversion."""

from peerupgrade.core.data.pace import Pace
from peerupgrade.core.messages.inputs import ObservedLatency

REST = ObservedLatency(recent_s=0.001, baseline_s=0.001)
SLOW = ObservedLatency(recent_s=0.002, baseline_s=0.001)


def test_it_grows_at_normal_latency_and_halves_at_high_latency():
    pace = Pace()
    before = pace.rate_per_s
    pace.pause_s(10, 0.0, REST)
    grown = pace.rate_per_s
    assert grown > before
    assert pace.pause_s(10, 0.0, SLOW) == 10 / pace.rate_per_s
    assert pace.rate_per_s == grown / 2


def test_it_stays_within_limits():
    pace = Pace()
    for _ in range(100):
        pace.pause_s(10, 0.0, SLOW)
    assert (pace.rate_per_s, pace.batch_documents) == (200, 10)
    for _ in range(100):
        pace.pause_s(10, 0.0, REST)
    assert pace.batch_documents == 500
    assert pace.pause_s(10, 0.1, REST) == 0.0


def test_without_measurements_it_works_a_third_of_the_time():
    assert Pace().pause_s(10, 0.01, ObservedLatency()) == 0.02


def test_full_pace_never_pauses():
    pace = Pace(full=True)
    assert pace.pause_s(10, 0.01, SLOW) == 0.0
    assert pace.batch_documents == 500
