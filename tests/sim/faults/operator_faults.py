"""Simulated operators, who act at bad moments.

They replace software, keep the acting version from rising, exclude members, and downgrade. Each
action returns False if it could not happen in the current state.
"""

from __future__ import annotations

from functools import partial
from random import Random

from peerupgrade.core.messages.inputs import Resign, SetAway, Stop
from peerupgrade.core.messages.requests import Exclude, SetDowngrade, SetFreezes, SetHold
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.holds import Freeze
from peerupgrade.core.model.levels import HIGHEST_LEVEL, LOWEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import Downgrade
from peerupgrade.core.model.rollout import TurnStep
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.raising.repartition import ChangePartitions
from peerupgrade.core.rollout import commands
from peerupgrade.core.rollout.rollback_command import StartDowngrade
from tests.sim.crashpoints import around
from tests.sim.faults.injection import Injection, hits_random_machine
from tests.sim.faults.node_faults import arm_at
from tests.sim.machines.machine import Machine
from tests.sim.orchestrator import BUDGET, Orchestrator

_DOWNGRADE_POINTS = around(
    DecisionKind.FORMATS_ENFORCED, DecisionKind.LOWERED, DecisionKind.DOWNGRADE_REFUSED
)
_ROLLOUT_POINTS = around(
    DecisionKind.PREPARING,
    DecisionKind.STAGE_ENDED,
    DecisionKind.PROBATION_DUE,
    DecisionKind.PROBATION,
    DecisionKind.PROBATION_PASSED,
    DecisionKind.PROBATION_WITHDRAWN,
)
_BAKE_VOID_POINTS = around(DecisionKind.BAKE_VOID)
_LEVEL_POINTS = around(DecisionKind.LEVEL_RAISED)
_REPARTITION_POINTS = around(
    DecisionKind.WRITES_CLOSED, DecisionKind.MOVING, DecisionKind.REPARTITIONED
)
_MOVE_POINTS = ("before movedocuments", "after movedocuments")
_LEAVE_POINTS = ("before leave", "after leave")
# The probability that a trap is set at one of the crash points above.
_ARM_CHANCE = 0.5
# The same for the crash points at which documents are moved.
_MOVE_ARM_CHANCE = 0.1
# The probability that an operator whose downgrade is refused sends it to the store directly.
_BYPASS_CHANCE = 0.05
# The probability that a rollout with broken installations is rolled back.
_BROKEN_ROLLBACK_CHANCE = 0.8
# The probabilities that an operator undoes a change (an older release or a probation), and that an
# agent gets SIGHUP instead of a restart.
_UNDO_CHANCE, _SIGHUP_CHANCE = 0.4, 0.7
# The probabilities that a second abort follows the first, and that a command has `--now`.
_SECOND_ABORT_CHANCE, _NOW_CHANCE = 0.5, 0.3
# How often an operator checks for a probation to interrupt.
_PROBATION_POLLS = 12
# The probability that a rollout only prepares its release.
_PREPARE_ONLY_CHANCE = 0.2
# The probability that a freeze is ended early.
_LIFT_FREEZE_CHANCE = 0.3
# The probability that a rollout only restarts the nodes.
_RESTART_CHANCE = 0.05
# The probability that a rollout runs a task which fails on one node.
_TASK_CHANCE = 0.05
# How often an operator asks to retry that task.
_RETRIES = 5
# The probability that a downgrade also installs the older release.
_REINSTALL_CHANCE = 0.5
# The probability that a rollout returns to the acting version, or a node to an older peerupgrade.
_BACK_CHANCE = 0.2
# How many protocol levels of future releases of peerupgrade are simulated.
_NEWER_LEVELS = 2
# How often an operator repeats a refused downgrade or rollout.
_MAX_ATTEMPTS = 60
# How often an operator checks whether the short moment for an abort or a rollback has come.
_MAX_POLLS = 50


@hits_random_machine
def upgrade(fault: Injection, machine: Machine, releases: int) -> bool:
    """Move a random node ahead by a number of `releases`, and restart it."""
    if machine.version + releases >= len(fault.world.versions):
        return False
    fault.restart(machine, 0.05, 1.0)
    machine.version += releases
    return True


