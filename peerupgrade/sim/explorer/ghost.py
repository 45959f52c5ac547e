"""Judges every event on a stage by the invariants.

Theory of operation: a `Ghost` is ghost state, the memory of an observer who sees everything. It has
only what the invariants need, so that situations reached in different ways can be equal. It is
immutable: `judge` returns the next one, or raises the invariant that does not hold.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from peerupgrade.core import invariants
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.effects import TurnStepOrder
from peerupgrade.core.messages.replies import Admitted, Attached, Claimed, Done
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.sim.checks import judging
from peerupgrade.sim.explorer.fingerprint import Remarks
from peerupgrade.sim.explorer.host import Host
from peerupgrade.sim.explorer.stage import Journal, ServedRequest, Stage


@dataclass(frozen=True, slots=True)
class Ghost:
    """The observer's memory.

    Attributes:
        operated: how far each node has come.
        members: nodes that were admitted, and have neither left nor been excluded.
        forgotten: members whose registration the store has lost.
        excluded: token and incarnation of every start that was excluded.
        held: a hold was acknowledged and not released.
        lost: the store has lost writes.
        converted: the highest data version that was ever committed.
        newest: the highest epoch, and the highest revision that was committed in it.
        completed: the upgrades that were called complete.
        ended: turn, step and attempt of every step of a node upgrade that has run.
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
    ended: frozenset[tuple[str, TurnStep, int]] = frozenset()

    @classmethod
    def of(cls, stage: Stage) -> Ghost:
        """Return the ghost state of a stage on which no fault has struck yet."""
        record = stage.store.state.record
        assert record is not None
        return cls(
            operated={node.id: (record.downgrades, node.version.key) for node in stage.operating()},
            members=frozenset(stage.store.state.members),
            converted=record.data,
            newest=(record.epoch, record.revision),
        )

    def remarks(self, stage: Stage) -> Remarks:
        """Return what the fingerprint of the stage must contain of this."""
        of_hosts = {
            name: (str(self.operated.get(name)), name in self.members, name in self.forgotten)
            for name in stage.hosts
        }
        completed = " ".join(sorted(self.completed))
        plain = (self.held, self.lost, str(self.converted), completed)
        return Remarks(of_hosts, plain, (self.newest,))


def judge(stage: Stage, ghost: Ghost, journal: Journal) -> Ghost:
    """Check what an event did, and return the next ghost state.

    Raises:
        ViolationError: an invariant does not hold.
    """
    for served in journal.served:
        ghost = _after_request(stage, ghost, served)
    for name, effect in journal.operated:
        if effect.version is not None:
            ghost = _after_switch(stage.hosts[name], ghost, effect.version)
    for name, order in journal.steps_begun:
        _check_step(stage, ghost, name, order)
    progress = [order.progress for _, order in journal.steps_done]
    ended = {(one.turn, one.step, one.attempt) for one in progress}
    _check_moment(stage, ghost)
    return replace(ghost, ended=ghost.ended | ended) if ended else ghost


def writes_lost(stage: Stage, ghost: Ghost) -> Ghost:
    """Return the ghost state after a failover, a restart or a flush that lost writes.

    A hold must come back if the copy had it or a member has it on its disk.
    """
    records = [stage.store.state.record, *(host.disk.record for host in stage.hosts.values())]
    held = ghost.held and any(record is not None and record.hold for record in records)
    forgotten = ghost.members - frozenset(stage.store.state.members)
    return replace(ghost, held=held, lost=True, forgotten=forgotten)


def _check_step(stage: Stage, ghost: Ghost, name: str, order: TurnStepOrder) -> None:
    """Check a step of a node upgrade that begins."""
    if order.check_only:
        return
    store, operating = stage.store, {node.id for node in stage.operating()}
    record = store.verified_record
    member = store.state.members.get(name) if record is not None else None
    judging.check_turn_step(name, order.progress, ghost.ended, member, operates=name in operating)
    if order.progress.step in (TurnStep.INSTALL, TurnStep.RESTART):
        rollout = store.state.record.rollout if store.state.record is not None else None
        running = {host.name for host in stage.hosts.values() if host.node is not None}
        down = (running - operating) | {name}
        budget = rollout.strategy.budget_for(len(store.state.members)) if rollout else len(down)
        judging.require(invariants.within_budget(down, budget))


