"""Invariants: functions that check one moment or one change of the whole cluster.

The simulator, the exploration of small worlds and the checker of real runs call these after every
event; production code does not. Each returns None, or a message that begins with the invariant's
number, such as S1. The guide lists them in `guarantees.md`. A docstring that begins with such a
number states what must hold.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import pairwise
from typing import TypeAlias

from msgspec import Struct

from peerupgrade.core.model.hooks import HookState, Job
from peerupgrade.core.model.levels import LOWEST_LEVEL
from peerupgrade.core.model.member import HealthState, Member, MembershipState, is_healthy
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.versions import Version

ActingOrder: TypeAlias = tuple[int, str]  # see `ClusterRecord.acting_order`


class OperatingNode(Struct, frozen=True):
    """A node that operates at this moment."""

    id: str
    start: tuple[str, int]  # its token and incarnation
    installed: Version
    lowest: Version
    version: Version
    level: int = LOWEST_LEVEL  # the protocol level that it uses
    levels: tuple[int, int] = (LOWEST_LEVEL, LOWEST_LEVEL)  # lowest and highest that it speaks
    # The next version, while its behaviour is on for a probation.
    provisional: Version | None = None


# --- one moment -----------------------------------------------------------------------------------


def acting_not_above_installed(
    record: ClusterRecord | None, operating: Sequence[OperatingNode]
) -> str | None:
    """S1: the acting version is installed on every operating member."""
    if record is None or record.acting is None:
        return None
    for node in operating:
        if record.acting > node.installed:
            return f"S1: the cluster acts at {record.acting}, {node.id} has {node.installed}"
    return None


def operates_within_supported(operating: Sequence[OperatingNode]) -> str | None:
    """S3: every node operates at a version between its lowest supported and its installed one."""
    for node in operating:
        if not node.lowest <= node.version <= node.installed:
            return (
                f"S3: {node.id} operates at {node.version}, supports {node.lowest} to"
                f" {node.installed}"
            )
    return None


def mutually_understood(operating: Sequence[OperatingNode]) -> str | None:
    """S7: every operating node supports the versions of all others."""
    if len(operating) < 2:
        return None
    newest = max(operating, key=lambda node: node.version)
    oldest = min(operating, key=lambda node: node.version)
    for node in operating:
        for other in (newest, oldest):
            if not node.lowest <= other.version <= node.installed:
                return (
                    f"S7: {node.id} supports {node.lowest} to {node.installed}, {other.id} operates"
                    f" at {other.version}"
                )
    return None


def protocol_understood(operating: Sequence[OperatingNode]) -> str | None:
    """S24: every operating node speaks the protocol levels that the others use."""
    used = {node.level: node.id for node in operating}
    for node in operating:
        lowest, highest = node.levels
        for level, other in used.items():
            if not lowest <= level <= highest:
                return f"S24: {node.id} speaks levels {lowest} to {highest}, {other} uses {level}"
    return None


def provisional_understood(operating: Sequence[OperatingNode]) -> str | None:
    """S27: while one node tries out a version's behaviour, all operating nodes have it."""
    trying = [node for node in operating if node.provisional is not None]
    for node in operating if trying else ():
        for other in trying:
            if other.provisional is not None and node.installed < other.provisional:
                return (
                    f"S27: {other.id} behaves provisionally as {other.provisional}, {node.id} has"
                    f" {node.installed}"
                )
    return None


def runs_as_member(
    node_id: str, supported: tuple[Version, Version], acting: Version | None, *, has_left: bool
) -> str | None:
    """S31: a program that runs before the store confirms its node is safe to run.

    Its node must still be a member, and it must support the acting version.

    Args:
        node_id: The unconfirmed node.
        supported: The lowest and the highest version that its program supports.
        acting: The cluster's acting version; None if the store cannot know this member.
        has_left: Whether the member had left before its restart.
    """
    if has_left:
        return f"S31: the program of {node_id} runs unconfirmed, although the node has left"
    lowest, installed = supported
    if acting is not None and not lowest <= acting <= installed:
        return (
            f"S31: the program of {node_id} runs unconfirmed and supports {lowest} to {installed},"
            f" the cluster acts at {acting}"
        )
    return None


