"""Judges the master job of a run by its ticks, which reach the journals without any node or store.

A run of the job lasts from its first tick to its last. There are three checks:

- No two runs overlap, and
- the epoch does not fall from one run to the next, unless the process with the outdated epoch
  stood still at that time.
- Every pause between two ticks is explained. It may begin with one election, because the role also
  moves without a fault. Beyond that, only the following adds time:

    the store is unusable       that long, a new connection and an election; and the quarantine,
                                if the store may have lost writes
    a lock server fails         an election; and for as long as both are unusable
    the master is in trouble    an election, however long the trouble lasts
    a node without the job      the time for which it names no successor, once
      is elected
    no node could run the job   that long, and an election; but only in a run that takes all
                                nodes down at times

So trouble of a node that does not have the master's lock explains nothing.
"""

from bisect import bisect_left
from collections import defaultdict
from dataclasses import dataclass
from itertools import combinations, pairwise
from math import inf
from operator import itemgetter

from peerupgrade.adapters.redis.link import REPLY_MIN_S
from peerupgrade.adapters.redis.lock import _UPTIME_ERROR_S
from peerupgrade.core.mastership.election import _SUCCESSOR_PAUSE_S
from peerupgrade.core.membership.calls import _RETRY

TICK_S = 0.05
STALL_S = 0.15  # a process that wakes up so much too late has stood still
ENDS_WITHIN_S = 0.3  # after its process goes on, an outdated job is cancelled and cleans up
RECONNECT_S = REPLY_MIN_S + _RETRY.longest_s  # a request in vain, and the wait for the next
# A node that fails here keeps the lock, although the history may not name it as the master.
_WITH_THE_LOCK = ("after lock acquire", "before claim", "before lock release")


def election_s(lock_ttl_s):
    """Return how long an election may take.

    The lock of the last master expires. Then one round may be lost, which takes a quarter of the
    lock's lifetime, and is repeated after a third of it. The rest is for the claim and a handover.
    """
    return 2 * lock_ttl_s


def recovery_s(lock_ttl_s, quarantine_s):
    """Return how long the job may still pause when the store is usable again."""
    return RECONNECT_S + quarantine_s + election_s(lock_ttl_s)


@dataclass
class _Run:
    node: str
    start: int
    epoch: int
    began_s: float
    at_s: float  # of its last tick


@dataclass(frozen=True, order=True)
class _Cause:
    """Something that explains a pause from `began_s` until `then_s` after `ended_s`."""

    began_s: float
    ended_s: float
    then_s: float


def check_jobs(lines, verdict):
    """Add to the verdict what the journals say about the job, if the run has one."""
    by_kind = defaultdict(list)
    for line in lines:
        by_kind[line["kind"]].append(line)
    if not by_kind["job wanted"]:
        return
    runs = {}
    for tick in by_kind["tick"]:
        first = _Run(tick["node"], tick["start"], tick["epoch"], tick["at_s"], tick["at_s"])
        runs.setdefault((tick["start"], tick["run"]), first).at_s = tick["at_s"]
    verdict.counts["runs of the job"] = len(runs)
    if not runs:
        verdict.violated(by_kind["job wanted"][0], "S61: no job ran")
    _check_order(list(runs.values()), by_kind, verdict)
    _check_pauses(lines, by_kind, verdict)
    starved = [s["at_s"] - s["began_s"] for s in by_kind["stalled"] if not _was_frozen(s, by_kind)]
    verdict.seconds["longest stall without SIGSTOP"] = round(max(starved, default=0.0), 2)


def _was_frozen(stall, by_kind):
    return any(
        one["start"] == stall.get("start")
        and one["began_s"] < stall["at_s"]
        and stall["began_s"] < one["at_s"]
        for one in by_kind["frozen"]
    )


# --- two at once ----------------------------------------------------------------------------------


def _check_order(runs, by_kind, verdict):
    names = {"frozen": "jobs outdated by SIGSTOP", "stalled": "jobs outdated by a stall"}
    verdict.counts.update(dict.fromkeys(names.values(), 0))
    for first, second in combinations(runs, 2):
        if second.epoch < first.epoch:
            old, new = second, first
            problem = f"the epoch falls from {new.epoch} on {new.node} to {old.epoch} on {old.node}"
        elif second.began_s < first.at_s:
            old, new = first, second
            both_s = min(old.at_s, new.at_s) - new.began_s
            problem = f"the job ran on {old.node} and {new.node} at once for {both_s:.2f} s"
        elif second.epoch == first.epoch and second.start != first.start:
            old, new = first, second
            problem = f"{old.node} and {new.node} both had the epoch {old.epoch}"
        else:
            continue
        kinds = [kind for kind in names if _stood_still(old, new.began_s, by_kind[kind])]
        if kinds and old.epoch < new.epoch:
            verdict.counts[names[kinds[0]]] += 1
        else:
            verdict.violated({"at_s": second.began_s}, f"S60: {problem}")


def _stood_still(run, since_s, standstills):
    """True if a run's process had no time to end it, even between two of its standstills."""
    until_s = None
    for line in standstills:
        if line.get("start") == run.start and line["began_s"] <= max(since_s, until_s or since_s):
            until_s = line["at_s"] + ENDS_WITHIN_S
    return until_s is not None and since_s <= run.at_s <= until_s


# --- pauses ---------------------------------------------------------------------------------------


