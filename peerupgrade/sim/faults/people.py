"""Operators, who act at bad moments: they replace software, set holds, exclude, downgrade."""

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
from peerupgrade.core.model.rollout_options import OnUnhealthy, Strategy
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.core.raising.downgrade import RequestDowngrade
from peerupgrade.core.raising.repartition import ChangePartitions
from peerupgrade.core.rollout import commands
from peerupgrade.core.rollout.downgrade import StartDowngrade
from peerupgrade.sim.faults.hand import Hand, on_a_machine
from peerupgrade.sim.faults.nodes import arm_at
from peerupgrade.sim.machines.machine import Machine
from peerupgrade.sim.orchestrator import BUDGET, Orchestrator


def _around(*kinds: DecisionKind) -> tuple[str, ...]:
    """Return the crash points before and after these commits."""
    return tuple(f"{when} commit {kind}" for kind in kinds for when in ("before", "after"))


_DOWNGRADE_POINTS = _around(
    DecisionKind.FORMATS_ENFORCED, DecisionKind.LOWERED, DecisionKind.DOWNGRADE_REFUSED
)
_ROLLOUT_POINTS = _around(
    DecisionKind.PREPARING,
    DecisionKind.STAGE_ENDED,
    DecisionKind.PROBATION_DUE,
    DecisionKind.PROBATION,
    DecisionKind.PROBATION_PASSED,
    DecisionKind.PROBATION_WITHDRAWN,
)
_LEVEL_POINTS = _around(DecisionKind.LEVEL_RAISED)
_REPARTITION_POINTS = _around(
    DecisionKind.WRITES_CLOSED, DecisionKind.MOVING, DecisionKind.REPARTITIONED
)
_LEAVE_POINTS = ("before leave", "after leave")
_ARMED = 0.5  # probability that something happens at one of them
_BLIND = 0.05  # probability that an operator who is refused asks the store itself
_REGRETS_SPOILED = 0.8  # probability that a rollout with spoiled installations is rolled back
_REGRETS, _SIGHUPS = 0.4, 0.7  # probabilities after an older release was installed
_CONTRADICTS, _HURRIES = 0.5, 0.3  # probabilities after an abort, and with each command
_DOUBTS = 12  # how often an operator looks at a probation
_TRIES_FIRST = 0.2  # probability that a rollout only prepares
_THAWS = 0.3  # probability that a freeze is ended early
_TASKS = 0.1  # probability that it only restarts the nodes
_REINSTALLS = 0.5  # probability that a downgrade includes the older version
_BACK = 0.2  # probability that a rollout returns to the acting version
_NEWER_LEVELS = 2  # protocol levels above that of this release
_ASKS = 60  # how often an operator asks for a downgrade or a rollout before giving up


@on_a_machine
def upgrade(hand: Hand, machine: Machine, releases: int) -> bool:
    """Upgrade a node by a number of releases."""
    if machine.version + releases >= len(hand.world.versions):
        return False
    hand.restart(machine, 0.05, 1.0)
    machine.version += releases
    return True


def replace_in_place(hand: Hand) -> bool:
    """Upgrade the software beside a running agent (SIGHUP). A program would have to restart."""
    agents = [m for m in hand.world.machines.values() if m.node and not m.has_program]
    machine = hand.rng.choice(agents) if agents else None
    if machine is None or machine.version + 1 >= len(hand.world.versions):
        return False
    machine.version += 1
    hand.world.reload(machine)
    return True


def put_back(hand: Hand) -> bool:
    """Install any older release without draining; perhaps install the newer one again soon."""
    machines = [m for m in hand.world.machines.values() if m.version and m.place == m.name]
    if not machines:
        return False
    machine = hand.rng.choice(machines)
    newer = machine.version
    _replace(hand, machine, hand.rng.randrange(newer))
    if hand.rng.random() < _REGRETS:
        hand.later(0.1, 8.0, lambda: _replace(hand, machine, max(machine.version, newer)))
    return True


def _replace(hand: Hand, machine: Machine, version: int) -> None:
    """Install a release; then the agent reads it again (SIGHUP), or the process restarts."""
    world = hand.world
    if world.machines.get(machine.place) is not machine or machine.version == version:
        return
    machine.version = version
    machine.older_unreported = True
    if machine.node is not None and not machine.has_program and hand.rng.random() < _SIGHUPS:
        world.reload(machine)
    else:
        hand.restart(machine, 0.05, 3.0)