def kept_program_fits(node_id: str, told: ActingOrder, acting: ActingOrder) -> str | None:
    """S34: a program that keeps running during its node's upgrade has the acting version."""
    if told == acting:
        return None
    return f"S34: the program of {node_id} goes on at {told}, the cluster acts at {acting}"


def data_readable(data: Version | None, operating: Sequence[OperatingNode]) -> str | None:
    """S6: every operating node can read the oldest data."""
    if data is None:
        return None
    for node in operating:
        if node.lowest > data:
            return f"S6: data may be in the format of {data}, {node.id} reads {node.lowest} and up"
    return None


def documents_readable(
    formats: Collection[Version], operating: Sequence[OperatingNode]
) -> str | None:
    """S6: every operating node can read the formats of all stored documents."""
    for node in operating:
        for format_ in formats:
            if not node.lowest <= format_ <= node.installed:
                return (
                    f"S6: a record is in format {format_}, {node.id} reads {node.lowest} to"
                    f" {node.installed}"
                )
    return None


def no_older_document(data: Version | None, formats: Collection[Version]) -> str | None:
    """S9: no document is older than the data version."""
    oldest = min(formats, default=None)
    if data is not None and oldest is not None and oldest < data:
        return f"S9: the data version is {data}, a record is in format {oldest}"
    return None


def converted_once(key: str, brought_through: Sequence[Version], format_: Version) -> str | None:
    """S11: a document is converted to each format once, and ends in the format it names."""
    for before, after in pairwise(brought_through):
        if after <= before:
            return f"S11: record {key} was converted to {after} after {before}"
    if brought_through[-1] != format_:
        return (
            f"S11: record {key} is marked as {format_}, but was converted to {brought_through[-1]}"
        )
    return None


def no_write_lost(key: str, found: int | None, written: int | None) -> str | None:
    """S11: a document contains its newest write. Writes are identified by numbers."""
    if found != written:
        return f"S11: record {key} holds write {found}, the newest is {written}"
    return None


def newest_is_read(key: str, found: int | None, possible: Collection[int | None]) -> str | None:
    """S28: a read returns the newest write of a document, or one made during the read."""
    if found not in possible:
        return f"S28: record {key} was read with write {found}, the newest are {possible}"
    return None


def layout_is_kept(record: ClusterRecord, persisted: ClusterRecord | None) -> str | None:
    """S29: a verified store has not forgotten to which partitions its members have written."""
    if persisted is None or persisted.generation != record.generation:
        return None
    if persisted.layout > record.layout:
        return f"S29: verified with layout {record.layout}, a member knows {persisted.layout}"
    return None


def excluded_never_operates(
    excluded: Collection[tuple[str, int]], operating: Sequence[OperatingNode]
) -> str | None:
    """S8: a start of a node that was excluded never operates again."""
    for node in operating:
        if node.start in excluded:
            return f"S8: {node.id} operates although incarnation {node.start[1]} was excluded"
    return None


# --- one change -----------------------------------------------------------------------------------


def acting_never_falls(before: ClusterRecord | None, after: ClusterRecord) -> str | None:
    """S2: the acting version falls only by a requested downgrade."""
    if before is None:
        return None
    if after.acting_order < before.acting_order:
        return f"S2: the acting version falls from {before.acting} to {after.acting}"
    requested = before.downgrade.version if before.downgrade is not None else None
    if after.downgrades > before.downgrades and requested != after.acting:
        return f"S2: downgraded to {after.acting}, requested was {requested or 'nothing'}"
    return None


