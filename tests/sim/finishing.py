"""An operator who, once the faults have stopped, brings the cluster to its newest release."""

from __future__ import annotations

from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import requests
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.ways import Act
from peerupgrade.core.rollout.commands import AbortRollout
from tests.sim.advice.operator import Operator
from tests.sim.machines.machine import Machine
from tests.sim.world import World

# How long a restart, a task or a downgrade may run before the operator aborts it.
_LONG_ROLLOUT_MS = 15_000


def intervene(world: World) -> None:
    """Do once what a careful operator would do to get the simulated upgrade finished.

    That is to follow the first advice for each blocker, to start stopped nodes, and to upgrade the
    others by one release.
    """
    operator = Operator(world)
    _end_long_rollout(world)
    _return_slots(world)
    followed = set()
    # Each remedy may change the advice, so read it again after each. `followed` keeps the loop from
    # acting on the same nodes twice, or from repeating a remedy that names no node.
    while True:
        pairs = (
            (advice.source, operator.first_remedy(advice))
            for advice in operator.advice(operator.why())
        )
        actionable = [(source, way) for source, way in pairs if way and way.act != Act.WAIT]
        new = [(source, way) for source, way in actionable if (way.nodes or way) not in followed]
        if not new:
            break
        source, way = new[0]
        followed.add(way.nodes or way)
        operator.follow(source, way)
    newest = max((machine.version for machine in world.machines.values()), default=0)
    for machine in world.machines.values():
        is_busy = machine.paused(world.agenda.now_s) or (machine.name,) in followed
        if not (is_busy or _is_upgrading(world, machine)):
            _maintain(world, machine, newest)


def _end_long_rollout(world: World) -> None:
    """Abort a rollout that restarts or downgrades the nodes, if it has run for too long.

    Otherwise the simulation could run out of time before its final upgrade to the newest release.
    """
    rollout, now_ms = world.rollout, world.store.now_ms(world.agenda.now_s)
    if rollout is None or rollout.kind.can_be_rolled_back:
        return
    if now_ms > rollout.started_at_ms + _LONG_ROLLOUT_MS:
        world.command(AbortRollout("operator"))


def _maintain(world: World, machine: Machine, newest: int) -> None:
    """Upgrade a machine by one release if the cluster is ready for that, as an operator would.

    Otherwise start its node if it is stopped, or restart it if it does not run the installed
    release. No machine is upgraded beyond `newest`, an index into the simulation's list of
    releases.
    """
    node, record = machine.node, world.store.state.record
    acting, rollout = world.acting, world.rollout
    # A rollback or downgrade would remove a newly installed release again.
    returning = rollout is not None and (
        rollout.phase is RolloutPhase.ROLLING_BACK
        or rollout.kind is RolloutKind.DOWNGRADE
        or machine.name in rollout.rolling_back
    )
    installed = world.versions[machine.version]
    at_acting = acting is not None and installed <= acting
    # Such a node cannot serve, and the others may be waiting for it, so it is upgraded at once.
    is_too_old = acting is not None and installed < acting
    complete = record is not None and record.data == record.acting
    may_upgrade = is_too_old or (complete and not returning)
    if machine.version < newest and may_upgrade and (node is None or at_acting):
        world.allow_removed()
        world.restart(machine, machine.version + 1)
    elif node is None:
        world.start(machine)
    elif node.membership.config.installed != installed:
        world.restart(machine)  # run what was installed meanwhile


def _return_slots(world: World) -> None:
    """Give back the slots that scripts have left. A rollout gives back its own."""
    for node_id, slot in list(world.store.state.slots.items()):
        if not slot.rollout_id:
            known = node_id in world.store.state.members
            outcome = requests.SlotOutcome.UNUSED if known else requests.SlotOutcome.GONE
            world.execute(requests.ReturnSlot(node_id, "operator", outcome), "operator")


def _is_upgrading(world: World, machine: Machine) -> bool:
    """True if the rollout is upgrading this machine's node, and that node is running.

    A node that the cluster has refused does not count, because a real one would have exited.
    """
    rollout, node = world.rollout, machine.node
    if rollout is None or node is None or node.membership.state is NodeState.REFUSED:
        return False
    return rollout.turn_of(machine.name) is not None
