"""Faults that lead the master to decisions which random faults seldom reach.

Left to chance, a node fails at one of these decisions a few times in a thousand seeds, or never.
`sim` counts a crash point that no node reached as a failure, so some seeds aim at them.
"""

from __future__ import annotations

from functools import partial

from peerupgrade.core.messages.inputs import Stop
from peerupgrade.core.model.levels import HIGHEST_LEVEL
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.rollout import commands
from tests.sim.crashpoints import around
from tests.sim.faults.injection import Injection, hits_random_machine
from tests.sim.faults.node_faults import arm_at
from tests.sim.machines.machine import Machine
from tests.sim.orchestrator import BUDGET

RARE_POINTS = around(
    DecisionKind.BAKE_BEGAN,
    DecisionKind.BAKED,
    DecisionKind.BAKE_VOID,
    DecisionKind.LEVEL_RAISED,
    DecisionKind.STAGE_ENDED,
    DecisionKind.RAISE_HELD,
    DecisionKind.HOLD_ENDED,
)
# How often the operator checks whether the rollout has ended.
_MAX_POLLS = 100


def arm(fault: Injection) -> None:
    """Make a node fail at every crash point of the rare decisions."""
    for point in RARE_POINTS:
        arm_at(fault, point)


@hits_random_machine
def form_at_lower_level(fault: Injection, machine: Machine) -> None:
    """Let a random node speak one protocol level less for a while.

    A cluster that forms meanwhile uses an older protocol level, which the master raises later.
    """

    def install(level: int) -> None:
        machine.level = level
        fault.restart(machine, 0.05, 0.5)

    install(HIGHEST_LEVEL - 1)
    fault.later(20.0, 35.0, partial(install, HIGHEST_LEVEL))


def abort_and_retire(fault: Injection) -> bool:
    """Start a rollout in stages, abort it, and then retire every node with the older release.

    Only the rejected release is left, so the master must set a hold (R46). It ends the hold when
    the old nodes return. Return False if no rollout was started.
    """
    world, record = fault.world, fault.world.store.state.record
    if record is None or record.acting is None or record.acting == world.versions[-1]:
        return False
    newer = world.versions[world.versions.index(record.acting) + 1]
    strategy = Strategy(BUDGET, stages="1:1s,2")
    if not world.command(commands.StartRollout(newer, "operator", strategy=strategy)):
        return False
    abort = commands.AbortRollout("operator", rollback=False)
    fault.later(4.0, 12.0, partial(world.command, abort))
    _retire_when_ended(fault, newer, _MAX_POLLS)
    return True


def _retire_when_ended(fault: Injection, newer: Version, polls: int) -> None:
    world, record = fault.world, fault.world.store.state.record
    if record is not None and record.rollout is None:
        for machine in world.machines.values():
            if machine.node is not None and world.versions[machine.version] < newer:
                world.feed(machine, Stop(leave=True))
                fault.revive_later(3.0, 8.0, machine)
    elif polls:
        fault.later(0.1, 0.3, partial(_retire_when_ended, fault, newer, polls - 1))
