"""Protection against replays and floods."""

from random import Random

import pytest

from peerupgrade.adapters.wire.packet_guards import WINDOW, ReplayGuard, SourceLimits

SESSION = b"session1"


class TestReplays:
    def test_each_number_passes_once_in_any_order(self):
        guard, rng = ReplayGuard(), Random(7)
        numbers = list(range(WINDOW))
        rng.shuffle(numbers)
        assert all(guard.is_first(SESSION, number) for number in numbers)
        assert not any(guard.is_first(SESSION, number) for number in numbers)

    def test_the_window_agrees_with_a_set_of_all_numbers(self):
        guard, rng, heard, highest = ReplayGuard(), Random(8), set(), 0
        for _ in range(20_000):
            number = max(0, highest + rng.randint(-WINDOW - 50, 60))
            expected = number not in heard and number > highest - WINDOW
            assert guard.is_first(SESSION, number) is expected
            heard.add(number)
            highest = max(highest, number)

    @pytest.mark.parametrize("leap", [1, WINDOW - 1, WINDOW, WINDOW + 1, 2**32 - 1])
    def test_a_leap_of_the_window_accepts_no_replay(self, leap):
        guard = ReplayGuard()
        assert guard.is_first(SESSION, 0)
        assert guard.is_first(SESSION, leap)
        assert not guard.is_first(SESSION, 0)
        assert not guard.is_first(SESSION, leap)

    def test_sessions_are_independent(self):
        guard = ReplayGuard()
        assert guard.is_first(b"one", 5)
        assert guard.is_first(b"two", 5)
        assert not guard.is_first(b"one", 5)

    def test_memory_is_bounded_and_active_sources_are_kept(self):
        guard = ReplayGuard()
        guard.is_first(SESSION, 0)
        for number in range(10_000):
            guard.is_first(number.to_bytes(8, "big"), 0)
            assert guard.is_first(SESSION, number + 1)
            assert not guard.is_first(SESSION, number)
        assert len(guard) == 4096


class TestSources:
    def test_a_source_may_burst_and_then_has_its_rate(self):
        limits = SourceLimits(per_s=10, burst=5)
        limits.add_known("a", 0)
        assert [limits.allow("a", 0) for _ in range(7)] == [True] * 5 + [False] * 2
        assert [limits.allow("a", 0.35) for _ in range(4)] == [True] * 3 + [False]
        assert [limits.allow("a", 100) for _ in range(6)] == [True] * 5 + [False]

    def test_strangers_share_what_one_source_has(self):
        limits = SourceLimits(per_s=0, burst=5)
        limits.add_known("friend", 0)
        heard = [limits.allow(f"stranger-{number}", 0) for number in range(100)]
        assert heard == [True] * 5 + [False] * 95
        assert limits.allow("friend", 0)

    def test_memory_is_bounded_and_active_sources_are_kept(self):
        limits = SourceLimits(per_s=0, burst=5)
        limits.add_known("friend", 0)
        assert all(limits.allow("friend", 0) for _ in range(5))
        for number in range(10_000):
            limits.add_known(f"other-{number}", 0)
            limits.add_known("friend", 0)
        assert len(limits) == 4096
        assert not limits.allow("friend", 0)
