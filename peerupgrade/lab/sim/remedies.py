"""Simulates operators who, once the faults have stopped, do what `peerupgrade why` advises."""

from __future__ import annotations

from collections.abc import Collection

from peerupgrade.core.calendar.windows import ALWAYS
from peerupgrade.core.explain.why import find_blockers
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import requests
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.reasons import data_reasons, member_reasons, rollout_reasons
from peerupgrade.core.reasons.codes import Blocker
from peerupgrade.core.rollout.commands import AbortRollout, ChangeRollout, ResumeRollout, RetryNode
from peerupgrade.core.rollout.turns import installs_version
from peerupgrade.lab.sim.machines.application import COLLECTION
from peerupgrade.lab.sim.machines.machine import Machine
from peerupgrade.lab.sim.world import World

_OTHERS_MS = 15_000
_GONE = (
    member_reasons.not_attached.code,
    member_reasons.unresponsive.code,
    member_reasons.not_confirmed.code,
    member_reasons.away.code,
    member_reasons.older_version.code,
)


def current_blockers(world: World) -> list[Blocker]:
    """Return the reasons why the simulated upgrade waits, as `peerupgrade why` lists them."""
    reply = world.execute(requests.ReadSnapshot(), "operator")
    assert isinstance(reply, SnapshotRead)
    return find_blockers(reply.snapshot, reply.snapshot.now_ms)


def help_out(world: World) -> None:
    """Do once what a careful operator would do to get the simulated upgrade finished.

    That is to fix each reason why the upgrade waits, to start stopped nodes, and to upgrade the
    others by one release.
    """
    record = world.store.state.record
    if record is not None and record.hold is not None:
        world.execute(requests.ReleaseHold("operator"), "operator")
    _end_long_rollout(world)
    _return_slots(world)
    # What a node itself says is newer than what is known about the one that ran before it.
    refused = {name for name, machine in world.machines.items() if _is_refused(machine)}
    for blocker in current_blockers(world):
        _remove(world, blocker, refused)
    newest = max((machine.version for machine in world.machines.values()), default=0)
    for machine in world.machines.values():
        if machine.paused(world.agenda.now_s) or _is_upgrading(world, machine):
            continue
        if machine.name in refused:
            _follow_refusal(world, machine)
        else:
            _maintain(world, machine, newest)


def _end_long_rollout(world: World) -> None:
    """Abort a rollout that restarts or downgrades the nodes, if it has run for too long.

    Otherwise the simulation could run out of time before its final upgrade to the newest release.
    """
    record, now_ms = world.store.state.record, world.store.now_ms(world.agenda.now_s)
    rollout = record.rollout if record is not None else None
    if rollout is None or rollout.kind.can_be_rolled_back:
        return
    if now_ms > rollout.started_at_ms + _OTHERS_MS:
        world.command(AbortRollout("operator"))


def _remove(world: World, blocker: Blocker, refused: Collection[str]) -> None:
    """Do what an operator is advised to do about one reason why the upgrade waits.

    `refused` names the nodes that the cluster has refused to admit. For those, the advice in the
    refusal takes precedence, and the caller follows it.
    """
    match blocker.code:
        case code if code in _GONE:
            _exclude_old_self(world, blocker.subject)
        case member_reasons.too_new.code:
            _exclude_old_self(world, blocker.subject)
            if blocker.subject not in refused:
                _install_older(world, blocker.subject)
        case data_reasons.too_old.code:
            _install_older(world, blocker.subject)
        case data_reasons.too_new.code:
            _install_newer(world, blocker.subject)
        case member_reasons.program_unhealthy.code if _is_spoiled(world, blocker.subject):
            _restart(world, blocker.subject)
        case rollout_reasons.drained.code if blocker.subject in refused:
            pass  # what the node says is followed below; a restart would lose it
        case rollout_reasons.step_manual.code if blocker.subject in refused and not _is_upgrading(
            world, world.machines[blocker.subject]
        ):
            _exclude_old_self(world, blocker.subject)  # its agent has ended, and has said why
        case data_reasons.parked.code:
            world.execute(requests.Resolve(COLLECTION, "", "retry", "operator"), "operator")
        case _:
            _help_rollout(world, blocker)


def _is_refused(machine: Machine) -> bool:
    membership = machine.node.membership if machine.node is not None else None
    return membership is not None and (
        membership.refusal is not None or membership.state is NodeState.EXCLUDED
    )


def _maintain(world: World, machine: Machine, newest: int) -> None:
    """Upgrade a machine by one release if the cluster is ready for that, as an operator would.

    Otherwise start its node if it is stopped, or restart it if it does not run the installed
    release. No machine is upgraded beyond `newest`, an index into the simulation's list of
    releases.
    """
    node, record = machine.node, world.store.state.record
    acting = record.acting if record is not None else None
    rollout = record.rollout if record is not None else None
    # A rollback or downgrade would remove a newly installed release again.
    returning = rollout is not None and (
        rollout.phase is RolloutPhase.ROLLING_BACK
        or rollout.kind is RolloutKind.DOWNGRADE
        or machine.name in rollout.rolling_back
    )
    installed = world.versions[machine.version]
    at_acting = acting is not None and installed <= acting
    is_too_old = acting is not None and installed < acting  # it is down, and others may wait for it
    complete = record is not None and record.data == record.acting
    may_upgrade = is_too_old or (complete and not returning)
    if machine.version < newest and may_upgrade and (node is None or at_acting):
        world.restart(machine, machine.version + 1)
    elif node is None:
        world.start(machine)
    elif node.membership.config.installed != installed:
        world.restart(machine)  # run what was installed meanwhile