@on_a_machine
def replace_agent(hand: Hand, machine: Machine) -> None:
    """Install the next release of peerupgrade on a node, or sometimes the one before."""
    change = -1 if hand.rng.random() < _BACK else 1
    machine.level = min(max(LOWEST_LEVEL, machine.level + change), HIGHEST_LEVEL + _NEWER_LEVELS)
    hand.restart(machine, 0.05, 1.0)


def replace_all_agents(hand: Hand) -> bool:
    """Install the next release of peerupgrade on all nodes, one after the other."""
    for machine in hand.world.machines.values():
        hand.later(0.0, 12.0, partial(_install_next_agent, hand, machine))
    arm_at(hand, hand.rng.choice(_LEVEL_POINTS))
    return bool(hand.world.machines)


def _install_next_agent(hand: Hand, machine: Machine) -> None:
    if machine.node is not None and machine.level < HIGHEST_LEVEL + _NEWER_LEVELS:
        machine.level += 1
        hand.restart(machine, 0.05, 1.0)


def release(hand: Hand) -> bool:
    """Release the hold."""
    record = hand.world.store.state.record
    hand.world.release_hold()
    return record is not None and record.hold is not None


def freeze(hand: Hand) -> bool:
    """Freeze all upgrades from now on or a little later, and perhaps end that early."""
    world, record = hand.world, hand.world.store.state.record
    if record is None:
        return False
    begins_ms = world.store.now_ms(world.agenda.now_s) + hand.rng.choice((0, 0, 2000))
    ends_ms = begins_ms + hand.rng.randint(500, 10_000)
    frozen = Freeze(f"{begins_ms}..{ends_ms}", begins_ms, ends_ms, "operator", "holidays")
    _set_freezes(hand, (*record.freezes, frozen))
    if hand.rng.random() < _THAWS:
        hand.later(0.5, 5.0, lambda: _set_freezes(hand, ()))
    return True


def repartition(hand: Hand) -> bool:
    """Divide the shared data into another number of partitions."""
    world = hand.world
    if not world.config.writes:
        return False
    if world.application.varied is None:
        world.application.varied = Random(hand.rng.getrandbits(64))
    if hand.rng.random() < _ARMED:
        arm_at(hand, hand.rng.choice(_REPARTITION_POINTS))
    return world.command(ChangePartitions(hand.rng.randint(1, 5), "operator"))


def _set_freezes(hand: Hand, freezes: tuple[Freeze, ...]) -> None:
    record = hand.world.store.state.record
    if record is not None:
        request = SetFreezes(record.revision, freezes, HistoryKind.FROZEN, "operator", "")
        hand.world.execute(request, "operator")


def roll_back(hand: Hand) -> bool:
    """Roll back every machine that has more than the acting version."""
    record = hand.world.store.state.record
    if record is None or record.acting is None:
        return False
    ahead = [
        machine
        for machine in hand.world.machines.values()
        if machine.node is not None and hand.world.versions[machine.version] > record.acting
    ]
    taken_back = [stop_for_older(hand, machine) for machine in ahead]
    return any(taken_back)


def stop_for_older(hand: Hand, machine: Machine) -> bool:
    """R26: stop a node, check that it is away, and install the release before."""
    if machine.version == 0:
        return False
    remembered = machine.disk.record
    lower = hand.world.versions[machine.version - 1]
    if remembered and remembered.acting and lower < remembered.acting:
        return False
    hand.world.feed(machine, Stop(leave=False))
    hand.later(1.5, 3.0, lambda: _install_older(hand, machine))
    return True


def _install_older(hand: Hand, machine: Machine) -> None:
    member = hand.world.store.state.members.get(machine.name)
    record = hand.world.store.state.record
    away = member is not None and member.membership is MembershipState.AWAY
    if machine.node is not None or not away or not hand.world.store.up:
        return
    lower = hand.world.versions[machine.version - 1] if machine.version else None
    if lower and record and record.acting and record.acting <= lower:
        machine.version -= 1
    hand.world.revive(machine)


def lower_acting_version(hand: Hand) -> bool:
    """Ask for a downgrade until it is allowed, and later let the acting version rise again.

    Some operators have the older version installed, too. Some skip the check, and leave it to the
    master.
    """
    _ask_for_downgrade(hand, _ASKS)
    return hand.world.store.state.record is not None


