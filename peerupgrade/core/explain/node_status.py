"""The state of one node, and why it does not operate. It is derived from the node's own state."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.membership.serving import serving_behaviour
from peerupgrade.core.messages.replies import Failed, Refused
from peerupgrade.core.model import advised
from peerupgrade.core.model.member import Health, JobRun
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.snapshot import Snapshot, has_rollout
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Way, fix, install, start, wait
from peerupgrade.core.node import NodeCore
from peerupgrade.core.reasons import node_reasons as reasons
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.reasons.member_reasons import callback_failed, suspended
from peerupgrade.core.refusals import (
    VERSION_RULES,
    removed_message,
    replaced_message,
    scheme_message,
    version_message,
)

_HEARTBEAT_MISSING_S = 10.0


class NodeStatus(Struct, frozen=True):
    """The state of a node at one moment.

    Its versions are objects that can be ordered, and never equal a string. Write
    `str(status.acting) == "1.0"`, or use `node.acting`, which is a string.

    Attributes:
        installed, lowest: The installed release, and the oldest version that it supports.
        acting: The acting version as this node knows it; None before the cluster has formed.
        operating: The version that this node behaves as; None while it does not operate.
        reason: Why the node does not operate.
        rule: The rule by which the store keeps the node from operating; otherwise "".
        provisional: The next version, while its behaviour is on for a trial period.
        epoch: A number that grows with each new master; 0 unless this node is the master.
        store_failure: Why the last request to the store failed; "" if it succeeded.
        since_heartbeat_s: Seconds since the last heartbeat of a master; None if there was none.
        failure: Why the program's callbacks failed in the last switch of versions; "" if they
            succeeded.
        switching: The version whose callbacks are running.
        suspended_s, store_unreachable_s, quorum_lost_s: For how many seconds the node has been
            suspended, cut off from the store, and short of lock servers.
        quorum_lost: Whether too few lock servers answered in the last attempt to elect a master.
        address: The address of this node, as it is shown to others.
        refusal: The last refusal to admit this node. It is kept until the node operates.
        health: The health of the program; None if it is not monitored.
        unconfirmed: Whether the program runs although the store has not confirmed the node yet.
        stays_available: Whether the program keeps serving although the node does not operate. Only
            ephemeral nodes, which come and go in containers, allow that.
        keeps_program: Whether the program may keep running while the node is upgraded.
        jobs: The names of the program's master jobs.
        job_runs: The state of each job that this node runs as the master.
    """

    name: str
    state: NodeState
    reason: str
    rule: str
    installed: Version
    lowest: Version
    operating: Version | None
    acting: Version | None
    incarnation: int
    epoch: int
    record: ClusterRecord | None
    store_failure: str
    quorum_lost: bool
    failure: str
    step_failure: str
    since_heartbeat_s: float | None
    suspended_s: float
    store_unreachable_s: float
    quorum_lost_s: float
    switching: Version | None = None
    address: str = ""
    refusal: Refused | None = None
    schemes: tuple[str, str] = ("", "")  # the node's own and the cluster's, see `Scheme.text`
    health: Health | None = None
    provisional: Version | None = None
    unconfirmed: bool = False
    keeps_program: bool = False
    stays_available: bool = False
    jobs: tuple[str, ...] = ()
    job_runs: tuple[JobRun, ...] = ()

    @property
    def ready(self) -> bool:
        """True while the node's program should get requests.

        That is while the cluster has admitted the node, and the node has a version to behave as. A
        node with `ephemeral = true` also stays ready while it cannot renew its membership, as
        during an outage of the store.
        """
        return self.operating is not None or self.stays_available


def node_status(node: NodeCore, now: float) -> NodeStatus:
    """Return the status of a node; `now` is the time on its own clock."""
    membership, mastership = node.membership, node.mastership
    record, seen_s = membership.newest_record, mastership.master_seen_s
    seen = membership.view.record if membership.view is not None else None
    is_available = node.config.ephemeral and serving_behaviour(membership, now) is not None
    is_available &= membership.switch.has_operated or membership.store_failed_s is not None
    health = membership.health
    if health is not None:  # the metric counts the restarts of all releases, and without delay
        health = replace(health, restarts=node.prober.restarts)
    return NodeStatus(
        name=node.config.id,
        state=membership.state,
        reason=membership.reason,
        rule=membership.rule,
        installed=membership.config.installed,
        lowest=membership.config.lowest,
        operating=membership.operating,
        acting=record.acting if record else None,
        incarnation=membership.incarnation,
        epoch=mastership.epoch,
        record=record,
        store_failure=membership.store_failure,
        quorum_lost=mastership.quorum_lost_since_s is not None,
        failure=membership.failure,
        switching=membership.switch.switching,
        step_failure=node.master.hooks.failure,
        since_heartbeat_s=None if seen_s is None else max(0.0, now - seen_s),
        suspended_s=now - membership.state_since_s,
        store_unreachable_s=_since(now, membership.store_failed_s),
        quorum_lost_s=_since(now, mastership.quorum_lost_since_s),
        address=membership.config.address,
        refusal=membership.refusal,
        schemes=(membership.config.scheme, seen.scheme if seen is not None else ""),
        health=health,
        provisional=membership.provisional,
        unconfirmed=membership.is_unconfirmed,
        keeps_program=membership.is_program_kept,
        stays_available=is_available and membership.operating is None,
        jobs=membership.process.jobs,
        job_runs=tuple(run for run in membership.process.runs or () if not run.until_ms),
    )


def _since(now: float, began_s: float | None) -> float:
    return 0.0 if began_s is None else max(0.0, now - began_s)


def _ago(now_ms: int, seconds: float) -> int:
    return now_ms - round(seconds * 1000)


def local_blockers(
    status: NodeStatus,
    now_ms: int,
    store_answers: bool,
    refusal: Failed | None = None,
    locks: Sequence[Failed] = (),
    *,
    lock_ttl_s: float = 0.0,
) -> list[Blocker]:
    """Return the blockers that only this node knows: lost connections, or its suspension.

    Args:
        status: The status of this node.
        now_ms: The time on the store's clock, or else on this machine's.
        store_answers: Whether the store answers this node.
        refusal: The error of a store that answers but refuses to work.
        locks: The errors of the lock servers that did not vote last time.
        lock_ttl_s: The lifetime of the master's lock, in which it sends three heartbeats.
    """
    blockers = []
    if refusal is not None:
        since_ms = _ago(now_ms, status.store_unreachable_s)
        blockers.append(reasons.store_refuses(status.name, refusal, since_ms))
    elif not store_answers:
        since_ms = _ago(now_ms, status.store_unreachable_s)
        blockers.append(reasons.store_unreachable(status.name, status.store_failure, since_ms))
    heartbeat_age_s = status.since_heartbeat_s
    if refusal is None and status.quorum_lost and not status.epoch:  # a master asks again in time
        blockers.append(reasons.no_quorum(status.name, locks, _ago(now_ms, status.quorum_lost_s)))
    elif (
        refusal is None
        and store_answers
        and (heartbeat_age_s is None or heartbeat_age_s > max(_HEARTBEAT_MISSING_S, lock_ttl_s))
    ):
        since_ms = _ago(now_ms, heartbeat_age_s) if heartbeat_age_s is not None else 0
        blockers.append(reasons.no_master(status.name, heartbeat_age_s, since_ms))
    waits = status.state in (NodeState.STARTING, NodeState.STOPPED) and not status.unconfirmed
    if not status.ready and not waits:
        since_ms = _ago(now_ms, status.suspended_s)
        if status.failure:
            blockers.append(callback_failed(status.name, status.acting, status.failure, since_ms))
        else:
            evidence, remedy = _suspended_text(status, store_answers)
            if refusal is not None:
                remedy = fix("fix the store; the node then continues by itself")
            blockers.append(suspended(status.name, evidence, remedy, since_ms))
    return blockers


def for_visitor(own: list[Blocker], snapshot: Snapshot) -> list[Blocker]:
    """Adapt the problem "no master" for a command that reads the store without a running node.

    `own` lists what blocks an upgrade, as seen by the command's temporary node, and the adapted
    list is returned. A temporary node cannot become master, so the advice to start a real node is
    added. If the cluster has no members, such as a service that is scaled to zero, it needs no
    master unless a rollout is open, and the problem is dropped.
    """
    corrected = []
    for blocker in own:
        if blocker.code is not reasons.no_master.code:
            corrected.append(blocker)
        elif snapshot.members or has_rollout(snapshot):
            ways = (start(words="if no node runs, start one"), *blocker.ways)
            evidence = blocker.evidence
            if all(member.has_lease_ended(snapshot.now_ms) for member in snapshot.members.values()):
                evidence = "there is no master, and the leases of all members have ended"
            corrected.append(replace(blocker, evidence=evidence, ways=ways))
    return corrected


def _suspended_text(status: NodeStatus, store_answers: bool) -> tuple[str, Way]:
    """Return why the node does not operate, and the remedy."""
    name, rule, record = status.name, status.rule, status.record
    if status.switching is not None:
        return (
            f"{name} does not operate yet: its callbacks for {status.switching} are running",
            wait("wait until they have ended; if one hangs, check the program's log"),
        )
    evidence, acting = f"{name} does not operate: {status.reason}", status.acting
    # A restart would not admit it any sooner, and would stop a program that still serves.
    way = wait("wait: it keeps requesting admission by itself")
    if status.state is NodeState.EXCLUDED:
        way = start(name, words="start {nodes} again: it is admitted as a new incarnation")
    elif status.state is NodeState.AWAY:
        way = start(name, words="start {nodes} again, unless its program has asked for this")
    elif not store_answers:
        way = fix("start the store, or fix the network to it; the node then continues by itself")
    elif rule == Rule.NAME_TAKEN and status.refusal is not None:
        evidence, words = replaced_message(name, status.address, status.refusal.other)
        way = fix(words)
    elif rule == Rule.OTHER_SCHEME:
        evidence, words = scheme_message(f"{name} does not operate", *status.schemes)
        way = fix(words)
    elif rule == Rule.RELEASE_REMOVED:
        evidence, _ = removed_message(name, status.installed)
        way = wait("wait: it installs the last good release by itself")
    elif rule == Rule.FORMAT_MISSING:
        way = install(
            advised.A_WORKING_RELEASE, name, words="install a release with that format on {nodes}"
        )
    elif rule in VERSION_RULES:
        versions = (status.installed, status.lowest)
        evidence, way = version_message(rule, record, name, *versions, "does not operate")
    elif acting is not None and not status.lowest <= acting <= status.installed:
        way = install(acting, name, words=f"install a version on {{nodes}} that supports {acting}")
    return evidence, way
