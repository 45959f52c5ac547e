"""The checks of the master job accept what faults explain, and report everything else."""

import pytest

from tests.chaos.checker import Verdict
from tests.chaos.jobs import ENDS_WITHIN_S, TICK_S, check_jobs, election_s, recovery_s
from tests.chaos.sentinel_servers import recommended

TTL_S, QUARANTINE_S = 3.0, 5.0
ELECTION_S, RECOVERY_S = election_s(TTL_S), recovery_s(TTL_S, QUARANTINE_S)
STARTS = {"a": 1, "b": 2, "c": 3, "agent": 4}
OVER_S = 100.0


class Record:
    """Three nodes with the job, of which `a` runs it with epoch 5 for the first ten seconds."""

    def __init__(self, *, ticks=True, spares_nodes=False):
        self.lines = []
        for node in "abc":
            self.add(-1, "has job", node).add(-1, "operates", node)
        times = {"lock_ttl_s": TTL_S, "quarantine_s": QUARANTINE_S}
        self.add(0, "job wanted", spares_nodes=spares_nodes, **times)
        self.add(OVER_S, "job over")
        if ticks:
            self.runs("a", 5, 0, 10)

    def add(self, at_s, kind, node=None, **what):
        who = {"node": node, "start": STARTS[node]} if node else {}
        self.lines.append({"at_s": at_s, "kind": kind, **who, **what})
        return self

    def elected(self, node, at_s):
        return self.add(at_s, "history", step="master", by=node)

    def runs(self, node, epoch, began_s, ended_s=OVER_S):
        self.elected(node, began_s)
        for step in range(round((ended_s - began_s) / TICK_S) + 1):
            self.add(began_s + step * TICK_S, "tick", node, epoch=epoch, run=began_s)
        return self

    def cut(self, node, began_s, ended_s):
        return self.add(began_s, "cut", node).add(ended_s, "healed", node)

    def judged(self):
        verdict = Verdict()
        check_jobs(sorted(self.lines, key=lambda line: line["at_s"]), verdict)
        return verdict

    def reports(self, *texts):
        violations = self.judged().violations
        assert len(violations) == len(texts), violations
        assert all(text in one for text, one in zip(texts, violations, strict=True)), violations


def test_a_handover_is_accepted_and_its_pause_is_measured():
    verdict = Record().runs("b", 6, 11).judged()
    assert verdict.violations == []
    assert verdict.seconds["longest pause of the job"] == 1.0


def test_a_run_without_a_job_fails_even_if_the_store_was_down_all_the_time():
    Record(ticks=False).add(OVER_S, "outage", began_s=0, forgets=True).reports("no job ran (")


def test_a_job_that_stops_for_good_is_reported():
    Record().reports("no job ran for 90.00 s")


def test_two_jobs_at_once_are_reported():
    Record().runs("b", 6, 9).reports("ran on a and b at once for 1.00 s")


def test_two_jobs_at_once_in_one_process_are_reported():
    Record().runs("a", 5, 9).reports("ran on a and a at once")


@pytest.mark.parametrize(("kind", "count"), [("frozen", "SIGSTOP"), ("stalled", "a stall")])
def test_an_overlap_is_counted_if_the_outdated_process_stood_still(kind, count):
    verdict = Record().runs("b", 6, 9).add(9.9, kind, "a", began_s=5).judged()
    assert verdict.violations == []
    assert verdict.counts[f"jobs outdated by {count}"] == 1


@pytest.mark.parametrize(
    ("node", "began_s", "ended_s"),
    [("b", 5, 9.9), ("c", 5, 9.9), ("a", 1, 2), ("a", 9.5, 9.9), ("a", 5, 9.9 - ENDS_WITHIN_S)],
    ids=["the new master", "a third node", "earlier", "later", "it goes on afterwards"],
)
def test_no_other_freeze_excuses_an_overlap(node, began_s, ended_s):
    Record().runs("b", 6, 9).add(ended_s, "frozen", node, began_s=began_s).reports("at once")


@pytest.mark.parametrize(("again_s", "reported"), [(7.1, []), (7.5, ["at once"])])
def test_a_second_freeze_excuses_an_overlap_only_if_it_follows_at_once(again_s, reported):
    record = Record().runs("b", 6, 6).add(7, "frozen", "a", began_s=5)
    record.add(9.9, "frozen", "a", began_s=again_s).reports(*reported)


