"""A simulated operator who reads the screens, and does literally what a remedy says.

The operator never looks at a blocker's code. Apart from the remedies (`Way`), they know only what a
person at the machines can see: whether a host is gone, whether its fault can be repaired, and
whether a release works. Those facts decide whether a remedy's condition holds, and whether the
remedy can be carried out at all.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise, takewhile

from peerupgrade.api.overview import findings_in
from peerupgrade.api.responses import why_response
from peerupgrade.core.assessment.assess import assess
from peerupgrade.core.assessment.report import ClusterReport
from peerupgrade.core.assessment.values import Assessment
from peerupgrade.core.data.partition_requests import Question, execute_dialogue
from peerupgrade.core.explain.node_status import for_visitor, local_blockers, node_status
from peerupgrade.core.explain.why import explain, other_failures
from peerupgrade.core.liveness.verdicts import NO_EVIDENCE, judge
from peerupgrade.core.membership.knowledge import NodeState
from peerupgrade.core.messages import inputs, requests
from peerupgrade.core.messages.effects import PersistedState
from peerupgrade.core.messages.replies import Done, Failed, Reply, Resolved, SnapshotRead
from peerupgrade.core.model import advised
from peerupgrade.core.model.good_release import is_rejected_release
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.migration_notes import Migration
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.schemes import parse_version
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.ways import (
    ASK_WHY,
    SEE_OTHERS,
    Act,
    If,
    Way,
    Ways,
    run,
    start,
)
from peerupgrade.core.raising.hold_orders import change_holds
from peerupgrade.core.raising.migration_orders import MigrationOrder, order_migration
from peerupgrade.core.reasons.node_reasons import no_master, store_unreachable
from peerupgrade.core.refusals import refusal_error
from peerupgrade.core.rollout.commands import OperatorCommand, StartRollout
from peerupgrade.core.rollout.offers import Offers, carry_out, command_of
from peerupgrade.core.rollout.rollback import rollback_target
from peerupgrade.errors import RefusedError, UnknownMemberError
from tests.sim.checks.judging import require
from tests.sim.machines.application import COLLECTION
from tests.sim.machines.machine import Machine
from tests.sim.world import World

_BY = "operator"
# How long the operator waits between two parts of a remedy, such as a repair and a resume.
_REPAIR_S = 30.0


@dataclass(frozen=True, slots=True)
class Advice:
    """The remedies of one blocker or refusal.

    Attributes:
        source: The code of the blocker, or the rule of the refusal.
        is_planned: Whether the blocker is a planned wait, being neither urgent nor work in
            progress.
    """

    source: str
    ways: Ways
    is_planned: bool = False


@dataclass(slots=True)
class Operator:
    """The operator of one simulated cluster.

    With `is_patient`, the operator sits out planned waits instead of trying the next remedy.
    """

    world: World
    is_patient: bool = False
    name: str = _BY

    # --- reading ----------------------------------------------------------------------------------

    def state(self, *, all_hooks: bool = False) -> Snapshot:
        """Return the store's contents, even if it is down, without affecting the simulation."""
        world, now_s = self.world, self.world.agenda.now_s

        def answer(question: Question) -> Reply:
            server = world.server_of(question.place)
            if server is not world.store and not server.up:
                return Failed("timed out")
            return server.execute(question.request, now_s)[0]

        read = requests.ReadSnapshot(all_hooks=all_hooks)
        reply = execute_dialogue(read, world.store.state.record, answer)
        assert isinstance(reply, SnapshotRead)
        return reply.snapshot

    def why(self) -> ClusterReport:
        """Return the report of `peerupgrade why`, as a running node would give it, if one runs."""
        world, seen = self.world, self.state()
        own, evidence = for_visitor([no_master("", None, 0)], seen), NO_EVIDENCE
        if not world.store.up:
            own = [store_unreachable("", "", 0)]
        running = list(filter(_answers, world.machines.values()))
        if seen.record and not all(member.check_in_ms for member in seen.members.values()):
            # Some member does not check in. Only the master is sure to notice
            # that such a member is missing, so ask the master.
            running = [
                machine for machine in running if machine.name == seen.record.master
            ] or running
        asked = next(iter(running), None)
        if asked is not None and asked.node is not None:
            now_s = world.clock_s(asked)
            own = local_blockers(node_status(asked.node, now_s), seen.now_ms, world.store.up)
            evidence = asked.node.witness.evidence(now_s, seen.now_ms)
        liveness = judge(seen, evidence)
        blockers = tuple(explain(seen, seen.now_ms, liveness, None, own))
        return ClusterReport(blockers, world.store.up, seen.now_ms, "", seen, seen.now_ms, liveness)

    def assessment(self, report: ClusterReport) -> Assessment:
        """Return what every screen says in the state of a report."""
        return assess(report, findings=findings_in(why_response(report)))

    def headline(self, report: ClusterReport) -> str:
        """Return the first line of `peerupgrade status`."""
        return self.assessment(report).verdict.text

    def advice(self, report: ClusterReport) -> list[Advice]:
        """Return the errors of refused nodes, and then the blockers, the most urgent first."""
        blockers = sorted(
            report.blockers, key=lambda blocker: (not blocker.is_urgent, blocker.in_progress)
        )
        if report.live and report.snapshot is not None:
            blockers += other_failures(report.snapshot, report.liveness, report.blockers)
        # A node's error is as old as its refusal. The store may have restarted since, so follow the
        # error only if its first remedy would still be accepted.
        offers = Offers(self.state())
        errors = filter(None, map(_error_of, self.world.machines.values()))
        refusals = [error for error in errors if self.world.store.up and offers.of(error.ways[:1])]
        return [
            *refusals,
            *(
                Advice(blocker.code, blocker.ways, not (blocker.is_urgent or blocker.in_progress))
                for blocker in blockers
            ),
        ]

    def first_remedy(self, advice: Advice) -> Way | None:
        """Return the best remedy that can be carried out, or None.

        Remedies after a reference to other advice, such as "ask `why`", are not considered.
        """
        for way in takewhile(lambda way: way not in (ASK_WHY, SEE_OTHERS), advice.ways):
            is_too_long = way.act == Act.WAIT and advice.is_planned and not self.is_patient
            if self.can(way) and not is_too_long:
                return way
        return None

    def can(self, way: Way) -> bool:
        """True if a remedy's condition holds, and the operator can carry the remedy out.

        Remedies that only tell the operator to look at something never count, because they change
        nothing.
        """
        world, machines = self.world, self._machines(way)
        if not self._condition_holds(way):
            return False
        if way.act == Act.START and not way.nodes:
            return any(machine.node is None for machine in machines)
        if way.act in (Act.START, Act.INSTALL):
            return bool(machines) and (way.act == Act.START or bool(self._release(way)))
        if way.act == Act.FIX:
            # A repair that names no node is about the store, which can always be restarted.
            return world.is_repairable(machines) or not (way.nodes or world.store.up)
        if way.act == Act.ROLL_OUT:
            return bool(self._release(way))
        return way.act not in (Act.LOOK, Act.INSPECT_DATA)

    def _condition_holds(self, way: Way) -> bool:
        """True if a remedy's condition holds in the simulated world.

        "If it lasts" never holds, because the screen must change by itself if a wait lasts too
        long.
        """
        world = self.world
        match way.condition:
            case If.GONE | If.STOPPED | If.REPLACED:
                return any(map(self._is_gone, way.nodes))
            case If.TRUSTED | If.ONLY_FORWARD | If.AT_FAULT:
                return self._trusts_newest() != (way.condition == If.AT_FAULT)
            case If.OLDER_WORKS | If.OLDER_BROKEN:
                seen = self.state()
                older = rollback_target(seen) if is_formed(seen) else None
                older = way.command.version if isinstance(way.command, advised.RollBack) else older
                is_bad = older is not None and world.is_bad(world.versions.index(older))
                return is_bad == (way.condition == If.OLDER_BROKEN)
            case If.BOTH_BROKEN:
                return (
                    self._condition_holds(way.only(If.OLDER_BROKEN)) and not self._trusts_newest()
                )
            case If.REMOVED:
                release = getattr(way.command, "version", None)
                living = (
                    machine for machine in world.machines.values() if machine.node is not None
                )
                return all(world.versions[machine.version] == release for machine in living)
            case If.MIGRATED | If.NOT_MIGRATED:
                # Simulated migrations have no data, so the size of the cluster varies the answer.
                return bool(len(world.machines) % 2) == (way.condition == If.MIGRATED)
            case If.ON_DISK:
                members = world.store.state.members
                return all(
                    (failed := members[machine.name].preparation) is not None
                    and world.has_on_disk(machine, world.versions.index(failed.version))
                    for machine in self._machines(way)
                )
            case If.VICTIM:
                newest = max(machine.version for machine in world.machines.values())
                return world.is_bad(newest) and not world.is_repairable(self._machines(way))
            case _:
                return way.condition not in (If.LASTS, If.OBSOLETE, If.DEPLOYED)

    def _machines(self, way: Way) -> list[Machine]:
        """Return the machines that a remedy is about, as far as they still exist."""
        names: Iterable[str] = way.nodes or self.world.machines
        if way.act == Act.INSTALL and not way.nodes:
            names = self.world.store.state.members or names
        found = (self.world.machines.get(name) for name in names)
        return [machine for machine in found if machine is not None]

    def _is_gone(self, name: str) -> bool:
        """True if a member's machine, or the disk with its identity, is lost."""
        member, machine = self.world.store.state.members.get(name), self.world.machines.get(name)
        if machine is None or member is None:
            return True
        membership = machine.node.membership if machine.node is not None else None
        if membership is None or membership.persisted_state.token == member.token:
            return False
        return not (membership.registered and membership.incarnation == member.incarnation)

    def _trusts_newest(self) -> bool:
        """True if the newest release that is installed or rolled out is not bad or rejected."""
        world, record = self.world, self.world.store.state.record
        newest = max(machine.version for machine in world.machines.values())
        if record is not None and record.rollout is not None and not record.rollout.task:
            newest = max(newest, world.versions.index(record.rollout.version))
        is_rejected = record is not None and is_rejected_release(record, world.versions[newest])
        return not (is_rejected or world.is_bad(newest))

    def _release(self, way: Way) -> str:
        """Return the release that a remedy names, or the next one that works; "" if none does."""
        world, record = self.world, self.world.store.state.record
        if way.arguments[0] != advised.A_WORKING_RELEASE:
            return way.arguments[0]
        newest = max(machine.version for machine in world.machines.values())
        for release, version in list(enumerate(world.versions))[newest + 1 :]:
            unsupported = world.versions[: world.versions.index(world.lowest_supported(release))]
            # Neither this release nor a later one supports the acting version.
            if world.acting in unsupported:
                break
            if not (world.is_bad(release) or (record and is_rejected_release(record, version))):
                return version.text
        return ""

    # --- acting -----------------------------------------------------------------------------------

    def follow(self, source: str, way: Way, *, has_waited: bool = False) -> None:
        """Carry out a remedy and its further parts; raise `ViolationError` if one is refused.

        `has_waited` says that this remedy is the part that follows a wait.
        """
        if way.act != Act.WAIT:
            self.world.narrate(
                f"the operator follows {source}: {way.act} {way.nodes} {way.arguments}"
            )
        pause, seen = self._pause(), self.state()
        try:
            self._do(way)
        except (RefusedError, UnknownMemberError) as error:
            if has_waited and getattr(error, "rule", "") == Rule.NOTHING_TO_DO:
                return  # its aim was reached during the wait
            require(f"S64: {source} advises `{way.act}`, which is refused: {error.message}")
        for before, next_part in pairwise((way, *way.then)):
            # If the situation has changed during a wait, the remaining parts are outdated. A person
            # would read the screen again instead of carrying them out.
            if before.act == Act.WAIT and not self._wait_for_rollout_end():
                return
            if before.act == Act.WAIT and self._was_overtaken(seen):
                return
            if before.act == Act.WAIT and self._was_hold_released(seen, way):
                return
            # A person lets a repair take effect before resuming, and does not resume if the rollout
            # has meanwhile paused for another reason.
            if next_part.act == Act.RESUME:
                self.world.run_for(_REPAIR_S)
            if next_part.act != Act.RESUME or self._pause() == pause:
                self.follow(source, next_part, has_waited=before.act == Act.WAIT)

    def _pause(self) -> Hold | None:
        return rollout.pause if (rollout := self.world.rollout) else None

    def _wait_for_rollout_end(self) -> bool:
        """Wait for a while, and return whether the rollout has ended."""
        self.world.run_for(_REPAIR_S)
        return self.world.rollout is None

    def _was_overtaken(self, seen: Snapshot) -> bool:
        """True if the acting version has risen because the older members of `seen` are all gone.

        Advice holds for the members that the cluster has (R79), and cannot know that one will
        never return. Any other raise during a wait may be the work of the advice itself.
        """
        now = self.state()
        if not (is_formed(seen) and is_formed(now)) or now.record.acting <= seen.record.acting:
            return False
        older = [
            member.id for member in seen.members.values() if member.installed < now.record.acting
        ]
        return bool(older) and not any(name in now.members for name in older)

    def _was_hold_released(self, seen: Snapshot, way: Way) -> bool:
        """True if the version has risen because somebody else has released an indefinite hold."""
        now = self.state()
        if not (is_formed(seen) and is_formed(now)) or now.record.acting <= seen.record.acting:
            return False
        hold = seen.record.hold
        # The advice could have foreseen the end of a hold that ends by itself.
        if hold is None or hold.until_ms or hold.release is not None:
            return False
        return now.record.hold is None and all(part.act != Act.RELEASE for part in (way, *way.then))

    def order(self, command: OperatorCommand) -> None:
        """Give a command, and raise its refusal."""
        self._ask(carry_out(self.state(), command))

    def change_holds(self, order: requests.SetHold | requests.ReleaseHold) -> None:
        """Run `hold` or `release`, and raise its refusal."""
        if request := change_holds(self.state(), order):
            self._ask(request)

    def _do(self, way: Way) -> None:
        world = self.world
        if way.words:
            self._do_manually(way, self._machines(way))
        elif way.act == Act.ROLL_OUT:
            self.order(StartRollout(parse_version(self._release(way)), _BY))
        elif isinstance(way.command, advised.Skip) and len(way.nodes) > 1:
            for name in way.nodes:
                self._do(run(way.command, name))
        elif isinstance(way.command, advised.Hold):
            self.change_holds(requests.SetHold(self.name, way.command.reason))
        elif isinstance(way.command, advised.Release):
            owner = way.command.owner
            self.change_holds(
                requests.ReleaseHold(self.name, owner=owner, allows_removed=not owner)
            )
        elif way.act == Act.RESIGN:
            for machine in self._machines(way):
                world.feed(machine, inputs.Resign())
        elif command := command_of(way, _BY):
            self.order(command)
        else:
            for request in self._requests(way):
                self._ask(request)

    def _do_manually(self, way: Way, machines: list[Machine]) -> None:
        """Carry out a remedy that is no command of peerupgrade, such as a repair or a start."""
        world = self.world
        if way.act == Act.FIX and not (way.nodes or world.store.up):
            world.store.restart()
            world.network.resubscribe(*world.machines.values())
        elif way.act == Act.FIX:
            world.repair(machines)
        release = self._release(way) if way.act == Act.INSTALL else ""
        for machine in machines:
            if release:
                world.install_by_hand(machine, release)
            elif way.act == Act.FIX and way.nodes and machine.node is None:
                world.restart(machine)  # whoever repairs a host sees that its node is not running
            elif way.act == Act.RESET:
                machine.disk, machine.disk_lost = PersistedState(), True
            elif way.act == Act.UPDATE:
                machine.level += 1 if way.arguments == ("newer",) else -1
            needs_start = way.act in (Act.START, Act.RESET, Act.UPDATE)
            # A remedy that names no node is meant only for the nodes that are down.
            if needs_start and (way.nodes or not machine.node):
                world.restart(machine)

    def _requests(self, way: Way) -> list[requests.Request]:
        """Return the store requests for a command that only the store checks."""
        members, command = self.world.store.state.members, way.command
        if isinstance(command, advised.Exclude):
            # A stopped node that is expected back is no member, but can be excluded, too.
            numbers = {node.id: 0 for node in self.world.store.state.stopped}
            numbers |= {member.id: member.incarnation for member in members.values()}
            return [
                requests.Exclude(name, _BY, "gone", command.confirm_stopped, numbers[name])
                for name in way.nodes
                if name in numbers and self._is_gone(name)
            ]
        if isinstance(command, advised.ReturnSlot):
            outcome = requests.SlotOutcome(command.outcome)
            return [requests.ReturnSlot(way.nodes[0], _BY, outcome)]
        if isinstance(command, advised.SkipMigration | advised.RunMigration):
            migration = Migration(command.version, command.name)
            order = MigrationOrder(migration, way.act == Act.SKIP_MIGRATION, _BY)
            return [order_migration(self.state(all_hooks=True), order)]
        known: dict[str, requests.Request] = {
            Act.RESUME_DATA: requests.ReleaseHold(_BY, kind="pause"),
            Act.RETRY_DATA: requests.Resolve(COLLECTION, "", "retry", _BY),
        }
        return [known[way.act]]

    def _ask(self, request: requests.Request) -> None:
        reply = self.world.execute(request, _BY) if self.world.store.up else None
        # An exclusion holds even if the reply adds that some partitions have yet to learn of it.
        is_excluded = (
            isinstance(request, requests.Exclude) and request.id not in self.state().members
        )
        if not (is_excluded or isinstance(reply, Done | Resolved)):
            raise RefusedError(f"the store answers {reply}"[:200])


def _answers(machine: Machine) -> bool:
    """True if a machine's node would answer `why`. A real node exits when it is refused."""
    return machine.node is not None and machine.node.membership.refusal is None


def _error_of(machine: Machine) -> Advice | None:
    """Return the advice in the error with which a node has stopped."""
    membership = machine.node.membership if machine.node is not None else None
    if membership is not None and membership.state is NodeState.EXCLUDED:
        return Advice("refusal excluded", (start(machine.name),))
    # A node keeps its last refusal, although it may have been admitted since.
    if membership is None or membership.refusal is None or membership.state is NodeState.STANDBY:
        return None
    config = membership.config
    error = refusal_error(
        membership.refusal, config.id, config.installed, config.lowest, config.scheme
    )
    return Advice(f"refusal {error.rule}", error.ways)