def no_newer_document(record: ClusterRecord, formats: Collection[Version]) -> str | None:
    """S6: once all members have confirmed a downgrade, no document has a newer format.

    `formats` are those of the stored documents.
    """
    newest = max(formats, default=None)
    if not record.downgrades or not record.is_settled or record.acting is None or newest is None:
        return None
    if newest > record.acting:
        return f"S6: downgraded to {record.acting}, a record is in format {newest}"
    return None


def epoch_given_once(
    given: Mapping[tuple[str, int], str], generation: str, epoch: int, token: str
) -> str | None:
    """S4: no two masters get the same epoch.

    `given` has the token of the master for each cluster generation and epoch so far.
    """
    owner = given.get((generation, epoch), token)
    return None if owner == token else f"S4: epoch {epoch} was assigned twice"


def revision_written_once(
    written: Collection[tuple[str, int, int]], generation: str, epoch: int, revision: int
) -> str | None:
    """S4: no two cluster records are written with the same epoch and revision."""
    if (generation, epoch, revision) in written:
        return f"S4: epoch {epoch} and revision {revision} were written twice"
    return None


def commits_ascend(latest: tuple[int, int], epoch: int, revision: int) -> str | None:
    """S4: in a sequence of commits, each has a higher epoch or revision than the one before."""
    if (epoch, revision) <= latest:
        return f"S4: epoch {epoch} and revision {revision} come after {latest[0]} and {latest[1]}"
    return None


def node_never_falls_back(
    node_id: str, highest: ActingOrder | None, reached: ActingOrder, *, store_lost: bool
) -> str | None:
    """S5: a node's operating version never falls; S10: not even if the store has lost writes.

    `highest` and `reached` are the `acting_order` of the newest record by which the node has
    operated, and of the one by which it operates now.
    """
    if highest is None or reached >= highest:
        return None
    rule = "S10" if store_lost else "S5"
    return f"{rule}: {node_id} falls back from {highest} to {reached}"


def persisted_before_operating(
    node_id: str, version: Version, remembered: ClusterRecord | None
) -> str | None:
    """S5, by R11: a node operates only at a version that is on its disk."""
    if remembered is None or remembered.acting is None:
        return f"S5: {node_id} operates at {version}, but its disk has no record"
    if remembered.acting < version and not remembered.downgrades:
        return f"S5: {node_id} operates at {version}, which is not on its disk"
    return None


def no_raise_while_held(held: bool, before: Version | None, after: Version | None) -> str | None:
    """S12: the acting version does not rise after a hold was acknowledged."""
    if held and before is not None and after is not None and after > before:
        return f"S12: raised to {after} although a hold was acknowledged"
    return None


def no_member_passed(acting: Version, registered: Mapping[str, Version]) -> str | None:
    """S13: the acting version never passes a member that was not excluded.

    `registered` has the versions installed on the running members, whether they serve or not.
    """
    for node_id, installed in registered.items():
        if installed < acting:
            return f"S13: raised to {acting} past {node_id}, which has {installed}"
    return None


def installed_is_recorded(node_id: str, recorded: Version, installed: Version) -> str | None:
    """S22: the store knows what is installed on a member once they have communicated (R31, R32)."""
    if recorded != installed:
        return f"S22: {node_id} has {installed} installed, the store says {recorded}"
    return None


def no_member_locked_out(acting: Version, stopped: Mapping[str, Version]) -> str | None:
    """S14: a raise locks out no member that is stopped.

    `stopped` has the versions with which these members will start again.
    """
    for node_id, installed in stopped.items():
        if installed < acting:
            return f"S14: raised to {acting}, {node_id} is stopped and has {installed}"
    return None


def no_raise_while_away(members: Iterable[Member]) -> str | None:
    """S14: the acting version does not rise while a member is away (R26).

    That member may return with an older version.
    """
    for member in members:
        if member.membership is MembershipState.AWAY:
            return f"S14: raised while {member.id} is away and may return with an older version"
    return None


