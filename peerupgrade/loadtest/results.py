"""The results of a load test with scenarios, as `-o json` prints them."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from math import ceil, inf
from typing import Literal

MOMENTS = ("heard", "switched", "confirmed")
# Even a few nodes compute for most of a raise. That is a bottleneck only if it takes this long.
_NOTABLE_MS = 25.0


@dataclass(frozen=True, slots=True)
class Times:
    """The times of all nodes in all raises, from the upgrade of the last node until one moment.

    A percentile is one of the samples, so with fewer than 100 of them, the 99th is the maximum.
    """

    samples: int
    median_ms: float
    p90_ms: float
    p99_ms: float
    max_ms: float

    @classmethod
    def of(cls, samples_ms: Sequence[float]) -> Times:
        """Summarise at least one sample."""
        ordered = sorted(samples_ms)
        p90_ms, p99_ms = (ordered[ceil(len(ordered) * rank / 100) - 1] for rank in (90, 99))
        return cls(len(ordered), statistics.median(ordered), p90_ms, p99_ms, ordered[-1])


@dataclass(frozen=True, slots=True)
class StoreLoad:
    """The load on the store's whole server, including that of any other clients.

    Attributes:
        duration_s: The time that was measured. For a raise, it ends with the last confirmation.
        commands_per_s: This includes the commands that scripts run inside the server.
        bytes_per_s: The bytes received and sent.
        cpu_share: The share of one processor that the server has used.
    """

    duration_s: float
    commands_per_s: float
    bytes_per_s: float
    cpu_share: float
    connections: int


@dataclass(frozen=True, slots=True)
class Raise:
    """The measurements of one raise.

    Attributes:
        times_ms: For `heard`, `switched` and `confirmed`, the time of each node that got there.
        struck: The nodes that the scenario's fault has hit.
        busy_ms: The longest time that one of the test's processes computed, or waited for a
            processor, until its nodes had switched.
        store_outage_ms: For how long the store was unreachable or unverified, since the previous
            raise had ended.
        elected_ms, returned_ms: When a killed master had a successor, and when the test had
            started it again.
    """

    version: str
    times_ms: Mapping[str, Mapping[str, float]]
    struck: Sequence[str]
    busy_ms: float
    store: StoreLoad | None
    store_outage_ms: float = 0.0
    elected_ms: float | None = None
    returned_ms: float | None = None


@dataclass(frozen=True, slots=True)
class Difference:
    """How the median time of a raise's slowest node differs from that of the baseline."""

    moment: str
    baseline_ms: float
    now_ms: float
    verdict: Literal["slower", "faster", "noise", "too few raises"]


@dataclass(slots=True)
class ScenarioResult:
    """The result of one scenario.

    Attributes:
        times: The summaries for `heard`, `switched` and `confirmed`.
        violations: A sentence for each failed check, which names the nodes.
        exceeded: A sentence for each of the caller's limits that was exceeded.
        is_machine_bound: Whether the test's own processors took most of the time of a raise.
    """

    name: str
    times: dict[str, Times] = field(default_factory=dict)
    violations: list[str] = field(default_factory=list)
    exceeded: list[str] = field(default_factory=list)
    differences: list[Difference] = field(default_factory=list)
    is_machine_bound: bool = False
    raises: list[Raise] = field(default_factory=list)

    def add(self, measured: Raise) -> None:
        """Add a raise, and bring the summaries up to date."""
        self.raises.append(measured)
        self.times = {
            moment: Times.of(samples) for moment in MOMENTS if (samples := self.samples_ms(moment))
        }
        busy_ms = statistics.median(one.busy_ms for one in self.raises)
        slowest_ms = statistics.median(self.slowest_ms("switched") or [inf])
        self.is_machine_bound = busy_ms > max(slowest_ms / 2, _NOTABLE_MS)

    def samples_ms(self, moment: str) -> list[float]:
        """Return the time of each node in each raise."""
        return [ms for one in self.raises for ms in one.times_ms.get(moment, {}).values()]

    def slowest_ms(self, moment: str) -> list[float]:
        """Return the time of the slowest node in each raise."""
        return [max(times.values()) for one in self.raises if (times := one.times_ms.get(moment))]

    def judge(self, max_median_ms: float | None, max_p99_ms: float | None) -> None:
        """Compare the times until a node has switched with the limits that are given."""
        if (times := self.times.get("switched")) is not None:
            self.exceeded = exceeded(times, max_median_ms, max_p99_ms)


@dataclass(slots=True)
class Conditions:
    """The circumstances of a run.

    Attributes:
        processes: The processes on each host that shared the nodes.
        hosts: The names of the hosts; empty if all nodes ran on the machine of the command.
        store: The store without its credentials, or "" for a server that the test has started.
        settings: The settings of the nodes that concern a raise.
        round_trip_ms: The time of a PING from the machine of the command to the store.
        clock_offsets_ms: How far the monotonic clock of each host was ahead of the command's.
        clock_error_ms: The largest error of a time that remains after correcting those offsets.
        other_settings: The names of the user's settings that the test has replaced or ignored.
        adds_gossip: Whether the test's nodes gossip although the user's own would not do so between
            machines.
    """

    release: str
    began: str
    nodes: int
    processes: int
    hosts: Sequence[str]
    store: str
    settings: Mapping[str, str]
    state_in_memory: bool = False
    round_trip_ms: float = 0.0
    clock_offsets_ms: dict[str, float] = field(default_factory=dict)
    clock_error_ms: float = 0.0
    other_settings: Sequence[str] = ()
    adds_gossip: bool = False
    is_store_anonymous: bool = False


@dataclass(slots=True)
class ScenarioResults:
    """The results of a run. If it ended early, `is_complete` is false, and `cause` says why.

    `warnings` are those of `peerupgrade doctor` about the user's servers.
    """

    conditions: Conditions
    is_complete: bool = False
    cause: str = ""
    warnings: list[str] = field(default_factory=list)
    store_at_rest: StoreLoad | None = None
    scenarios: list[ScenarioResult] = field(default_factory=list)


def exceeded(times: Times, max_median_ms: float | None, max_p99_ms: float | None) -> list[str]:
    """Return a sentence for each of the limits that is given and exceeded."""
    limits = (
        ("median", times.median_ms, max_median_ms),
        ("99th percentile", times.p99_ms, max_p99_ms),
    )
    return [
        f"The {name} is {took_ms:.1f} ms, which is above the limit of {limit_ms:g} ms."
        for name, took_ms, limit_ms in limits
        if limit_ms is not None and took_ms > limit_ms
    ]