def replace_in_place(fault: Injection) -> bool:
    """Install the next release on a random agent's machine, without restarting the agent.

    The agent then reads the installed version again, as on SIGHUP. Embedded nodes are left out,
    because their program would have to restart. Return False if no agent is running, or if the
    chosen agent already has the newest release.
    """
    agents = [m for m in fault.world.machines.values() if m.node and not m.is_embedded]
    machine = fault.rng.choice(agents) if agents else None
    if machine is None or machine.version + 1 >= len(fault.world.versions):
        return False
    machine.version += 1
    fault.world.reload(machine)
    return True


def put_back(fault: Injection) -> bool:
    """Install an older release on a random node that is in service, and sometimes undo that."""
    # Leave out machines with the first release, and second machines of the same name.
    machines = [m for m in fault.world.machines.values() if m.version and m.place == m.name]
    if not machines:
        return False
    machine = fault.rng.choice(machines)
    newer = machine.version
    _replace(fault, machine, fault.rng.randrange(newer))
    if fault.rng.random() < _UNDO_CHANCE:
        fault.later(0.1, 8.0, lambda: _replace(fault, machine, max(machine.version, newer)))
    return True


def put_back_while_baking(fault: Injection, polls: int = _MAX_POLLS) -> None:
    """Wait until a bake time runs, and then install an older release, as a platform may do.

    A bake time is so short that a rollback at a random time almost never meets it.
    """
    record = fault.world.store.state.record
    if record is not None and record.bake is not None and not record.bake.is_over:
        arm_at(fault, fault.rng.choice(_BAKE_VOID_POINTS))
        put_back(fault)
    elif polls:
        fault.later(0.1, 0.2, partial(put_back_while_baking, fault, polls - 1))


def _replace(fault: Injection, machine: Machine, version: int) -> None:
    """Install the release with the index `version`, and restart the node or send it SIGHUP."""
    world = fault.world
    if world.machines.get(machine.place) is not machine or machine.version == version:
        return
    machine.version = version
    machine.older_unreported = True
    if machine.node is not None and not machine.is_embedded and fault.rng.random() < _SIGHUP_CHANCE:
        world.reload(machine)
    else:
        fault.restart(machine, 0.05, 3.0)


@hits_random_machine
def replace_agent(fault: Injection, machine: Machine) -> None:
    """Restart a random node with the next protocol level, or sometimes with the previous one."""
    change = -1 if fault.rng.random() < _BACK_CHANCE else 1
    machine.level = min(max(LOWEST_LEVEL, machine.level + change), HIGHEST_LEVEL + _NEWER_LEVELS)
    fault.restart(machine, 0.05, 1.0)


def replace_all_agents(fault: Injection) -> bool:
    """Install the next release of peerupgrade on all nodes, one after the other."""
    for machine in fault.world.machines.values():
        fault.later(0.0, 12.0, partial(_install_next_agent, fault, machine))
    arm_at(fault, fault.rng.choice(_LEVEL_POINTS))
    return bool(fault.world.machines)


def _install_next_agent(fault: Injection, machine: Machine) -> None:
    if machine.node is not None and machine.level < HIGHEST_LEVEL + _NEWER_LEVELS:
        machine.level += 1
        fault.restart(machine, 0.05, 1.0)


def release(fault: Injection) -> bool:
    """End an operator's order not to raise the acting version; return whether there was one."""
    record = fault.world.store.state.record
    fault.world.release_hold()
    return record is not None and record.hold is not None


def freeze(fault: Injection) -> bool:
    """Add a freeze that begins now or a little later, and is sometimes lifted early."""
    world, record = fault.world, fault.world.store.state.record
    if record is None:
        return False
    begins_ms = world.store.now_ms(world.agenda.now_s) + fault.rng.choice((0, 0, 2000))
    ends_ms = begins_ms + fault.rng.randint(500, 10_000)
    frozen = Freeze(f"{begins_ms}..{ends_ms}", begins_ms, ends_ms, "operator", "holidays")
    _set_freezes(fault, (*record.freezes, frozen))
    if fault.rng.random() < _LIFT_FREEZE_CHANCE:
        fault.later(0.5, 5.0, lambda: _set_freezes(fault, ()))
    return True


