"""Checks the invariants after every event that the explorer tries.

Theory of operation: an `Observer` sees everything, and keeps only what the invariants need, so that
situations reached in different ways can be equal. An observer is immutable. `judge` returns its
next state, or raises `ViolationError` if an invariant does not hold.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from peerupgrade.core.messages import requests
from peerupgrade.core.messages.replies import Admitted, Attached, Claimed, Done
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from tests.sim import invariants
from tests.sim.checks import judging
from tests.sim.explorer.fingerprint import CheckerState
from tests.sim.explorer.manual_cluster import Journal, ManualCluster, ServedRequest
from tests.sim.explorer.manual_host import Host


@dataclass(frozen=True, slots=True)
class Observer:
    """The history of an explored cluster, reduced to what the invariants need to know.

    Attributes:
        operated: For each node, the `acting_order` at which it last operated.
        members: The nodes that were admitted, and have neither left nor been excluded.
        forgotten: The members whose registration the store has lost.
        excluded: The token and the incarnation of every excluded process.
        held: Whether a hold is in force.
        lost: Whether the store has lost writes.
        converted: The highest version to which all shared data was ever declared converted.
        newest: The newest master's epoch, and the revision of its last decision.
        completed: The upgrades that were declared complete.
    """

    operated: Mapping[str, invariants.ActingOrder] = field(default_factory=dict)
    members: frozenset[str] = frozenset()
    forgotten: frozenset[str] = frozenset()
    excluded: frozenset[tuple[str, int]] = frozenset()
    held: bool = False
    lost: bool = False
    converted: Version | None = None
    newest: tuple[int, int] = (0, 0)
    completed: frozenset[str] = frozenset()

    @classmethod
    def of(cls, cluster: ManualCluster) -> Observer:
        """Create the checks' history from the present state of a cluster without faults."""
        record = cluster.store.state.record
        assert record is not None
        return cls(
            operated={
                node.id: (record.downgrades, node.version.key) for node in cluster.operating()
            },
            members=frozenset(cluster.store.state.members),
            converted=record.data,
            newest=(record.epoch, record.revision),
        )

    def checker_state(self, cluster: ManualCluster) -> CheckerState:
        """Return what this checker remembers, as values to hash with a cluster state."""
        of_hosts = {
            name: (str(self.operated.get(name)), name in self.members, name in self.forgotten)
            for name in cluster.hosts
        }
        completed = " ".join(sorted(self.completed))
        plain = (self.held, self.lost, str(self.converted), completed)
        return CheckerState(of_hosts, plain, (self.newest,))


def judge(cluster: ManualCluster, observer: Observer, journal: Journal) -> Observer:
    """Return the observer's state once it has seen the events in `journal`.

    Raise `ViolationError` if one of the events breaks an invariant.
    """
    for served in journal.served:
        observer = _after_request(cluster, observer, served)
    for name, effect in journal.operated:
        if effect.version is not None:
            observer = _after_switch(cluster.hosts[name], observer, effect.version)
    _check_moment(cluster, observer)
    return observer


def writes_lost(cluster: ManualCluster, observer: Observer) -> Observer:
    """Return the checker's record of the past, updated for a store that has just lost writes.

    The members that the store no longer lists are marked as forgotten. An operator's order that the
    acting version must not rise is still expected to apply if the store or any node's disk still
    has it.
    """
    records = [cluster.store.state.record, *(host.disk.record for host in cluster.hosts.values())]
    held = observer.held and any(record is not None and record.hold for record in records)
    forgotten = observer.members - frozenset(cluster.store.state.members)
    return replace(observer, held=held, lost=True, forgotten=forgotten)


def _check_moment(cluster: ManualCluster, observer: Observer) -> None:
    everyone, record = cluster.operating(), cluster.store.verified_record
    reachable = [
        node for node in everyone if not _is_cut_off(cluster.hosts[node.id], observer, cluster)
    ]
    judging.check_moment(record, everyone, reachable, reachable, observer.excluded)
    if record is not None:
        judging.require(
            invariants.data_readable(_oldest_format(cluster, observer, record), reachable)
        )
        collections = cluster.store.state.collections.values()
        formats = {parse_version(format_) for view in collections for format_ in view.counts}
        judging.require(invariants.no_newer_document(record, formats))