@pytest.mark.parametrize(("back_s", "reported"), [(20.5, []), (21.5, ["for 11.50 s"])])
def test_the_last_tick_of_a_replaced_master_does_not_end_a_pause(back_s, reported):
    record = Record().add(13, "history", step="master", by="agent", epoch=6)
    record.add(13.5, "tick", "a", epoch=5, run=0).runs("b", 7, back_s).reports(*reported)


def test_an_epoch_that_falls_is_reported_also_after_a_wipe():
    record = Record().add(10, "outage", began_s=10, forgets=True)
    record.runs("b", 1, 16).reports("the epoch falls from 5 on a to 1 on b")


def test_two_masters_with_one_epoch_are_reported():
    Record().runs("b", 5, 11).reports("both had the epoch 5")


def test_a_process_that_froze_before_its_first_tick_may_have_an_outdated_epoch():
    record = Record().runs("b", 7, 14).runs("c", 6, 20, 20.05)
    record.reports("the epoch falls from 7 on b to 6 on c")
    record.add(20, "frozen", "c", began_s=10.5).reports()


def lock_outages(record, *servers):
    for server in servers:
        record.add(30, "lock outage", began_s=10, server=server, forgets=False)


def nobody_serves(record):
    record.add(10, "ended", "a").add(10, "suspended", "b").cut("c", 10, 40).add(30, "operates", "b")


def restart_beside_dead_member(record):
    record.add(9, "ended", "c").add(12, "outage", began_s=10, forgets=True)


# What happens from the tenth second on, and until when that explains a pause.
EXPLAINED = {
    "nothing": (lambda _: None, 10 + ELECTION_S),
    "master cut off for long": (lambda r: r.cut("a", 10, 90), 10 + ELECTION_S),
    "another node cut off": (lambda r: r.cut("c", 14, 90), 10 + ELECTION_S),
    "another node dies": (lambda r: r.add(14, "ended", "c"), 10 + ELECTION_S),
    "another node stalls": (lambda r: r.add(30, "stalled", "c", began_s=14), 10 + ELECTION_S),
    "next master dies": (lambda r: r.elected("c", 13).add(14, "ended", "c"), 14 + ELECTION_S),
    "next master is cut off": (lambda r: r.cut("c", 11, 90).elected("c", 13), 13 + ELECTION_S),
    "masters come and go": (lambda r: r.elected("c", 13).elected("a", 15), 10 + ELECTION_S),
    "a node without the job is elected": (lambda r: r.elected("agent", 13), 15 + ELECTION_S),
    "a contender fails": (lambda r: r.add(14, "point", "c", name="before claim"), 14 + ELECTION_S),
    "store hangs": (
        lambda r: r.add(30, "outage", began_s=10, forgets=False),
        30 + RECOVERY_S - QUARANTINE_S,
    ),
    "store restarts beside a dead member": (restart_beside_dead_member, 12 + RECOVERY_S),
    "one lock server hangs": (lambda r: lock_outages(r, 0), 10 + ELECTION_S),
    "both lock servers hang": (lambda r: lock_outages(r, 0, 1), 30 + ELECTION_S),
    "nobody serves": (nobody_serves, 30 + ELECTION_S),
}


@pytest.mark.parametrize("name", EXPLAINED)
@pytest.mark.parametrize("is_late", [False, True])
def test_a_pause_may_last_as_long_as_its_faults_explain(name, is_late):
    happen, until_s = EXPLAINED[name]
    record = Record()
    happen(record)
    record.runs("b", 6, until_s + (0.5 if is_late else -0.5))
    record.reports(*["0.50 s more than faults and elections explain"] * is_late)


def test_nodes_that_do_not_serve_explain_nothing_in_a_run_that_spares_some():
    record = Record(spares_nodes=True)
    nobody_serves(record)
    record.runs("b", 6, 31).reports("no job ran for 21.00 s")


def test_a_later_fault_does_not_explain_the_time_before_it():
    record = Record().add(40, "outage", began_s=12 + ELECTION_S, forgets=True)
    record.runs("b", 6, 41).reports("which is 2.00 s more")


def test_the_pause_after_the_last_fault_is_measured_from_its_end():
    record = Record().add(30, "outage", began_s=10, forgets=True).add(33, "ended", "c")
    seconds = record.runs("b", 6, 37).judged().seconds
    assert seconds["longest pause of the job"] == 27.0
    assert seconds["longest pause after the last fault"] == 7.0


def test_the_guide_recommends_every_setting_that_a_run_with_sentinels_needs():
    servers, _ = recommended()
    assert "min-replicas-to-write 1" in servers