def within_budget(down: Collection[str], budget: int) -> str | None:
    """S15: no more nodes are taken down with permission than the budget allows."""
    if len(down) > budget:
        return f"S15: {', '.join(sorted(down))} are down together, the budget is {budget}"
    return None


def completion_is_true(record: ClusterRecord, members: Iterable[Member]) -> str | None:
    """S16: an upgrade is reported complete only if it is."""
    for member in members:
        if member.installed != record.acting:
            return f"S16: complete, but {member.id} has {member.installed}"
        late = member.operating_revision < record.raised_revision
        if member.membership is MembershipState.SERVING and late:
            return f"S16: complete, but {member.id} has not confirmed"
    if record.data != record.acting:
        return f"S16: complete, but data may be in the format of {record.data}"
    return None


def completed_once(completed: Collection[str], completion: str) -> str | None:
    """S16: an upgrade is reported complete once."""
    return f"S16: {completion} was reported complete twice" if completion in completed else None


def hook_progresses(
    known: HookState | None, saved: HookState, epoch: int, newest_epoch: int
) -> str | None:
    """S17: only the newest master saves a hook; its progress never falls, and it succeeds once."""
    if epoch != newest_epoch:
        return f"S17: {saved.name} was saved in epoch {epoch}, the newest is {newest_epoch}"
    if known is not None and known.finished:
        return f"S17: {saved.name} for {saved.version} continues after it has succeeded"
    if known is not None and saved.done < known.done:
        return f"S17: {saved.name} for {saved.version} fell from {known.done} to {saved.done}"
    return None


def hooks_have_run(
    job: Job, announced: Collection[Version], hooks: Iterable[HookState]
) -> str | None:
    """S17: the hooks that a version requires have succeeded.

    `announced` has the versions for which any member had hooks of that phase since the raise began.
    """
    done = {hook.version for hook in hooks if hook.phase == job.phase and hook.finished}
    for version in sorted(set(announced) - done):
        if job.covers(job.phase, version):
            return f"S17: the hooks ({job.phase}) for {version} have not succeeded"
    return None


def drained_before_install(node_id: str, member: Member | None, *, operates: bool) -> str | None:
    """S18: nothing is installed on a node in service.

    `member` is the node as the store knows it, or None if the store is unverified.
    """
    if operates:
        return f"S18: software is installed on {node_id} while it operates"
    if member is not None and member.membership is MembershipState.SERVING:
        return f"S18: software is installed on {node_id} while the store lists it as serving"
    return None


def no_raise_while_rollout_holds(before: ClusterRecord | None, after: Version | None) -> str | None:
    """S21: the acting version does not rise while a rollout holds it.

    That is during a rollback, a downgrade, a pause, a bake time or a probation.

    `before` is the cluster record before the change, and `after` is the acting version after it.
    """
    rollout = before.rollout if before is not None else None
    if before is None or rollout is None or before.acting is None:
        return None
    if after is None or after <= before.acting:
        return None
    if rollout.kind.keeps_versions:
        return None
    bakes = rollout.strategy.bake_ms and rollout.phase is not RolloutPhase.PROBATION
    goes_back = not rollout.phase.goes_forward or rollout.kind is RolloutKind.DOWNGRADE
    if goes_back or rollout.rolling_back or bakes:
        return f"S21: raised to {after}, while {rollout.title} rolls back, goes on or bakes"
    if rollout.strategy.probation_ms and not (before.probation and before.probation.is_over):
        return f"S21: raised to {after} before the end of the probation"
    if rollout.pause is not None or rollout.strategy.canary:
        return (
            f"S21: raised to {after}, while the rollout to {rollout.version} is or will be paused"
        )
    return None