def _is_cut_off(host: Host, observer: Observer, cluster: ManualCluster) -> bool:
    """True if the store has forgotten this node, and the node cannot know that yet.

    This applies only to clusters without leases, from when the node is paused until its next answer
    from the store. The checks leave such a node out, because the cluster cannot wait for a node
    that it does not know. The node stops serving once it finds out.
    """
    forgotten = host.name in observer.forgotten and not cluster.config.lease_s
    return forgotten and host.paused_at_call is not None


def _oldest_format(
    cluster: ManualCluster, observer: Observer, record: ClusterRecord
) -> Version | None:
    """Return the oldest format that a shared document can have, or None if that is unknown.

    With a replica, data that was converted stays converted. Without one, a loss of writes can bring
    back any older format, so the result is None after such a loss.
    """
    if record.data is None:
        return None
    if not cluster.config.with_replica:
        return None if observer.lost else record.data
    return max(record.data, observer.converted or record.data)


def _after_switch(host: Host, observer: Observer, version: Version) -> Observer:
    # If both the disk and the store have lost the node's last version, the node may fall back.
    forgotten = host.disk_lost and observer.lost
    known = None if forgotten else observer.operated.get(host.name)
    reached = judging.check_operating(
        host.name, version, host.disk, known, store_lost=observer.lost
    )
    return replace(observer, operated={**observer.operated, host.name: reached})


def _after_request(cluster: ManualCluster, observer: Observer, served: ServedRequest) -> Observer:
    match served.request, served.reply:
        case requests.Commit() as request, Done():
            return _after_commit(observer, request.kind, served, cluster)
        case requests.Claim(), Claimed(epoch=epoch, view=view):
            assert view.record is not None
            if view.record is served.before:
                return observer  # the same mastership has claimed twice
            judging.require(invariants.commits_ascend(observer.newest, epoch, 0))  # a new epoch
            return replace(observer, newest=(epoch, view.record.revision))
        case requests.Admit(id=name) | requests.Attach(
            member=Member(id=name)
        ), Admitted() | Attached() if name in served.members:
            return replace(
                observer, members=observer.members | {name}, forgotten=observer.forgotten - {name}
            )
        case requests.Leave(id=name), Done():
            return replace(observer, members=observer.members - {name})
        case requests.Exclude(id=name), Done():
            tombstone = cluster.store.state.excluded[name]
            excluded = observer.excluded | {(tombstone.token, tombstone.incarnation)}
            return replace(observer, members=observer.members - {name}, excluded=excluded)
        case requests.SetHold(), Done():
            return replace(observer, held=True)
        case requests.ReleaseHold(), _ if served.after is not None and served.after.hold is None:
            # The hold is gone even if the reply warns that the replica has not confirmed that.
            return replace(observer, held=False)
        case _:
            return observer


def _after_commit(
    observer: Observer, kind: str, served: ServedRequest, cluster: ManualCluster
) -> Observer:
    before, record = served.before, served.after
    assert record is not None
    assert before is not None
    newest = (record.epoch, record.revision)
    judging.require(invariants.commits_ascend(observer.newest, *newest))
    held = observer.held and not (record.hold is None and before.hold is not None)
    converted = max(filter(None, (observer.converted, record.data)), default=None)
    if record.downgrades > before.downgrades:
        converted, held = record.data, record.hold is not None
    observer = replace(observer, newest=newest, held=held, converted=converted)
    judging.check_commit(before, record, held=held)
    if before.acting is not None and record.acting is not None and record.acting > before.acting:
        _check_raise(cluster, observer, record.acting, served.members)
        if kind == DecisionKind.RAISED:
            judging.require(invariants.last_node_is_judged(before, served.members))
    if kind != DecisionKind.COMPLETED:
        return observer
    completion = f"{record.acting}, {record.downgrades}"
    members = served.members.values()
    judging.check_completion(
        record, members, observer.completed, completion, store_lost=observer.lost
    )
    return replace(observer, completed=observer.completed | {completion})


def _check_raise(
    cluster: ManualCluster, observer: Observer, acting: Version, members: Mapping[str, Member]
) -> None:
    judging.require(invariants.no_raise_while_away(members.values()))
    running = {}
    # The cluster cannot wait for a forgotten member. If such a member operates, S1 notices.
    for name in observer.members - observer.forgotten:
        host, member = cluster.hosts[name], members.get(name)
        if host.node is not None and member is not None and member.token == host.disk.token:
            running[name] = host.installed
    judging.require(invariants.no_member_passed(acting, running))
