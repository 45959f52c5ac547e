"""Metrics of the cluster and of one node, in the text format of Prometheus.

Every node exports its own state, the cluster record, the blockers and the verdict; see
`recent_report.py` for how often it reads the store for those. An exporter is no node, so it exports
only what concerns the cluster. The members are counted only by it and by the master, so that a sum
over all nodes counts each once.

Ages are exported in seconds, so an alert needs only one comparison, as for a forgotten hold.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Self, TypeVar

from prometheus_client import CollectorRegistry
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
)
from prometheus_client.exposition import generate_latest
from prometheus_client.metrics_core import Metric

from peerupgrade.adapters.ports import Traffic
from peerupgrade.api.node_view import NodeView
from peerupgrade.api.recent_report import AgedReport
from peerupgrade.base.telemetry.measurements import Durations, Measurements
from peerupgrade.base.wording.described import Described
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.values import State
from peerupgrade.core.explain.node_status import NodeStatus
from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model import groups
from peerupgrade.core.model.holders import holds_of
from peerupgrade.core.model.member import HealthState, JobState, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.reasons import node_reasons
from peerupgrade.core.rollout.progress import rollout_states

_Label = TypeVar("_Label", bound=str)
_WITHOUT_MASTER = (node_reasons.no_master.code, node_reasons.store_refuses.code)


class MetricName(Described):
    """The Prometheus metrics: each one's name without `peerupgrade_`, meaning and labels."""

    labels: tuple[str, ...]

    def __new__(cls, value: str, meaning: str, *labels: str) -> Self:
        """Create a member of the enumeration from a metric's name, help text and label names."""
        name = str.__new__(cls, value)
        name._value_ = value
        name.meaning, name.labels = meaning, labels
        return name

    NODE_READY = "node_ready", "1 if this node operates."
    NODE_MASTER = "node_master", "1 if this node is the master."
    NODE_INFO = "node_info", "Versions of this node.", "name", "installed", "operating"
    PROGRAM_HEALTHY = "program_healthy", "1 if this node's program runs and fails no health check."
    PROGRAM_RESTARTS = (
        "program_restarts_total",
        "Unexpected exits of the program since the agent started.",
    )
    JOB_WORKS = (
        "master_job_works",
        "1 if a master job runs or has returned on this node, or for an exporter on any node; 0 if"
        " not, or if it keeps failing.",
        "name",
    )
    JOB_AGE = (
        "master_job_age_seconds",
        "Seconds since a master job on this node began to be running, failing or returned.",
        "name",
        "state",
    )
    STORE_ANSWERS = "store_answers", "1 if the store answers this node or exporter."
    STORE_REQUEST = (
        "store_request_seconds",
        "Duration of requests to the store, failed ones included.",
        "request",
    )
    LOCK_REQUEST = (
        "lock_request_seconds",
        "Duration of requests to the lock servers; server 0 is the store.",
        "server",
    )
    PERSIST = "persist_seconds", "Duration of saves of this node's own state."
    CALLBACK = (
        "callback_seconds",
        "Duration of the program's callbacks for a new operating version.",
    )
    STEP = "step_seconds", "Duration of the steps of this node's upgrades.", "step"
    GUARDED = "guarded_operations", "Guarded operations of the program in progress."
    CONVERTED = (
        "converted_records_total",
        "Records that this node has converted.",
        "collection",
    )
    GOSSIP_NODES = "gossip_nodes", "Nodes by state, as this node's gossip sees them.", "state"
    PACKETS_SENT = "gossip_packets_sent_total", "Gossip packets sent."
    BYTES_SENT = "gossip_sent_bytes_total", "Bytes of the gossip packets sent."
    PACKETS_RECEIVED = "gossip_packets_received_total", "Gossip packets received and accepted."
    PACKETS_UNSENT = (
        "gossip_packets_unsent_total",
        "Gossip packets that could not be sent, by reason.",
        "reason",
    )
    PACKETS_REFUSED = (
        "gossip_packets_refused_total",
        "Received gossip packets that were refused, by reason.",
        "reason",
    )
    EXPORTER_INFO = "exporter_info", "The cluster that an exporter reports on.", "cluster"
    VERDICT = (
        "verdict",
        "1 for the state that `status` shows, and 0 for the others: well, in_progress, waiting,"
        " stopped, degraded, action_needed or unknown.",
        "state",
    )
    REPORT_AGE = (
        "report_age_seconds",
        "Seconds since the verdict and the blockers were read from the store.",
    )
    MASTER_PRESENT = (
        "master_present",
        "1 if the cluster has a master. Absent without the store, or if there are no members.",
    )
    CLUSTER_INFO = "cluster_info", "Versions of the cluster.", "acting", "data"
    SETTLED = "settled", "1 if every member has confirmed the acting version."
    BLOCKER_AGE = (
        "blocker_age_seconds",
        "Seconds since the oldest blocker of each code appeared.",
        "code",
    )
    AGE = (
        "age_seconds",
        "Seconds since a hold or pause was set, or since the upgrade started.",
        "what",
        "by",
    )
    MEMBERS = (
        "members",
        "Members by membership state. Only from the master or an exporter.",
        "membership",
    )
    MEMBERS_INSTALLED = (
        "members_installed",
        "Members by installed version. Only from the master or an exporter.",
        "installed",
    )
    ROLLOUT_MEMBERS = (
        "rollout_members",
        "Members of the rollout by state. Only from the master or an exporter.",
        "state",
    )