def repartition(fault: Injection) -> bool:
    """Ask the cluster to split its shared data into another number of parts (partitions)."""
    world = fault.world
    if not world.config.writes:
        return False
    # From now on, the programs also read and delete documents, which a move must get right.
    if world.application.operation_rng is None:
        world.application.operation_rng = Random(fault.rng.getrandbits(64))
    if fault.rng.random() < _ARM_CHANCE:
        arm_at(fault, fault.rng.choice(_REPARTITION_POINTS))
    is_accepted = world.command(ChangePartitions(fault.rng.randint(1, 5), "operator"))
    # This trap is always set, because few runs reach it: a replica must be missing, too.
    if is_accepted:
        arm_at(fault, fault.rng.choice(around(DecisionKind.REPARTITION_REPEATED)))
        if fault.rng.random() < _MOVE_ARM_CHANCE:
            arm_at(fault, fault.rng.choice(_MOVE_POINTS))
    return is_accepted


def _set_freezes(fault: Injection, freezes: tuple[Freeze, ...]) -> None:
    record = fault.world.store.state.record
    if record is not None:
        request = SetFreezes(record.revision, freezes, HistoryKind.FROZEN, "operator", "")
        fault.world.execute(request, "operator")


def roll_back(fault: Injection) -> bool:
    """Put the previous release back on running nodes whose release is above the acting version."""
    world, acting = fault.world, fault.world.acting
    running = [machine for machine in world.machines.values() if machine.node is not None]
    ahead = [machine for machine in running if acting and world.versions[machine.version] > acting]
    taken_back = [stop_for_older(fault, machine) for machine in ahead]
    return any(taken_back)


def stop_for_older(fault: Injection, machine: Machine) -> bool:
    """Stop a node, and install the previous release once the store knows of the stop.

    Without that wait, the acting version could rise meanwhile and lock the node out (R26). Return
    False if the node cannot go back to an older release.
    """
    if machine.version == 0:
        return False
    remembered = machine.disk.record
    lower = fault.world.versions[machine.version - 1]
    if remembered and remembered.acting and lower < remembered.acting:
        return False
    fault.world.feed(machine, Stop(leave=False))
    fault.later(1.5, 3.0, lambda: _install_older(fault, machine))
    return True


def _install_older(fault: Injection, machine: Machine) -> None:
    """Restart a stopped node with the previous release, unless the version has risen past it."""
    member = fault.world.store.state.members.get(machine.name)
    away = member is not None and member.membership is MembershipState.AWAY
    if machine.node is not None or not away or not fault.world.store.up:
        return
    lower = fault.world.versions[machine.version - 1] if machine.version else None
    if lower and fault.world.acting and fault.world.acting <= lower:
        machine.version -= 1
    fault.world.revive(machine)


def lower_acting_version(fault: Injection) -> bool:
    """Ask the cluster to lower its acting version, and later let that version rise again.

    A refused request is retried. At random, the simulated operator also has the older release
    installed on the nodes. Sometimes the operator skips the command's own safety check, so that the
    master must refuse an unsafe downgrade. Return False if the store has no cluster yet.
    """
    _ask_for_downgrade(fault, _MAX_ATTEMPTS)
    return fault.world.store.state.record is not None


@hits_random_machine
def refuse_downgrade(fault: Injection, machine: Machine) -> bool:
    """Start a downgrade that one random program fails to follow, and abort the rollout later."""
    fault.set_for_a_while(machine, "refuses_older", True, 10.0, 25.0)
    fault.later(3.0, 12.0, partial(abort_rollout, fault, rollback=False))
    return lower_acting_version(fault)