def _check_moment(stage: Stage, ghost: Ghost) -> None:
    everyone, record = stage.operating(), stage.store.verified_record
    reachable = [node for node in everyone if not _is_cut_off(stage.hosts[node.id], ghost, stage)]
    judging.check_moment(record, everyone, reachable, reachable, ghost.excluded)
    if record is not None:
        judging.require(invariants.data_readable(_oldest_format(stage, ghost, record), reachable))
        collections = stage.store.state.collections.values()
        formats = {parse_version(format_) for view in collections for format_ in view.counts}
        judging.require(invariants.no_newer_record(record, formats))


def _is_cut_off(host: Host, ghost: Ghost, stage: Stage) -> bool:
    """True for a node of policy freeze that the store has forgotten, and that cannot learn it.

    No rule can protect it, because nothing in the store knows of it. It suspends once it learns.
    """
    forgotten = host.name in ghost.forgotten and not stage.config.lease_s
    return forgotten and host.slept_at_call is not None


def _oldest_format(stage: Stage, ghost: Ghost, record: ClusterRecord) -> Version | None:
    """Return the oldest format in which a record can be.

    With a replica, converted data stays converted. A single server that forgets acknowledged writes
    forgets converted data, too, and nothing protects from that.
    """
    if record.data is None:
        return None
    if not stage.config.with_replica:
        return None if ghost.lost else record.data
    return max(record.data, ghost.converted or record.data)


def _after_switch(host: Host, ghost: Ghost, version: Version) -> Ghost:
    forgotten = host.disk_lost and ghost.lost  # neither its disk nor the store can know
    known = None if forgotten else ghost.operated.get(host.name)
    reached = judging.check_operating(host.name, version, host.disk, known, store_lost=ghost.lost)
    return replace(ghost, operated={**ghost.operated, host.name: reached})


def _after_request(stage: Stage, ghost: Ghost, served: ServedRequest) -> Ghost:
    match served.request, served.reply:
        case requests.Commit() as request, Done():
            return _after_commit(ghost, request.kind, served, stage)
        case requests.Claim(), Claimed(epoch=epoch, view=view):
            assert view.record is not None
            if view.record is served.before:
                return ghost  # the same mastership has claimed twice
            judging.require(invariants.commits_ascend(ghost.newest, epoch, 0))  # a new epoch
            return replace(ghost, newest=(epoch, view.record.revision))
        case requests.Admit(id=name) | requests.Attach(
            member=Member(id=name)
        ), Admitted() | Attached() if name in served.members:
            return replace(
                ghost, members=ghost.members | {name}, forgotten=ghost.forgotten - {name}
            )
        case requests.Leave(id=name), Done():
            return replace(ghost, members=ghost.members - {name})
        case requests.Exclude(id=name), Done():
            tombstone = stage.store.state.excluded[name]
            excluded = ghost.excluded | {(tombstone.token, tombstone.incarnation)}
            return replace(ghost, members=ghost.members - {name}, excluded=excluded)
        case requests.SetHold(), Done():
            return replace(ghost, held=True)
        case requests.ReleaseHold(), _ if served.after is not None and served.after.hold is None:
            return replace(ghost, held=False)  # also when the answer says that it may be lost
        case _:
            return ghost


def _after_commit(ghost: Ghost, kind: str, served: ServedRequest, stage: Stage) -> Ghost:
    before, record = served.before, served.after
    assert record is not None
    assert before is not None
    newest = (record.epoch, record.revision)
    judging.require(invariants.commits_ascend(ghost.newest, *newest))
    held = ghost.held and not (record.hold is None and before.hold is not None)
    converted = max(filter(None, (ghost.converted, record.data)), default=None)
    if record.downgrades > before.downgrades:
        converted, held = record.data, record.hold is not None
    ghost = replace(ghost, newest=newest, held=held, converted=converted)
    judging.check_commit(before, record, held=held)
    if before.acting is not None and record.acting is not None and record.acting > before.acting:
        _check_raise(stage, ghost, record.acting, served.members)
    if kind != DecisionKind.COMPLETED:
        return ghost
    completion = f"{record.acting}, {record.downgrades}"
    members = served.members.values()
    judging.check_completion(record, members, ghost.completed, completion, store_lost=ghost.lost)
    return replace(ghost, completed=ghost.completed | {completion})


def _check_raise(
    stage: Stage, ghost: Ghost, acting: Version, members: Mapping[str, Member]
) -> None:
    judging.require(invariants.no_raise_while_away(members.values()))
    running = {}
    for name in ghost.members - ghost.forgotten:  # if a forgotten one operates, S1 notices
        host, member = stage.hosts[name], members.get(name)
        if host.node is not None and member is not None and member.token == host.disk.token:
            running[name] = host.installed
    judging.require(invariants.no_member_passed(acting, running))