def _return_slots(world: World) -> None:
    """Give back slots that are left over from upgrade scripts.

    Permissions that belong to a rollout are left alone, because the rollout gives them back itself.
    """
    for node_id, slot in list(world.store.state.slots.items()):
        if not slot.rollout_id:
            known = node_id in world.store.state.members
            outcome = requests.SlotOutcome.UNUSED if known else requests.SlotOutcome.GONE
            world.execute(requests.ReturnSlot(node_id, "operator", outcome), "operator")


def _help_rollout(world: World, blocker: Blocker) -> None:
    """Do what an operator is advised to do about one reason why a rollout waits."""
    if blocker.subject:
        _exclude_old_self(world, blocker.subject)
    match blocker.code:
        case rollout_reasons.step_failed.code | rollout_reasons.step_unknown.code:
            if _is_spoiled(world, blocker.subject):
                world.machines[blocker.subject].spoiled = None  # fix what the step reports
            world.command(RetryNode(blocker.subject, "operator"))
        case rollout_reasons.drained.code if world.store.verified_record is not None:
            _restart(world, blocker.subject)  # before, it would interrupt the verification
        case rollout_reasons.paused.code:
            world.command(ResumeRollout("operator"))
        case rollout_reasons.window_closed.code:
            world.command(ChangeRollout({"windows": (ALWAYS,)}, "operator"))
        case rollout_reasons.step_manual.code:
            _install_by_hand(world, blocker.subject)
        case _:
            pass


def _is_spoiled(world: World, name: str) -> bool:
    machine = world.machines.get(name)
    return machine is not None and machine.is_spoiled


def _restart(world: World, name: str) -> None:
    """Repair a broken installation on the named machine, and restart its running node."""
    machine = world.machines.get(name)
    if machine is not None and machine.node is not None:
        machine.spoiled = None
        world.restart(machine)


def _install_by_hand(world: World, name: str) -> None:
    """Act as the operator for whom a rollout waits: install its release on a node, and restart.

    If the rollout only runs a task, such as a restart, the node keeps its release, unless that is
    below the acting version. Then it gets the acting version.
    """
    record, machine = world.store.state.record, world.machines.get(name)
    turn = record.rollout.turn_of(name) if record is not None and record.rollout else None
    if machine is None or turn is None or machine.node is None:
        return
    wanted = installs_version(turn, world.store.state.members.get(name))
    if turn.task and record is not None and record.acting is not None:
        wanted = max(record.acting, world.versions[machine.version])
    if wanted is not None:
        world.restart(machine, world.versions.index(wanted))


def _is_upgrading(world: World, machine: Machine) -> bool:
    """True if the rollout is upgrading this machine's node, and that node is running.

    A node that the cluster has refused does not count, because a real one would have exited.
    """
    record, node = world.store.state.record, machine.node
    rollout = record.rollout if record is not None else None
    if rollout is None or node is None or node.membership.state is NodeState.REFUSED:
        return False
    return rollout.turn_of(machine.name) is not None


def _install_older(world: World, name: str) -> None:
    """Put the previous release on a node whose release is too new for the cluster or its data."""
    machine, record = world.machines.get(name), world.store.state.record
    if machine is None or machine.version == 0 or record is None:
        return
    if record.acting is None or world.versions[machine.version - 1] >= record.acting:
        world.restart(machine, machine.version - 1)


def _install_newer(world: World, name: str) -> None:
    """Install the next release on a node whose release cannot read some of the shared data."""
    machine = world.machines.get(name)
    if machine is not None and machine.version + 1 < len(world.versions):
        world.restart(machine, machine.version + 1)


def _exclude_old_self(world: World, name: str) -> None:
    """Exclude the named member if its machine is gone, or now runs a node with a new identity.

    A node gets a new identity when its machine loses its disk, for example.
    """
    member = world.store.state.members.get(name)
    machine = world.machines.get(name)
    if member is None or (machine is not None and machine.node is None):
        return  # it only has to start
    if machine is not None and machine.node is not None:
        membership = machine.node.membership
        if membership.registered and membership.incarnation == member.incarnation:
            return
        if membership.persisted_state.token == member.token:
            return  # the answer to its admission is still under way
    request = requests.Exclude(name, "operator", "not running", True, member.incarnation)
    world.execute(request, "operator")


def _follow_refusal(world: World, machine: Machine) -> None:
    """Fix the reason for which the cluster has refused a node, and restart that node."""
    refusal = machine.node.membership.refusal if machine.node is not None else None
    rule, other = (refusal.rule, refusal.other) if refusal is not None else ("", None)
    world.kill(machine)
    if rule == Rule.NAME_TAKEN and other is not None and not world.is_running(machine.name):
        request = requests.Exclude(machine.name, "operator", "disk lost", True, other.incarnation)
        world.execute(request, "operator")
    elif rule in (Rule.LEVEL_TOO_LOW, Rule.LEVEL_TOO_HIGH):
        machine.level += 1 if rule == Rule.LEVEL_TOO_LOW else -1
    elif rule.startswith("lowest_above"):
        machine.version = max(machine.version - 1, 0)
    elif rule.startswith("installed_below"):
        machine.version = min(machine.version + 1, len(world.versions) - 1)
    elif rule in (Rule.OTHER_GENERATION, Rule.LEFT_BEHIND):
        machine.disk, machine.disk_lost = PersistedState(), True
    world.start(machine)