def _ask_for_downgrade(fault: Injection, attempts: int) -> None:
    world, record = fault.world, fault.world.store.state.record
    older = [release for release in world.versions if world.acting and release < world.acting]
    version = fault.rng.choice(older[-2:]) if older else None
    if version and world.command(_downgrade_to(fault, version)):
        arm_at(fault, fault.rng.choice(_DOWNGRADE_POINTS))
        fault.later(2.0, 9.0, world.release_hold)
        return
    if record is not None and version and world.store.up and fault.rng.random() < _BYPASS_CHANCE:
        asked = Downgrade(version, "operator", "slow", 0)
        request = SetDowngrade(record.revision, asked, "downgrade", "operator", "slow")
        world.execute(request, "operator")
        arm_at(fault, fault.rng.choice(_DOWNGRADE_POINTS))
    if attempts:
        fault.later(0.1, 1.0, lambda: _ask_for_downgrade(fault, attempts - 1))


def _downgrade_to(fault: Injection, version: Version) -> RequestDowngrade | StartDowngrade:
    if fault.rng.random() < _REINSTALL_CHANCE:
        return StartDowngrade(version, "operator", "slow", _cautious_strategy(fault))
    return RequestDowngrade(version, "operator", "slow")


def orchestrate(fault: Injection) -> bool:
    """Start an upgrade script (`Orchestrator`), unless two are already running."""
    working = fault.world.orchestrators
    free = [name for name in ("ann", "bob") if not (name in working and working[name].alive)]
    if not free:
        return False
    name = fault.rng.choice(free)
    working[name] = Orchestrator(fault.world, fault.rng, name)
    working[name].begin()
    return True


def roll_out(fault: Injection) -> bool:
    """Start an upgrade, a task or a return to the acting version, with random options."""
    world = fault.world
    newer = [release for release in world.versions if world.acting and release > world.acting]
    drawn = fault.rng.random() if world.acting else 1.0
    if world.acting and drawn < _BACK_CHANCE:
        back = fault.rng.choice((commands.StartRollout, StartDowngrade))
        return world.command(back(world.acting, "operator", strategy=_cautious_strategy(fault)))
    if drawn < _BACK_CHANCE + _TASK_CHANCE:
        return _run_failing_task(fault)
    if drawn < _BACK_CHANCE + _TASK_CHANCE + _RESTART_CHANCE:
        return world.command(
            commands.StartTask("restart", "operator", strategy=_cautious_strategy(fault))
        )
    strategy = Strategy(
        BUDGET,
        canary=fault.rng.choice((0, 0, 1)),
        soak_ms=fault.rng.choice((0, 0, 1500)),
        one_zone=True,
        windows=fault.rng.choice(((), (), _windows(fault))),
        failures=fault.rng.choice((0, 2)),
        bake_ms=fault.rng.choice((0, 0, 1500)),
        probation_ms=fault.rng.choice((0, 2500)),
        on_unhealthy=fault.rng.choice((*OnUnhealthy,)),
        stages=fault.rng.choice(("", "1:1s,2")),
    )
    prepare_only = bool(world.config.prepares) and fault.rng.random() < _PREPARE_ONLY_CHANCE
    started = bool(newer) and world.command(
        commands.StartRollout(newer[0], "operator", strategy=strategy, prepare_only=prepare_only)
    )
    if started and fault.rng.random() < _ARM_CHANCE:
        arm_at(fault, fault.rng.choice(_ROLLOUT_POINTS))
    if started and strategy.probation_ms:
        _interrupt_probation(fault, _PROBATION_POLLS)
    return started


def roll_out_slowly(fault: Injection) -> bool:
    """Start an upgrade that lasts long enough for a dead member to be noticed during it."""
    world, record = fault.world, fault.world.store.state.record
    if record is None or record.acting is None or record.acting == world.versions[-1]:
        return False
    strategy = Strategy(
        BUDGET,
        soak_ms=fault.rng.choice((0, 2000, 4000)),
        bake_ms=fault.rng.choice((0, 15_000)),
        on_unhealthy=fault.rng.choice((*OnUnhealthy,)),
    )
    newer = world.versions[world.versions.index(record.acting) + 1]
    return world.command(commands.StartRollout(newer, "operator", strategy=strategy))


