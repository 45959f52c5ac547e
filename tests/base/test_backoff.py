from peerupgrade.base.backoff import Backoff


def test_pauses_double_up_to_the_longest():
    backoff, pauses_s = Backoff(0.5, 3.0), [0.5, 1.0, 2.0, 3.0, 3.0]
    assert [backoff.after(pause_s) for pause_s in (0.0, *pauses_s[:-1])] == pauses_s
    assert [backoff.pause_s(failures) for failures in (1, 2, 3, 4, 10**6)] == pauses_s