def _ask_for_downgrade(hand: Hand, asks: int) -> None:
    world, record = hand.world, hand.world.store.state.record
    older = [one for one in world.versions if record and record.acting and one < record.acting]
    version = hand.rng.choice(older[-2:]) if older else None
    if version and world.command(_downgrade_to(hand, version)):
        arm_at(hand, hand.rng.choice(_DOWNGRADE_POINTS))
        hand.later(2.0, 9.0, world.release_hold)
        return
    if record is not None and version and world.store.up and hand.rng.random() < _BLIND:
        asked = Downgrade(version, "operator", "slow", 0)
        request = SetDowngrade(record.revision, asked, "downgrade", "operator", "slow")
        world.execute(request, "operator")
        arm_at(hand, hand.rng.choice(_DOWNGRADE_POINTS))
    if asks:
        hand.later(0.1, 1.0, lambda: _ask_for_downgrade(hand, asks - 1))


def _downgrade_to(hand: Hand, version: Version) -> RequestDowngrade | StartDowngrade:
    if hand.rng.random() < _REINSTALLS:
        return StartDowngrade(version, "operator", "slow", _carefully(hand))
    return RequestDowngrade(version, "operator", "slow")


def orchestrate(hand: Hand) -> bool:
    """Start a script that upgrades node after node, with a slot for each."""
    working = hand.world.orchestrators
    free = [name for name in ("ann", "bob") if not (name in working and working[name].alive)]
    if not free:
        return False
    name = hand.rng.choice(free)
    working[name] = Orchestrator(hand.world, hand.rng, name)
    working[name].begin()
    return True


def roll_out(hand: Hand) -> bool:
    """Start a rollout of the next version, or back to the acting one."""
    world, record = hand.world, hand.world.store.state.record
    newer = [one for one in world.versions if record and record.acting and one > record.acting]
    drawn = hand.rng.random() if record and record.acting else 1.0
    if record and record.acting and drawn < _BACK:
        back = hand.rng.choice((commands.StartRollout, StartDowngrade))
        return world.command(back(record.acting, "operator", strategy=_carefully(hand)))
    if drawn < _BACK + _TASKS:
        return world.command(commands.StartTask("restart", "operator", strategy=_carefully(hand)))
    strategy = Strategy(
        BUDGET,
        canary=hand.rng.choice((0, 0, 1)),
        soak_ms=hand.rng.choice((0, 0, 1500)),
        one_zone=True,
        windows=hand.rng.choice(((), (), _windows(hand))),
        failures=hand.rng.choice((0, 2)),
        bake_ms=hand.rng.choice((0, 0, 1500)),
        probation_ms=hand.rng.choice((0, 2500)),
        on_unhealthy=hand.rng.choice((*OnUnhealthy,)),
        stages=hand.rng.choice(("", "1:1s,2")),
    )
    first = bool(world.config.prepares) and hand.rng.random() < _TRIES_FIRST
    started = bool(newer) and world.command(
        commands.StartRollout(newer[0], "operator", strategy=strategy, prepare_only=first)
    )
    if started and hand.rng.random() < _ARMED:
        arm_at(hand, hand.rng.choice(_ROLLOUT_POINTS))
    if started and strategy.probation_ms:
        _doubt(hand, _DOUBTS)
    return started


def _carefully(hand: Hand) -> Strategy:
    return Strategy(BUDGET, soak_ms=hand.rng.choice((0, 1500)), failures=1)


def _doubt(hand: Hand, looks: int) -> None:
    """Look at the provisional behaviour for a while, and perhaps take it back."""
    record = hand.world.store.state.record
    if record is not None and record.probation is not None and hand.rng.random() < _REGRETS:
        stop = commands.AbortRollout("operator", "errors", rollback=True)
        if hand.rng.random() < _HURRIES or not hand.world.command(stop):
            pause_rollout(hand)
    elif looks:
        hand.later(0.5, 2.0, partial(_doubt, hand, looks - 1))


def _windows(hand: Hand) -> tuple[str, ...]:
    """Return a window of one minute that opens within a minute."""
    now_ms = hand.world.store.now_ms(hand.world.agenda.now_s)
    minute = now_ms // 60_000 % (24 * 60) + hand.rng.choice((0, 1))
    begin, end = (f"{one // 60 % 24:02}:{one % 60:02}" for one in (minute, minute + 1))
    return (f"{begin}-{end}",)


def roll_out_bad(hand: Hand) -> bool:
    """Start a rollout of a bad version: the probes fail wherever it is installed."""
    world = hand.world
    if (world.config.probing is None and not world.config.checks) or not roll_out(hand):
        return False
    record = world.store.state.record
    assert record is not None
    assert record.rollout is not None
    world.bad_release = record.rollout.version
    hand.later(8.0, 20.0, lambda: setattr(world, "bad_release", None))
    return True


