"""What a dry run of a conversion says about the documents that it has not tried."""

import pytest

from peerupgrade.core.data.rehearsal import END, Rehearsal


def rehearsal(old=100, **changes):
    return Rehearsal("notes", "2.0", {"1.0": old, "2.0": 7}, **changes)


@pytest.mark.parametrize(
    ("sampled", "cursor", "left_out"),
    [(30, "", 70), (120, "", 0), (30, END, 0), (30, "17", 70), (100, "17", 1)],
)
def test_only_the_end_of_a_scan_proves_that_nothing_was_left_out(sampled, cursor, left_out):
    assert rehearsal(sampled=sampled, cursor=cursor).left_out == left_out


def test_the_estimate_counts_one_conversion_one_read_and_one_write_for_each_document():
    assert rehearsal(sampled=10, codec_s=5, scanned=20, store_s=5).estimated_s == 100 * (0.5 + 0.5)


def test_without_a_sample_the_time_is_known_only_if_nothing_is_to_convert():
    assert rehearsal().estimated_s is None
    assert rehearsal(old=0).estimated_s == 0
