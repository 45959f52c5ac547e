"""Checks that rollouts take nodes down safely, and leave each with the right release.

For example, no more nodes are down than allowed, nothing is installed on a serving node, and no
finished step runs again (S15, S18-S20, S25, S30, S32, S33, S35, S37).
"""

from __future__ import annotations

from dataclasses import dataclass, field

from peerupgrade.core.messages.effects import Operate
from peerupgrade.core.messages.replies import Done
from peerupgrade.core.messages.requests import Exclude, ReturnSlot, SlotOutcome, TakeSlot
from peerupgrade.core.model.history import HistoryKind
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, TurnProgress, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.members import parse_id
from tests.sim import invariants
from tests.sim.checks.coverage import Coverage
from tests.sim.checks.judging import check_turn_step, require
from tests.sim.checks.liveness_check import LivenessCheck
from tests.sim.machines import observed
from tests.sim.machines.kernel import Kernel
from tests.sim.machines.machine import Machine
from tests.sim.orchestrator import BUDGET
from tests.sim.redis_servers import SimStore


@dataclass(slots=True)
class RolloutCheck:
    """Checks the invariants of node upgrades, whether a rollout or a script runs them.

    Attributes:
        down: The members that were taken down with a slot, and do not serve again yet.
        ran: For each machine, the steps that have run since it last lost its disk, each as (id of
            the turn, step, number of the attempt).
        upgraded: For each rollout, the ids of the turns that install its version or run its task,
            such as a restart.
        ready: For each node, the id of the last prepare step (such as a download) that has
            succeeded.
        ran_task: For each node, the turn in which it last ran a task.
        changed: For each rollout, the nodes on which it has begun to install, with their tokens.
        untried: For each machine that starts a new release while the old one still serves, the turn
            and that new release.
        repairs: The ids of the turns that roll back a broken program, which spend no budget.
        has_lost_slots: Whether the store has ever lost writes that may have included slots.
    """

    coverage: Coverage
    down: set[str] = field(default_factory=set)
    ran: dict[str, set[tuple[str, TurnStep, int]]] = field(default_factory=dict)
    upgraded: dict[str, set[str]] = field(default_factory=dict)
    ready: dict[str, str] = field(default_factory=dict)
    ran_task: dict[str, str] = field(default_factory=dict)
    changed: dict[str, dict[str, str]] = field(default_factory=dict)
    untried: dict[str, tuple[str, Version]] = field(default_factory=dict)
    repairs: set[str] = field(default_factory=set)
    has_lost_slots: bool = False
    liveness: LivenessCheck = field(init=False)

    def __post_init__(self) -> None:
        self.liveness = LivenessCheck(self.coverage)

    def observe(self, world: Kernel, event: observed.Observed) -> None:
        """Check the invariants of node upgrades after one event of the simulation."""
        if isinstance(event, observed.StoreServed):
            self._check_slot_of_script(world, event)
            self.liveness.observe(world, event)
        match event:
            case observed.EffectEmitted(machine, Operate(version)) if version is not None:
                self.down.discard(machine.name)
                self._check_return(machine, version)
            case observed.EffectEmitted(machine, Operate()) if self._is_taken_down(world, machine):
                self._take_down(machine)
            case observed.TakenDown(machine) if _is_member(world, machine):
                self._take_down(machine)
            case observed.StepBegins(machine, order):
                self._step_begins(world, machine, order.progress)
            case observed.StepRan(machine, order) if order.progress.step is TurnStep.PREPARE:
                self.ready[machine.name] = order.progress.turn
                self.coverage.note("S25")
            case observed.StepRan(machine, order):
                self._task_ran(machine, order.progress)
                self._note_untried(machine, order.progress)
                ran = self.ran.setdefault(machine.place, set())
                ran.add((order.progress.turn, order.progress.step, order.progress.attempt))
            # A node that has lost its disk cannot know which steps it has run.
            case observed.NodeStarted(machine) if not machine.disk.token:
                self.ran.pop(machine.place, None)
                self.untried.pop(machine.place, None)
            case observed.NodeStarted(machine) if machine.disk.turn_progress is not None:
                self._started_by_hand(world, machine, machine.disk.turn_progress)
            case observed.StoreServed(
                _, ReturnSlot(id=name, outcome=SlotOutcome.GONE) | Exclude(id=name), Done()
            ):
                self.down.discard(name)
            case observed.WritesLost() if _forgets_slots(world):
                self.down &= set(world.store.state.slots)
                self.has_lost_slots = True
            case _:
                pass

    def _check_slot_of_script(self, world: Kernel, served: observed.StoreServed) -> None:
        """Check how a script gets and returns its slot (S37).

        The script must not get a slot while too many nodes are down, nor return the slot before the
        node's program is healthy. Only a newly granted slot is checked, because a script that
        already has one may ask for it again at any time.
        """
        state = served.store.state
        match served.request, served.reply:
            case TakeSlot(id=name, token=""), _ if _was_just_taken(world, served.store, name):
                members = state.members.values()
                require(invariants.slot_is_affordable(state.members[name], members, BUDGET))
            case ReturnSlot(id=name, token="", outcome=outcome), Done():
                if outcome is SlotOutcome.UP and state.members[name].health is not None:
                    self.coverage.note("S37")
                    require(invariants.returned_when_healthy(state.members[name]))
            case _:
                pass

    def _note_untried(self, machine: Machine, progress: TurnProgress) -> None:
        """Note a release that is installed beside the serving one, until it has taken over."""
        config = machine.membership.config if machine.node is not None else None
        if config is None or not config.takes_over:
            return
        if progress.step in (TurnStep.INSTALL, TurnStep.RESTART):
            self.untried.pop(machine.place, None)
        if progress.step is TurnStep.INSTALL and progress.version != config.installed:
            self.untried[machine.place] = (progress.turn, progress.version)
        if progress.is_undoing:
            self.coverage.note("S35")

    def _check_return(self, machine: Machine, acting: Version) -> None:
        """Check that a node which serves again has not kept a release that never ran (S35)."""
        work, untried = machine.disk.turn_progress, self.untried.pop(machine.place, None)
        if work is not None and untried is not None and untried[0] == work.turn:
            require(invariants.rejected_release_is_gone(machine.name, work, untried[1], acting))

    def _started_by_hand(self, world: Kernel, machine: Machine, progress: TurnProgress) -> None:
        """Note whether a node's start counts as the restart that a rollout has ordered for it.

        A rollout can run a task, such as a restart, on one node after the other. `progress` is how
        far this node had got with that before it started. The start counts if the node had reached
        the step `restart`, or if the task is a restart and the node is no longer a member.
        """
        self._task_ran(machine, progress)
        if progress.task == RolloutKind.RESTART and machine.name not in world.store.state.members:
            self.ran_task[machine.name] = progress.turn

    def _task_ran(self, machine: Machine, progress: TurnProgress) -> None:
        if progress.task and progress.step is TurnStep.RESTART:
            self.ran_task[machine.name] = progress.turn

    def _is_taken_down(self, world: Kernel, machine: Machine) -> bool:
        """True if a node is stopping for its upgrade, and counts against the limit of nodes down.

        The node does not count if the store has lost its slot, because the store may then give that
        slot to another node. Nor does a repair count (R64).
        """
        if machine.node is None:
            return False
        progress = machine.membership.persisted_state.turn_progress
        if progress is None or not progress.is_out_of_service or progress.step != TurnStep.LEAVE:
            return False
        if progress.turn in self.repairs:
            return False
        return not self.has_lost_slots or machine.name in world.store.state.slots

    def _take_down(self, machine: Machine) -> None:
        self.down.add(machine.name)
        require(invariants.within_budget(self.down, BUDGET))

    def _step_begins(self, world: Kernel, machine: Machine, progress: TurnProgress) -> None:
        ran = self.ran.get(machine.place, set())
        if any((progress.turn, progress.step) == (turn, step) for turn, step, _ in ran):
            self.coverage.note("S19")  # an operator lets it run again
        if progress.step in (TurnStep.INSTALL, TurnStep.RESTART):
            self.coverage.note("S18")
        # After a failover, the node may have reported to the old primary that it is away.
        membership, store = machine.membership, machine.link.abandoned or world.store
        member = store.state.members.get(machine.name)
        has_lost_writes = store.verified_record is None or store.unnoticed
        # The store's entry proves nothing if it may be outdated, or belongs to another process.
        if has_lost_writes or (member is not None and member.incarnation != membership.incarnation):
            member = None
        goes_back = progress.is_restoring or progress.undo_began is not None
        if progress.step is TurnStep.INSTALL and not goes_back:
            self._install_begins(world, machine)
        operates = membership.operating is not None
        check_turn_step(machine.name, progress, ran, member, operates=operates)

    def _install_begins(self, world: Kernel, machine: Machine) -> None:
        """Note that a rollout changes a node, so that its rollback must restore the node (S30).

        A node whose release was already unreadable is left out, because this rollout has not broken
        it.
        """
        rollout = world.rollout
        if rollout is None or rollout.turn_of(machine.name) is None or machine.is_corrupt:
            return
        token = machine.membership.persisted_state.token
        self.changed.setdefault(rollout.id, {}).setdefault(machine.name, token)

    def ended(self, world: Kernel, store: SimStore, rollout: Rollout) -> None:
        """Check that a finished rollout has missed no node.

        Nodes that were skipped are exempt. After a task, such as a restart, each node must have run
        it. After a downgrade or a rollback, each must have the older version. Ordinary upgrades are
        not checked here.
        """
        record, members = store.state.record, store.state.members
        if rollout.kind.keeps_versions and rollout.phase.goes_forward:
            for name in members.keys() - set(rollout.skipped):
                self.coverage.note("S32")
                # Ids sort by time, so a turn of this rollout has a higher id than the rollout.
                ran_in = self.ran_task.get(name, "0.0")
                if parse_id(ran_in) <= parse_id(rollout.id):
                    require(f"S32: the task {rollout.task!r} is over, and {name} has not run it")
        if record is None or record.acting is None or rollout.phase is RolloutPhase.ABORTED:
            return
        # A rollback may end without a member that is away, but it has to say so (R70).
        listed = record.rollout_end.skipped if record.rollout_end is not None else ()
        away = {name for name, one in members.items() if one.membership is MembershipState.AWAY}
        left_out = away.intersection(listed).union(rollout.skipped)
        # If the cluster acts above the target again, the older release can no longer be demanded.
        if rollout.kind is RolloutKind.DOWNGRADE and rollout.version >= record.acting:
            for name in members.keys() - left_out:
                self.coverage.note("S33")
                require(invariants.has_no_newer_version(rollout, members[name]))
        if rollout.phase is not RolloutPhase.ROLLING_BACK:
            return
        good = max(rollout.last_good or record.acting, record.acting)
        # A member has restored a raise that the store had lost, so it is too late to roll back.
        if good.satisfies(rollout.version):
            return
        for machine in world.machines.values():
            member = members.get(machine.name)
            # A node with another token has lost its disk, and with it the note of the installation.
            is_same_disk = member and member.token == self.changed.get(rollout.id, {}).get(
                machine.name
            )
            if member is not None and is_same_disk and machine.name not in left_out:
                self.coverage.note("S30")
                readable = not machine.is_corrupt
                require(invariants.has_good_release(rollout, good, member, is_readable=readable))

    def turns_given(self, world: Kernel, store: SimStore, record: ClusterRecord) -> None:
        """Check that the turns which the master has just given in `record` are safe."""
        rollout, members = record.rollout, store.state.members
        assert rollout is not None
        now = (record.epoch, record.revision)
        given = [turn for turn in rollout.turns if parse_id(turn.id)[:2] == now]
        upgraded = self.upgraded.setdefault(rollout.id, set())
        upgraded |= {turn.id for turn in given if rollout.task or turn.version == rollout.version}
        ready = {name for name, turn in self.ready.items() if parse_id(turn) > parse_id(rollout.id)}
        # The master does not wait for the prepare step of members that it takes for down.
        ready |= self.liveness.silent_members(world, record.master)
        for turn in given:
            if invariants.is_repair(rollout, members[turn.node], members.values()):
                self.repairs.add(turn.id)
            if rollout.kind is RolloutKind.DOWNGRADE:
                require(invariants.older_version_is_safe(record, turn))
            require(invariants.all_have_prepared(rollout, turn, members, ready))
            require(invariants.only_healthy_upgraded(rollout, turn, members, upgraded))


def _was_just_taken(world: Kernel, store: SimStore, name: str) -> bool:
    """True if the store's latest history entry has just granted this node's slot."""
    last = store.state.history[-1] if store.state.history else {}
    entry = (last.get("kind"), last.get("inputs"), last.get("at_ms"))
    return entry == (HistoryKind.SLOT_TAKEN, name, str(store.now_ms(world.agenda.now_s)))


def _is_member(world: Kernel, machine: Machine) -> bool:
    """True if this machine's process, not another of the same name, is the registered member."""
    member = world.store.state.members.get(machine.name)
    if machine.node is None or member is None:
        return False
    return machine.membership.persisted_state.token == member.token


def _forgets_slots(world: Kernel) -> bool:
    """True if the store's loss of writes may include slots.

    Every slot is copied to the store's replica. So slots are lost only if there is no replica, or
    if the store was wiped.
    """
    return not world.store.with_replica or world.store.state.record is None