def has_previous_version(
    node_id: str, had: Version, member: Member, *, is_readable: bool
) -> str | None:
    """S30: after a rollback, a node that was upgraded serves with exactly what it had before.

    Args:
        node_id: A node on which the rollout has begun to install its version.
        had: What was installed then.
        member: The same node at the end of the rollback.
        is_readable: Whether its software is complete.
    """
    if not is_readable or not member.installed.is_same_build(had):
        actual = member.installed if is_readable else "something unreadable"
        return f"S30: rolled back, but {node_id} has {actual} installed, not {had}"
    work = member.turn_progress
    if member.membership is not MembershipState.SERVING or (
        work is not None and work.state is not TurnState.ENDED
    ):
        return f"S30: rolled back, but {node_id} does not serve"
    return None


def task_has_run(node_id: str, rollout: Rollout, *, has_run: bool) -> str | None:
    """S32: a task ends once every node has run it, except those that were skipped."""
    if has_run:
        return None
    return f"S32: the task {rollout.task!r} is over, and {node_id} has not run it"


def older_version_is_safe(before: ClusterRecord, turn: Turn) -> str | None:
    """S33: a downgrade takes nodes down only after all have confirmed the lower version.

    `before` is the cluster record at the time when the node's upgrade was ordered.
    """
    if before.downgraded_from is None:
        return None
    return f"S33: {turn.node} gets {turn.version}, and some may operate at {before.downgraded_from}"


def has_no_newer_version(rollout: Rollout, member: Member) -> str | None:
    """S33: a downgrade ends once no node has a newer version, except those that were skipped."""
    if member.installed <= rollout.version:
        return None
    return f"S33: {rollout.title} is over, and {member.id} has {member.installed}"


def only_healthy_upgraded(
    rollout: Rollout, turn: Turn, members: Mapping[str, Member], given: Collection[str]
) -> str | None:
    """S20: a node is upgraded only while all upgraded nodes are healthy.

    Args:
        rollout: The rollout just after `turn` was given, perhaps together with others.
        turn: The order to upgrade one node.
        members: The members at that moment.
        given: The ids of the rollout's turns that install its version.
    """
    taken = members[turn.node]
    if _rolls_back(rollout, turn) or taken.membership is MembershipState.STANDBY:
        return None  # a rollback, or a member on standby that runs no program
    at_work = {turn.node for turn in rollout.turns} | set(rollout.skipped)
    for member in members.values():
        work, health = member.turn_progress, member.health
        is_unhealthy = health is not None and health.state is HealthState.UNHEALTHY
        if is_unhealthy and member.id not in at_work and work is not None and work.turn in given:
            return f"S20: {taken.id} is given {turn.version}, and {member.id} is not well with it"
    return None


def all_have_prepared(
    rollout: Rollout, turn: Turn, members: Mapping[str, Member], ready: Collection[str]
) -> str | None:
    """S25: no node is taken down for an upgrade before all that serve have it ready.

    Args:
        rollout: The rollout just after `turn` was given, perhaps together with others.
        turn: The order to upgrade one node.
        members: The members at that moment.
        ready: The nodes that have prepared for this rollout.
    """
    if _rolls_back(rollout, turn) or turn.task:
        return None
    others = {other.node for other in rollout.turns if other != turn} | set(rollout.skipped)
    for member in members.values():
        lacks = not member.installed.satisfies(rollout.version)
        if rollout.kind is RolloutKind.DOWNGRADE:
            lacks = member.installed > rollout.version
        serves = member.membership is MembershipState.SERVING and member.operating is not None
        if not (lacks and serves and member.prepares) or member.id in others:
            continue
        if member.id not in ready:
            return f"S25: {turn.node} is taken down, and {member.id} has not prepared"
    return None