def roll_out_spoiled(hand: Hand, asks: int = _ASKS) -> bool:
    """Start a rollout as soon as that is possible, and mostly roll it back.

    Its installations can end in another version, or in something that nobody can read.
    """
    if roll_out(hand):
        for machine in hand.world.machines.values():
            machine.install_ends = hand.rng.choice((None, -1, 0, 0, 1))
        if hand.rng.random() < _REGRETS_SPOILED:
            hand.later(1.0, 15.0, partial(abort_rollout, hand, rollback=True))
    elif asks:
        hand.later(0.1, 1.0, partial(roll_out_spoiled, hand, asks - 1))
    return True


def pause_rollout(hand: Hand) -> bool:
    """Pause the rollout for a while."""
    paused = hand.world.command(commands.PauseRollout("operator", "looking"))
    if paused:
        hand.later(0.5, 5.0, partial(hand.world.command, commands.ResumeRollout("operator")))
    return paused


def retry_or_skip(hand: Hand) -> bool:
    """Retry a node's upgrade, or skip a node."""
    world, record = hand.world, hand.world.store.state.record
    if record is None or record.rollout is None or not world.machines:
        return False
    names = [turn.node for turn in record.rollout.turns] or sorted(world.store.state.members)
    name = hand.rng.choice(names) if names else ""
    again = hand.rng.random() < 0.6
    left_out = commands.SkipNode(name, "operator", now=_hurries(hand))
    return world.command(commands.RetryNode(name, "operator") if again else left_out)


def abort_rollout(hand: Hand, *, rollback: bool) -> bool:
    """Abort the rollout, and perhaps contradict that later, even after its end."""
    other = commands.AbortRollout("operator", rollback=hand.rng.random() < 0.5, now=_hurries(hand))
    if hand.rng.random() < _CONTRADICTS:
        hand.later(0.0, 8.0, partial(hand.world.command, other))
    return hand.world.command(
        commands.AbortRollout("operator", rollback=rollback, now=_hurries(hand))
    )


def _hurries(hand: Hand) -> bool:
    return hand.rng.random() < _HURRIES


def leave(hand: Hand) -> bool:
    """Make a node leave the cluster, and come back."""
    if hand.rng.random() < _ARMED:
        arm_at(hand, hand.rng.choice(_LEAVE_POINTS))

    def go(machine: Machine) -> None:
        hand.world.feed(machine, Stop(leave=True))
        hand.revive_later(1.2, 6.0, machine)

    return hand.strike(go)


@on_a_machine
def mark_away(hand: Hand, machine: Machine) -> None:
    """Drain a node for a while."""
    hand.world.feed(machine, SetAway(True))
    hand.later(0.2, 4.0, lambda: hand.world.feed(machine, SetAway(False)))


def join(hand: Hand) -> bool:
    """Add a node of any version, even one that cannot join."""
    machines = hand.world.machines
    newest = max((machine.version for machine in machines.values()), default=0)
    machine = hand.world.add(f"j{len(machines)}", hand.rng.randint(0, newest))
    hand.world.start(machine)
    return True


def resign(hand: Hand) -> bool:
    """Make the master hand over."""
    for machine in hand.world.machines.values():
        if machine.node is not None and machine.node.mastership.holding:
            hand.world.feed(machine, Resign())
            return True
    return False


def hold(hand: Hand) -> bool:
    """Set a hold, and release it after a while."""
    if not hand.world.store.up:
        return False
    hand.world.execute(SetHold("operator", "looking"), "operator")
    hand.later(0.5, 5.0, hand.world.release_hold)
    return True


def hold_for_a_while(hand: Hand) -> bool:
    """Set a hold that ends by itself."""
    if not hand.world.store.up:
        return False
    until_ms = hand.world.store.now_ms(hand.world.agenda.now_s) + hand.rng.randint(200, 4000)
    hand.world.execute(SetHold("operator", "looking", until_ms), "operator")
    return True


def exclude_stopped(hand: Hand) -> bool:
    """Exclude a node whose process is certainly stopped."""
    machine = hand.pick_machine(alive=False)
    if machine is None or hand.world.is_running(machine.name):
        return False
    return _exclude(hand, machine, confirm_stopped=True)


@on_a_machine
def exclude_by_lease(hand: Hand, machine: Machine) -> bool:
    """Exclude any node without checking; the store decides (R7)."""
    return _exclude(hand, machine, confirm_stopped=False)


def _exclude(hand: Hand, machine: Machine, *, confirm_stopped: bool) -> bool:
    store = hand.world.store
    member = store.state.members.get(machine.name)
    if member is None or not store.up:
        return False
    request = Exclude(machine.name, "operator", "gone", confirm_stopped, member.incarnation)
    hand.world.execute(request, "operator")
    return True