def _run_failing_task(fault: Injection) -> bool:
    """Run a task that fails on one node. The rollout skips that node, and an operator retries."""
    strategy, task = _cautious_strategy(fault), fault.rng.choice(("restart", "patch"))
    if not fault.world.command(commands.StartTask(task, "operator", strategy=strategy)):
        return False
    machine = fault.pick_machine()
    if machine is not None:
        machine.step_fails = 1
        retry = partial(fault.world.command, commands.RetryNode(machine.name, "operator"))
        for _ in range(_RETRIES):  # most come too early or too late, and are refused
            fault.later(0.5, 10.0, retry)
    return True


def _cautious_strategy(fault: Injection) -> Strategy:
    return Strategy(BUDGET, soak_ms=fault.rng.choice((0, 1500)), failures=1)


def _interrupt_probation(fault: Injection, polls: int) -> None:
    """Roll back or pause a probation at random, checking for one up to `polls` more times."""
    record = fault.world.store.state.record
    if record is not None and record.probation is not None and fault.rng.random() < _UNDO_CHANCE:
        stop = commands.AbortRollout("operator", "errors", rollback=True)
        if fault.rng.random() < _NOW_CHANCE or not fault.world.command(stop):
            pause_rollout(fault)
    elif polls:
        fault.later(0.5, 2.0, partial(_interrupt_probation, fault, polls - 1))


def _windows(fault: Injection) -> tuple[str, ...]:
    """Return a one-minute maintenance window, which is open now or opens within a minute."""
    now_ms = fault.world.store.now_ms(fault.world.agenda.now_s)
    minute = now_ms // 60_000 % (24 * 60) + fault.rng.choice((0, 1))
    begin, end = (f"{edge // 60 % 24:02}:{edge % 60:02}" for edge in (minute, minute + 1))
    return (f"{begin}-{end}",)


def roll_out_bad(fault: Injection) -> bool:
    """Start a rollout of a bad version, whose health probes fail wherever it is installed."""
    world = fault.world
    if (world.config.probing is None and not world.config.checks) or not roll_out(fault):
        return False
    assert world.rollout is not None
    world.bad_release = world.rollout.version
    fault.later(8.0, 20.0, lambda: setattr(world, "bad_release", None))
    return True


def roll_out_broken_installs(fault: Injection, attempts: int = _MAX_ATTEMPTS) -> None:
    """Start a rollout whose installations may go wrong, and usually roll it back later.

    An installation can end in another version, or leave a version that cannot be read. If the
    rollout is refused, it is tried up to `attempts` more times.
    """
    if roll_out(fault):
        for machine in fault.world.machines.values():
            machine.install_offset = fault.rng.choice((None, -1, 0, 0, 1))
        if fault.rng.random() < _BROKEN_ROLLBACK_CHANCE:
            fault.later(1.0, 15.0, partial(abort_rollout, fault, rollback=True))
    elif attempts:
        fault.later(0.1, 1.0, partial(roll_out_broken_installs, fault, attempts - 1))


def abort_takeover(fault: Injection, polls: int = _MAX_POLLS) -> None:
    """Start a rollout, and abort it or skip a node just as a new release starts beside the old.

    That moment is so short that an abort at a random time almost never meets it.
    """
    world, record = fault.world, fault.world.store.state.record
    if record is not None and record.rollout is None:
        roll_out(fault)
    for machine in world.machines.values():
        work = machine.disk.turn_progress
        if work is not None and work.step is TurnStep.RESTART and not work.is_undoing:
            fault.set_for_a_while(machine, "unhealthy", True, 0.7, 2.0)
            if fault.rng.random() < 0.5:
                abort_rollout(fault, rollback=False)
            else:
                world.command(commands.SkipNode(machine.name, "operator", now=_draw_now(fault)))
            return
    if polls:
        fault.later(0.1, 0.2, partial(abort_takeover, fault, polls - 1))


def pause_rollout(fault: Injection) -> bool:
    """Pause the rollout for a while."""
    paused = fault.world.command(commands.PauseRollout("operator", "looking"))
    if paused:
        fault.later(0.5, 5.0, partial(fault.world.command, commands.ResumeRollout("operator")))
    return paused