def metrics_text(view: NodeView, recent: AgedReport | None = None) -> str:
    """Return a node's metrics for Prometheus.

    Without a `recent` report, a node other than the master knows only its own blockers.
    """
    status, own, gossip = view.status(), view.cached_report(), view.gossip()
    return _text(
        *_node(status),
        *_jobs(status, own),
        *_cluster(own, status.record),
        *_assessed(recent or AgedReport(own, 0.0), gossip),
        *_measured(*view.measurements()),
        *_gossip(gossip, view.traffic()),
    )


def exporter_text(view: NodeView, recent: AgedReport | None) -> str:
    """Return the metrics of a cluster that `view` looks at without being a member.

    None of them describes the exporter as a node, which would count as one that does not operate.
    """
    aged = recent or AgedReport(view.cached_report(), 0.0)
    report = aged.report
    # A job that waits counts as not working, as on a node. The alert allows it some minutes.
    works = [
        ([job.name], float(isinstance(job.state, JobState) and not job.needs_operator))
        for job in (report.jobs if report.live else ())
    ]
    return _text(
        _labelled(MetricName.EXPORTER_INFO, [([view.cluster], 1.0)]),
        *_cluster(report, None, needs_master=bool(report.snapshot and report.snapshot.members)),
        *_assessed(aged, None),
        _labelled(MetricName.JOB_WORKS, works),
    )


def _text(*families: Metric) -> str:
    registry = CollectorRegistry()
    registry.register(_Collector(families))
    return generate_latest(registry).decode()


