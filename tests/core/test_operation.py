"""The version that a node operates at."""

from peerupgrade.core.membership.switching import OperatingState


def test_a_callback_may_fail_for_days():
    operation = OperatingState()
    waits_s = [operation.fail_switch() for _ in range(2000)]
    assert waits_s[:3] == [1, 2, 4]
    assert waits_s[-1] == 30
