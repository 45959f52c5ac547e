"""Suspicion, failure, and patience of slow nodes."""

from random import Random

import pytest

from peerupgrade.core.gossip.detector import Detector, Verdict

OTHERS = ("b", "c", "d", "e")


def made():
    detector = Detector(0.5, Random(1))
    detector.begin(0.0)
    for other in OTHERS:
        detector.packet_received(0.0, other)
    return detector


def fire(detector, late_s=0.0):
    now = detector.due_s + late_s
    return now, detector.next_action(now, OTHERS)


def test_an_answer_is_timed_and_the_next_node_probed():
    detector = made()
    now, (target, verdict) = fire(detector)
    assert verdict is Verdict.ASK
    detector.probe_answered(now + 0.01, target, detector.sequence)
    assert detector.contacts[target].rtt_s == pytest.approx(0.01)
    later, (_, verdict) = fire(detector)
    assert (later, verdict) == (pytest.approx(now + 0.5), Verdict.ASK)


def test_an_unanswered_node_is_probed_by_others_and_then_suspected():
    detector = made()
    began, (target, _) = fire(detector)
    now, again = fire(detector)
    assert again == (target, Verdict.HELP)
    assert now < began + 0.5
    detector.probe_answered(
        began + 0.3, target, detector.sequence - 1
    )  # to an older ping: no proof
    now, last = fire(detector)
    assert last == (target, Verdict.SUSPECT)
    assert now == pytest.approx(began + 0.5)


def test_every_second_probe_goes_to_the_neighbour():
    detector = made()
    asked = []
    for _ in range(40):
        now, (target, _) = fire(detector)
        asked.append(target)
        detector.probe_answered(now, target, detector.sequence)
    assert set(asked) == set(OTHERS)
    assert asked.count("b") >= 20


def test_a_suspect_fails_once_when_its_time_is_over():
    detector = made()
    detector.suspect(10.0, "b", 5)
    detector.suspect(10.5, "b", 5)  # said again: no new time
    until = detector.next_failure_s
    detector._due_s = until
    assert detector.failed(until - 0.1) == []
    assert detector.failed(until) == ["b"]
    assert detector.failed(until + 1.0) == []


def test_a_node_that_refutes_is_trusted():
    detector = made()
    detector.suspect(10.0, "b", 5)
    detector.trust("b")
    assert detector.next_failure_s is None


def test_a_slow_node_accuses_no_others():
    detector = made()
    fire(detector)
    fire(detector)
    detector.suspect(0.5, "c", 5)
    until = detector.next_failure_s
    late, found = fire(detector, late_s=5.0)
    assert found[1] is Verdict.ASK
    assert detector.slowness == 1
    assert detector.failed(late) == []
    assert detector.next_failure_s == pytest.approx(until + 5.0)


def test_two_unanswered_nodes_in_succession_make_it_slower_to_accuse():
    detector = made()
    seen = []
    while len(set(seen)) < 2:
        _, (target, verdict) = fire(detector)
        if verdict is Verdict.SUSPECT:
            seen.append(target)
    assert detector.slowness == 1
    detector.was_suspected()
    assert detector.slowness == 2


def test_a_slow_node_is_more_patient_and_recovers_with_every_answer():
    healthy, sick = made(), made()
    for _ in range(9):
        sick.was_suspected()
    healthy.suspect(1.0, "b", 5)
    sick.suspect(1.0, "b", 5)
    assert sick.next_failure_s > healthy.next_failure_s
    before = sick.slowness
    now, (target, _) = fire(sick)
    sick.probe_answered(now, target, sick.sequence)
    assert sick.slowness == before - 1


def test_without_other_nodes_it_tries_again_later():
    detector = made()
    assert detector.next_action(detector.due_s, ()) is None
    assert detector.due_s > 0


def test_pings_that_were_late_together_spread_out_again():
    detectors = [Detector(0.5, Random(seed)) for seed in range(20)]
    for detector in detectors:
        detector.begin(0.0)
    phases = [detector.due_s for detector in detectors]
    for detector in detectors:  # their process was paused
        target, _ = detector.next_action(10.0, OTHERS)
        detector.probe_answered(10.0, target, detector.sequence)
    assert [detector.due_s for detector in detectors] == pytest.approx([10 + at for at in phases])