def _check_pauses(lines, by_kind, verdict):
    (wanted,), (over,) = by_kind["job wanted"], by_kind["job over"]
    elect_s = election_s(wanted["lock_ttl_s"])
    elections = [line for line in by_kind["history"] if line["step"] == "master"]
    causes = [
        *_outages(by_kind, wanted),
        *(_Cause(at_s, at_s, elect_s) for at_s in _troubles_of_masters(lines, elections)),
    ]
    if not wanted["spares_nodes"]:
        causes += [_Cause(*times, elect_s) for times in _without_candidates(lines)]
    with_job = {line["node"] for line in by_kind["has job"]}
    # The last tick of a replaced master would separate a pause from the elections that explain it.
    ticks = [
        tick["at_s"]
        for tick in by_kind["tick"]
        if wanted["at_s"] < tick["at_s"] < over["at_s"] and not _is_outdated(tick, elections)
    ]
    longest_s = longest_after_s = 0.0
    for began_s, ended_s in pairwise([wanted["at_s"], *ticks, over["at_s"]]):
        if ended_s - began_s < TICK_S + STALL_S:
            continue
        own = [
            _Cause(began_s, began_s, elect_s),
            *(c for c in causes if c.began_s < ended_s and c.ended_s + c.then_s > began_s),
        ]
        unexplained_s = _uncovered_s(began_s, ended_s, own)
        if any(began_s < e["at_s"] < ended_s and e["by"] not in with_job for e in elections):
            unexplained_s -= _SUCCESSOR_PAUSE_S
        longest_s = max(longest_s, ended_s - began_s)
        longest_after_s = max(longest_after_s, ended_s - max(cause.ended_s for cause in own))
        if unexplained_s > 0:
            verdict.violated(
                {"at_s": began_s},
                f"S61: no job ran for {ended_s - began_s:.2f} s, which is {unexplained_s:.2f} s"
                " more than faults and elections explain",
            )
    verdict.seconds["longest pause of the job"] = round(longest_s, 2)
    verdict.seconds["longest pause after the last fault"] = round(longest_after_s, 2)


def _is_outdated(tick, elections):
    known = bisect_left(elections, tick["at_s"], key=itemgetter("at_s"))
    return known > 0 and tick["epoch"] < int(elections[known - 1].get("epoch", 0))


def _uncovered_s(began_s, ended_s, causes):
    uncovered_s, covered_until_s = 0.0, began_s
    for cause in sorted(causes):
        uncovered_s += max(0.0, cause.began_s - covered_until_s)
        covered_until_s = max(covered_until_s, cause.ended_s + cause.then_s)
    return uncovered_s + max(0.0, ended_s - covered_until_s)


def _outages(by_kind, wanted):
    """Yield the causes that lie with the servers, or with the way to them."""
    ttl_s = wanted["lock_ttl_s"]
    for line in by_kind["outage"]:
        quarantine_s = wanted["quarantine_s"] if line["forgets"] else 0.0
        yield _Cause(line["began_s"], line["at_s"], recovery_s(ttl_s, quarantine_s))
    for line in by_kind["stalled"]:
        if "node" not in line:  # the process of the proxies
            yield _Cause(line["began_s"], line["at_s"], election_s(ttl_s))
    # A restarted server does not vote until a lock that it may have forgotten has expired.
    down = [
        (line["began_s"], line["at_s"] + line["forgets"] * (ttl_s + 2 * _UPTIME_ERROR_S), line)
        for line in by_kind["lock outage"]
    ]
    for began_s, _, _ in down:
        yield _Cause(began_s, began_s, election_s(ttl_s))
    for (_, until_s, first), (began_s, ended_s, second) in combinations(down, 2):
        if first["server"] != second["server"] and began_s < until_s:
            yield _Cause(began_s, min(until_s, ended_s), election_s(ttl_s))


def _troubles_of_masters(lines, elections):
    """Yield the moments from which a node that had the lock could not use it."""
    troubles, cuts = defaultdict(list), defaultdict(list)  # node -> (from, until); node -> from
    for line in lines:
        at_s = line["at_s"]
        match line["kind"]:
            case "point" if line["name"] in _WITH_THE_LOCK:
                yield at_s
            case "point" | "ended" | "stopping":
                troubles[line["node"]].append((at_s, at_s))
            case "stalled" if "node" in line:
                troubles[line["node"]].append((line["began_s"], at_s))
            case "cut":
                cuts[line["node"]].append(at_s)
            case "healed":
                troubles[line["node"]].append((cuts[line["node"]].pop(), at_s))
    for elected, replaced in pairwise([*elections, {"at_s": inf}]):
        during = [
            max(began_s, elected["at_s"])
            for began_s, ended_s in troubles[elected["by"]]
            if began_s < replaced["at_s"] and elected["at_s"] <= ended_s
        ]
        yield from during


def _without_candidates(lines):
    """Yield the times in which every node with the job was down, cut off or not serving."""
    with_job, serving, cuts, since_s = {}, set(), defaultdict(int), None
    for line in lines:
        match line["kind"]:
            case "has job":
                with_job[line["start"]] = line["node"]
            case "operates" | "operation" if line["start"] in with_job:
                serving.add(line["start"])
            case "suspended":
                serving.discard(line["start"])
            case "ended" | "stopping":
                serving.discard(line["start"])
                with_job.pop(line["start"], None)
            case "cut" | "healed":
                cuts[line["node"]] += 1 if line["kind"] == "cut" else -1
            case _:
                continue
        if all(cuts[with_job[start]] for start in serving):
            since_s = line["at_s"] if since_s is None else since_s
        elif since_s is not None:
            yield since_s, line["at_s"]
            since_s = None