class _Collector:
    """Hands ready-made metrics to a `prometheus_client` registry."""

    def __init__(self, families: Iterable[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        return self._families


def _node(status: NodeStatus) -> Iterator[Metric]:
    yield _gauge(MetricName.NODE_READY, float(status.ready))
    yield _gauge(MetricName.NODE_MASTER, float(bool(status.epoch)))
    versions = (status.name, status.installed, status.operating or "")
    yield _labelled(MetricName.NODE_INFO, [(versions, 1.0)])
    if status.health is not None:
        healthy = float(status.health.state is HealthState.HEALTHY)
        yield _gauge(MetricName.PROGRAM_HEALTHY, healthy)
        yield _counter(MetricName.PROGRAM_RESTARTS, {"": status.health.restarts})


def _assessed(aged: AgedReport, gossip: GossipView | None) -> Iterator[Metric]:
    state = assess(aged.report, gossip).verdict.state
    yield _labelled(MetricName.VERDICT, [([one], float(one is state)) for one in State])
    yield _blocker_ages(aged.report)
    yield _gauge(MetricName.REPORT_AGE, aged.age_s)


def _cluster(
    report: ClusterReport, own_record: ClusterRecord | None, *, needs_master: bool = True
) -> Iterator[Metric]:
    yield _gauge(MetricName.STORE_ANSWERS, float(report.live))
    if report.live and needs_master:
        is_missing = any(blocker.code in _WITHOUT_MASTER for blocker in report.blockers)
        yield _gauge(MetricName.MASTER_PRESENT, float(not is_missing))
    snapshot = report.snapshot
    record = snapshot.record if snapshot is not None else own_record
    if record is not None:
        yield from _record(record, report.now_ms)
    if snapshot is not None:
        yield from _members(snapshot)


def _jobs(status: NodeStatus, report: ClusterReport) -> Iterator[Metric]:
    """Build the metrics of this node's jobs. The master adds those that only other members have."""
    names = sorted({*status.jobs, *(job.name for job in report.jobs)})
    working = {run.name for run in status.job_runs if run.state is not JobState.FAILING}
    works = [([name], float(name in working)) for name in names]
    ages = [([run.name, run.state], _age_s(run.since_ms, report.now_ms)) for run in status.job_runs]
    if names:
        yield _labelled(MetricName.JOB_WORKS, works)
        yield _labelled(MetricName.JOB_AGE, ages)


def _measured(measured: Measurements, guarded: int) -> Iterator[Metric]:
    yield _histogram(MetricName.STORE_REQUEST, measured.store)
    yield _histogram(MetricName.LOCK_REQUEST, measured.lock)
    yield _histogram(MetricName.PERSIST, {"": measured.persist})
    yield _histogram(MetricName.CALLBACK, {"": measured.callbacks})
    yield _histogram(MetricName.STEP, measured.steps)
    yield _gauge(MetricName.GUARDED, guarded)
    yield _counter(MetricName.CONVERTED, measured.converted)


def _gossip(gossip: GossipView | None, traffic: Traffic | None) -> Iterator[Metric]:
    if gossip is None or traffic is None:
        return
    states = Counter(gossip.not_alive.values())
    states[Condition.ALIVE] = len(gossip.sightings) - len(gossip.not_alive)
    yield _labelled(MetricName.GOSSIP_NODES, [([state], states[state]) for state in Condition])
    yield _counter(MetricName.PACKETS_SENT, {"": traffic.sent})
    yield _counter(MetricName.BYTES_SENT, {"": traffic.sent_bytes})
    yield _counter(MetricName.PACKETS_RECEIVED, {"": traffic.received})
    yield _counter(MetricName.PACKETS_UNSENT, traffic.unsent)
    yield _counter(MetricName.PACKETS_REFUSED, traffic.refused)


def _record(record: ClusterRecord, now_ms: int) -> Iterator[Metric]:
    yield _labelled(MetricName.CLUSTER_INFO, [([record.acting or "", record.data or ""], 1.0)])
    yield _gauge(MetricName.SETTLED, float(record.is_settled))
    yield _ages(record, now_ms)


def _members(snapshot: Snapshot) -> Iterator[Metric]:
    states = groups.by_membership(snapshot)
    by_state = [([state], len(states.get(state, ()))) for state in MembershipState]
    yield _labelled(MetricName.MEMBERS, by_state)
    by_version = [([version.text], len(names)) for version, names in groups.by_installed(snapshot)]
    yield _labelled(MetricName.MEMBERS_INSTALLED, sorted(by_version))
    if (in_rollout := rollout_states(snapshot)) is not None:
        samples = [([state], count) for state, count in sorted(in_rollout.items())]
        yield _labelled(MetricName.ROLLOUT_MEMBERS, samples)


def _blocker_ages(report: ClusterReport) -> Metric:
    since_ms = defaultdict[str, list[int]](list)
    for blocker in report.blockers:
        since_ms[blocker.code].append(blocker.since_ms)
    by_code = [
        ([code], _age_s(min(filter(None, moments), default=0), report.now_ms))
        for code, moments in sorted(since_ms.items())
    ]
    return _labelled(MetricName.BLOCKER_AGE, by_code)


def _ages(record: ClusterRecord, now_ms: int) -> Metric:
    """Build the metric that says how long the current upgrade, pauses and hold have lasted."""
    rollout = record.rollout
    # One sample for each owner, with the oldest of their holds.
    orders = {("hold", hold.by): hold for hold in reversed(holds_of(record))}
    pauses = {"data_pause": record.pause, "rollout_pause": rollout.pause if rollout else None}
    for what, pause in pauses.items():
        if pause is not None:
            orders[what, pause.by] = pause
    samples = [(list(labels), _age_s(order.at_ms, now_ms)) for labels, order in orders.items()]
    if record.upgrade is not None:
        samples.append((["upgrade", ""], _age_s(record.upgrade.started_at_ms, now_ms)))
    return _labelled(MetricName.AGE, samples)


def _age_s(since_ms: int, now_ms: int) -> float:
    """Return the seconds from `since_ms` to `now_ms`, or 0 if the start is unknown."""
    return max(0, now_ms - since_ms) / 1000 if since_ms else 0.0


def _gauge(name: MetricName, value: float) -> Metric:
    return GaugeMetricFamily(f"peerupgrade_{name}", name.meaning, value=value)


def _counter(name: MetricName, values: Mapping[_Label, int]) -> Metric:
    """Build a counter from its values by label; a metric without a label uses the key ""."""
    family = CounterMetricFamily(f"peerupgrade_{name}", name.meaning, labels=name.labels)
    for label, value in values.items():
        family.add_metric([str(label)] if name.labels else [], value)
    return family


def _histogram(name: MetricName, values: Mapping[str, Durations]) -> Metric:
    """Build a histogram from durations by label; a metric without a label uses the key ""."""
    family = HistogramMetricFamily(f"peerupgrade_{name}", name.meaning, labels=name.labels)
    for label, durations in values.items():
        buckets = list(durations.buckets())
        family.add_metric([str(label)] if name.labels else [], buckets, durations.total_s)
    return family


def _labelled(name: MetricName, samples: Iterable[tuple[Iterable[object], float]]) -> Metric:
    family = GaugeMetricFamily(f"peerupgrade_{name}", name.meaning, labels=name.labels)
    for given, value in samples:
        family.add_metric(list(map(str, given)), value)
    return family