def nothing_upgraded_while_frozen(
    before: ClusterRecord, after: ClusterRecord, members: Mapping[str, Member], now_ms: int
) -> str | None:
    """S26: in a freeze, no node is taken down for an upgrade, and the acting version does not rise.

    Args:
        before: The record before a commit of the master.
        after: The record that was committed.
        members: The members at that moment.
        now_ms: The time of the commit, by the store's clock.
    """
    freeze = before.freeze_at(now_ms)
    if freeze is None or before.acting is None or before.downgraded_from is not None:
        return None  # the return from a downgrade is a way back, too
    if after.acting_order > before.acting_order and after.downgrades == before.downgrades:
        return f"S26: raised to {after.acting} in the freeze {freeze.period}"
    known, rollout = before.rollout.turns if before.rollout is not None else (), after.rollout
    for turn in rollout.turns if rollout is not None else ():
        is_new = all(turn.id != other.id for other in known)
        if is_new and not turn.restores:
            return f"S26: {turn.node} is taken down in the freeze {freeze.period}"
    return None


def _rolls_back(rollout: Rollout, turn: Turn) -> bool:
    """True if a node upgrade is a rollback, to which the rules for upgrades do not apply."""
    return turn.restores and rollout.kind is not RolloutKind.DOWNGRADE


def programs_are_healthy(acting: Version, members: Iterable[Member]) -> str | None:
    """S23: the acting version does not rise while a required program is unhealthy (R33)."""
    for member in members:
        required = member.health is not None and member.health.required
        if (
            required
            and member.membership is MembershipState.SERVING
            and not is_healthy(member.health)
        ):
            return f"S23: raised to {acting} while the program of {member.id} is unhealthy"
    return None


def rejected_release_is_gone(
    node_id: str, work: TurnProgress, rejected: Version, acting: Version
) -> str | None:
    """S35: a node does not return to service with a release that was never put in charge.

    There are two exceptions: the node cannot return to a version below the acting one, and an
    operator may give up undoing the installation.
    """
    if work.undo_began is not None or work.before < acting:
        return None
    return f"S35: {node_id} returns, and its next start would run {rejected}, which was rejected"


def last_node_is_judged(before: ClusterRecord, members: Mapping[str, Member]) -> str | None:
    """S36: the acting version does not rise while a serving node is in its upgrade.

    `before` is the cluster record before the raise.
    """
    for turn in before.rollout.turns if before.rollout is not None else ():
        member = members.get(turn.node)
        if not turn.task and member is not None and member.membership is MembershipState.SERVING:
            return f"S36: raised before the upgrade of {turn.node} was complete"
    return None


def slot_is_affordable(taken: Member, members: Iterable[Member], budget: int) -> str | None:
    """S37: a script may take a healthy node down only if few enough others are out of order."""
    if not _has_working_program(taken):
        return None
    down = [
        member.id for member in members if member is not taken and not _has_working_program(member)
    ]
    if len(down) < budget:
        return None
    return f"S37: {taken.id} gets a slot while {', '.join(down)} do not serve"


def returned_when_healthy(member: Member) -> str | None:
    """S37: a node that was taken down counts as back only once its program is healthy."""
    if is_healthy(member.health):
        return None
    return f"S37: the slot of {member.id} is returned while its program is not healthy"


def _has_working_program(member: Member) -> bool:
    is_drained = member.turn_progress and member.turn_progress.state is not TurnState.ENDED
    is_up = member.membership is MembershipState.SERVING and not is_drained
    return is_up and is_healthy(member.health)


def switch_has_succeeded(node_id: str, acting: Version, switched_to: str) -> str | None:
    """S38: a node confirms a version only once its program has really switched to it.

    This concerns switches that change something lasting, such as a database.
    """
    if switched_to == str(acting):
        return None
    return (
        f"S38: settled at {acting}, and the program of {node_id} is at {switched_to or 'neither'}"
    )


def step_ran_once(
    node_id: str, ended: Collection[tuple[str, TurnStep, int]], work: TurnProgress
) -> str | None:
    """S19: a completed step never runs again, except `prepare` and `verify`.

    `ended` has the turn, the step and the attempt of each completed step.
    """
    may_repeat = work.step in (TurnStep.PREPARE, TurnStep.VERIFY)
    if not may_repeat and (work.turn, work.step, work.attempt) in ended:
        return f"S19: {work.step} runs again on {node_id}, in turn {work.turn}"
    return None