def retry_or_skip(fault: Injection) -> bool:
    """Retry the upgrade step of a random node in the rollout, or else skip that node."""
    world, record = fault.world, fault.world.store.state.record
    if record is None or record.rollout is None or not world.machines:
        return False
    names = [turn.node for turn in record.rollout.turns] or sorted(world.store.state.members)
    name = fault.rng.choice(names) if names else ""
    again = fault.rng.random() < 0.6
    left_out = commands.SkipNode(name, "operator", now=_draw_now(fault))
    return world.command(commands.RetryNode(name, "operator") if again else left_out)


def abort_rollout(fault: Injection, *, rollback: bool) -> bool:
    """Abort the rollout, and sometimes once more with random options, perhaps after its end."""
    other = commands.AbortRollout(
        "operator", rollback=fault.rng.random() < 0.5, now=_draw_now(fault)
    )
    if fault.rng.random() < _SECOND_ABORT_CHANCE:
        fault.later(0.0, 8.0, partial(fault.world.command, other))
    return fault.world.command(
        commands.AbortRollout("operator", rollback=rollback, now=_draw_now(fault))
    )


def _draw_now(fault: Injection) -> bool:
    """Draw whether a command interrupts the running steps, as with `--now`."""
    return fault.rng.random() < _NOW_CHANCE


def leave(fault: Injection) -> bool:
    """Make a random node leave the cluster, and start it again a few seconds later."""
    if fault.rng.random() < _ARM_CHANCE:
        arm_at(fault, fault.rng.choice(_LEAVE_POINTS))

    def go(machine: Machine) -> None:
        fault.world.feed(machine, Stop(leave=True))
        fault.revive_later(1.2, 6.0, machine)

    return fault.hit_random_machine(go)


@hits_random_machine
def mark_away(fault: Injection, machine: Machine) -> None:
    """Take a random node out of service for a while, by marking it as away."""
    fault.world.feed(machine, SetAway(True))
    fault.later(0.2, 4.0, lambda: fault.world.feed(machine, SetAway(False)))


def join(fault: Injection) -> None:
    """Start a new node with a random release, which may be too old to join."""
    machines = fault.world.machines
    newest = max((machine.version for machine in machines.values()), default=0)
    machine = fault.world.add(f"j{len(machines)}", fault.rng.randint(0, newest))
    fault.world.start(machine)


def resign(fault: Injection) -> bool:
    """Make the current master give up its role; return False if there is no master."""
    for machine in fault.world.machines.values():
        if machine.node is not None and machine.node.mastership.holding:
            fault.world.feed(machine, Resign())
            return True
    return False


def hold(fault: Injection) -> bool:
    """Forbid the acting version to rise, as an operator can, and allow it again after a while."""
    if not fault.world.store.up:
        return False
    fault.world.execute(SetHold("operator", "looking"), "operator")
    fault.later(0.5, 5.0, fault.world.release_hold)
    return True


def hold_for_a_while(fault: Injection) -> bool:
    """Keep the acting version from rising, by an order that expires within a few seconds."""
    if not fault.world.store.up:
        return False
    until_ms = fault.world.store.now_ms(fault.world.agenda.now_s) + fault.rng.randint(200, 4000)
    fault.world.execute(SetHold("operator", "looking", until_ms), "operator")
    return True


def exclude_stopped(fault: Injection) -> bool:
    """Exclude a node whose process is certainly stopped."""
    machine = fault.pick_machine(alive=False)
    running = {other.name for other in fault.world.machines.values() if other.node is not None}
    if machine is None or machine.name in running:
        return False
    return _exclude(fault, machine, confirm_stopped=True)


@hits_random_machine
def exclude_by_lease(fault: Injection, machine: Machine) -> bool:
    """Try to exclude a running node, which the store must refuse until its lease has ended (R7)."""
    return _exclude(fault, machine, confirm_stopped=False)


def _exclude(fault: Injection, machine: Machine, *, confirm_stopped: bool) -> bool:
    store = fault.world.store
    member = store.state.members.get(machine.name)
    if member is None or not store.up:
        return False
    request = Exclude(machine.name, "operator", "gone", confirm_stopped, member.incarnation)
    fault.world.execute(request, "operator")
    return True
