"""The blockers that explain why a rollout, or the upgrade of one of its nodes, has not finished."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.calendar.windows import (
    ALWAYS,
    closed_at_ms,
    first_zone,
    opens_at_ms,
    with_zones,
)
from peerupgrade.core.calendar.zones import local_time
from peerupgrade.core.model import advised
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Health, HealthState, Member, Slot, health_text
from peerupgrade.core.model.names import join_names, names_in_prose
from peerupgrade.core.model.record import ClusterRecord, Probation
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    ASK_WHY,
    NO_ACTION,
    ROLL_BACK,
    ROLL_OUT_FIX,
    SEE_OTHERS,
    Act,
    If,
    Way,
    Ways,
    change,
    exclude,
    fix,
    install,
    look,
    run,
    start,
    wait,
)
from peerupgrade.core.reasons.codes import Blocker, Code, Trait, reason
from peerupgrade.core.refusals import removed_message

_RESUME, _ABORT = run(advised.Resume()), run(advised.Abort())


def _skip(name: str, *, now: bool = False) -> Way:
    return run(advised.Skip(now), name)


def abort_or_roll_back(rollout: Rollout) -> Way:
    """Return the remedy that rolls a rollout back, or aborts it if it cannot be rolled back."""
    return ROLL_BACK if rollout.kind.can_be_rolled_back else _ABORT.to("give up")


@reason("Wait.", Trait.IN_PROGRESS, code="rollout")
def under_way(rollout: Rollout, left: str, *, has_stopped: bool = False) -> Blocker:
    """A rollout is in progress.

    `left` names the members that it still has to upgrade or roll back. `has_stopped` says that it
    waits for a node that has not come back from its restart.
    """
    match rollout.phase:
        case RolloutPhase.ABORTED:
            state = "ends after the node upgrades that have begun"
        case RolloutPhase.ROLLING_BACK:
            state = "is being rolled back"
        case _ if rollout.pause is not None:
            state = "is paused"
        case RolloutPhase.PREPARING:
            state = "is being prepared, and has changed nothing yet"
        case RolloutPhase.RUNNING | RolloutPhase.PROBATION:
            state = "has stopped" if has_stopped else "is running"
    evidence = f"{rollout.title} {state}; nodes left: {left or 'none'}"
    ways = tuple(way for way in remedies_to_end(rollout) if way != ROLL_BACK)  # a cause offers that
    return Blocker(under_way.code, "", rollout.started_at_ms, evidence, ways)


def in_progress(rollout: Rollout) -> str:
    """Say that a rollout is in progress, for the refusal of a command that must wait for it."""
    goes_back = rollout.phase is RolloutPhase.ROLLING_BACK
    if goes_back:  # the operator who has started the rollout need not have ordered its rollback
        return f"the rollback of {rollout.title} is in progress; its owner is {rollout.by}"
    return f"{rollout.title} is in progress, started by {rollout.by}"


def remedies_to_end(rollout: Rollout) -> Ways:
    """Return the remedies that end a rollout, which may be to wait for its end."""
    if rollout.phase is RolloutPhase.ABORTED:
        return wait("wait until those nodes serve again"), run(advised.Abort(now=True)), ROLL_BACK
    if rollout.pause is not None:
        ends = (
            () if rollout.phase is RolloutPhase.ROLLING_BACK else (_ABORT.to("end it"), ROLL_BACK)
        )
        return ASK_WHY, *ends
    if rollout.phase is RolloutPhase.ROLLING_BACK:
        return wait("wait until every node has the last good release"), ASK_WHY
    return NO_ACTION, _ABORT.to("stop it")


def must_wait(snapshot: Snapshot, rollout: Rollout) -> tuple[str, Ways]:
    """Return the reason and the remedies for refusing a command until a rollout has ended."""
    evidence, ways, record = in_progress(rollout), remedies_to_end(rollout), snapshot.record
    if record is None or record.converting_back_from is None or ways[0].act != Act.WAIT:
        return evidence, ways
    evidence, first = wait_for_conversion(snapshot, evidence)
    return evidence, (first, *ways[1:])


def wait_for_conversion(snapshot: Snapshot, evidence: str) -> tuple[str, Way]:
    """Complete the refusal of a command that must wait until the records are converted back.

    Waiting does not suffice if some are parked, or if the conversion is paused.
    """
    if parked := sum(len(view.parked) for view in snapshot.collections.values()):
        return f"{evidence}, but it is stuck on {counted(parked, 'parked record')}", ASK_WHY
    if snapshot.record is not None and snapshot.record.pause is not None:
        return f"{evidence}, but the conversion of records is paused", ASK_WHY
    return evidence, wait("wait for its end; peerupgrade data show shows the progress")


def raise_held(record: ClusterRecord) -> Blocker:
    """Return the blocker that explains why a rollout keeps the acting version from rising."""
    rollout = record.rollout
    assert rollout is not None
    strategy, version = rollout.strategy, rollout.version
    if _all_go_back(rollout) or rollout.rolling_back:
        return rollback(rollout)
    if rollout.phase is RolloutPhase.ABORTED:
        evidence = f"{rollout.title} was aborted; the acting version is held until it has ended"
        return Blocker(baking.code, "", rollout.started_at_ms, evidence, remedies_to_end(rollout))
    if rollout.pause is not None:
        return paused(rollout.pause)
    if strategy.canary:
        code = paused.code
        ways = (wait("wait until it pauses"), change(canary=0))
        evidence = (
            f"the rollout pauses once {counted(strategy.canary, 'node')}, or all, have"
            f" {version}; the acting version is held until it is resumed"
        )
    elif strategy.bake_ms:
        code, ways = baking.code, (wait(), change(bake_ms=0))
        evidence = _bake_text(rollout)
    else:
        code, ways = on_probation.code, (wait(), change(probation_ms=0))
        evidence = (
            f"once all nodes have {version}, its provisional behaviour is on for"
            f" {strategy.probation_ms / 1000:g} s before the acting version rises"
        )
    return Blocker(code, "", rollout.started_at_ms, evidence, ways)


def not_judged(turn: Turn) -> Blocker:
    """Return the blocker for a node whose upgrade must end before the acting version rises."""
    evidence = f"{turn.node} has not completed its upgrade, so it has not been judged yet"
    return Blocker(baking.code, "", turn.at_ms, evidence, (wait(),))


def still_disturbed(member: Member, seen: str) -> Blocker:
    """Return the blocker for a node whose failures the rollout must answer before a raise."""
    return Blocker(baking.code, "", member.health_since_ms, f"{member.id} {seen}", (wait(),))


def _all_go_back(rollout: Rollout) -> bool:
    return rollout.phase is RolloutPhase.ROLLING_BACK or rollout.kind is RolloutKind.DOWNGRADE


@reason("Wait.", Trait.IN_PROGRESS)
def rollback(rollout: Rollout) -> Blocker:
    """Nodes return to the last good release."""
    if _all_go_back(rollout):
        ways = remedies_to_end(rollout)
        how = "is in progress" if rollout.kind is RolloutKind.DOWNGRADE else "is being rolled back"
        evidence = f"{rollout.title} {how}; the acting version is held until then"
    else:
        ways = (wait("wait until it ends"), _skip(rollout.rolling_back[0]))
        evidence = (
            f"the rollout returns {names_in_prose(rollout.rolling_back)} to the last good release;"
            " the acting version is held until it ends"
        )
    return Blocker(rollback.code, "", rollout.started_at_ms, evidence, ways)


def _bake_text(rollout: Rollout) -> str:
    return (
        f"all nodes with {rollout.version} must run for {rollout.strategy.bake_ms / 1000:g} s"
        " before the acting version rises"
    )


@reason("`peerupgrade upgrade resume`", Trait.OF_ROLLOUT, code="rollout_paused")
def paused(pause: Hold, *, recovered: bool = False) -> Blocker:
    """The rollout is paused.

    `recovered` says that the member that caused the pause is healthy again.
    """
    now = f"; {pause.by} shows no fault now" if recovered else ""
    evidence = f"{pause.by} paused the rollout: {pause.reason}{now}"
    return Blocker(paused.code, "", pause.at_ms, evidence, (_RESUME,))


def paused_by_takeover(pause: Hold, member: Member, rollout: Rollout) -> Blocker:
    """Return the blocker for a rollout whose node has undone its failed upgrade by itself (R43)."""
    blocker = paused(pause).noting(f"{member.id} has {member.installed} installed again")
    ways = (fix("fix what {nodes} reports", member.id).before(_RESUME), abort_or_roll_back(rollout))
    return replace(blocker, ways=ways)


def paused_by_failures(pause: Hold, rollout: Rollout) -> Blocker:
    """Return the blocker for a rollout that has left out more nodes than it may."""
    see, go_on = look("see the cause with peerupgrade history"), "go on without the failed nodes"
    return replace(paused(pause), ways=(see, abort_or_roll_back(rollout), _RESUME.to(go_on)))


@reason("Wait.", Trait.IN_PROGRESS)
def preparing(rollout: Rollout, names: Sequence[str], left: int) -> Blocker:
    """Nodes prepare the version while they serve.

    To prepare is to get the release ready, for example by downloading it. `names` are the nodes
    that are doing so now, and `left` is the number of nodes that do not have it ready yet.
    """
    orders = [turn for turn in rollout.preparing if turn.node in names]
    rule = ", and no node is taken down before all have it ready"
    return Blocker(
        preparing.code,
        "",
        min(turn.at_ms for turn in orders),
        f"{orders[0].version} is being prepared on {names_in_prose(names)}"
        f"{rule if rollout.phase.goes_forward else ' for the rollback'}; nodes left: {left}",
        (wait(), _skip(names[0]).only(If.LASTS)),
    )


@reason("Wait; if it lasts, check the other nodes.", Trait.IN_PROGRESS)
def handover(master: str, since_ms: int, *, is_overdue: bool) -> Blocker:
    """The master is next, and no other node has taken over yet.

    The master is the next node to be upgraded, and must pass its role on first. With `is_overdue`,
    that has taken so long that the advice is to check the other nodes instead of waiting.
    """
    check = (
        "check that another node runs, and can use the store and the lock servers:"
        " run peerupgrade doctor there"
    )
    evidence = f"{master} is next, and waits until another node is master"
    ways = (fix(check) if is_overdue else wait(),)
    return Blocker(handover.code, master, since_ms, evidence, ways, is_overdue=is_overdue)


@reason("Check its agent.", Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING)
def turn_not_begun(turn: Turn, *, responds: bool) -> Blocker:
    """A node has not started its upgrade.

    `responds` says that the node is reachable, and was asked only a moment ago.
    """
    name = turn.node
    ways = (NO_ACTION,) if responds else (start(name), exclude(name))
    return Blocker(
        turn_not_begun.code, name, turn.at_ms, f"{name} is next, and has not begun", ways
    )


def turn_step(
    turn: Turn, member: Member, progress: TurnProgress, *, stopped: bool, responds: bool
) -> Blocker:
    """Return the blocker that describes the current step of a node upgrade.

    `stopped` says whether the step waits for an operator's decision, and `responds` whether gossip
    reaches the member.
    """
    is_returning = progress.step is TurnStep.RETURN and progress.state is TurnState.RUNNING
    if (
        is_returning
        and member.health is not None
        and member.health.state is not HealthState.HEALTHY
    ):
        return _not_healthy_yet(member, member.health, progress)
    if stopped:
        kind = step_failed if progress.state is TurnState.FAILED else step_unknown
        blocker = kind(member, progress)
    elif progress.state is TurnState.WAITING:
        blocker = step_manual(member, progress)
    else:
        blocker = step_runs(member, progress, responds=responds)
    health = member.health
    is_told = health is None or (health.note and health.note in progress.note)
    if stopped and progress.step is TurnStep.RETURN and health is not None and not is_told:
        blocker = blocker.noting(f"by the newest probe it {health_text(health)}")
    if progress.is_abandoned(turn):
        returns = "goes back" if turn.restores else "returns with what it has"
        blocker = blocker.noting(f"this upgrade was abandoned, and the node {returns}")
    return blocker


def or_unprepared(failed: Blocker) -> Blocker:
    """Add the remedy for a node that has had the older release, and has failed to prepare it."""
    way = run(advised.Retry(unprepared=True), failed.subject).only(If.ON_DISK)
    way = way.to("install what is on the disk, as not checked")
    return replace(failed, ways=(failed.ways[0], way, *failed.ways[1:]))


def _not_healthy_yet(member: Member, health: Health, progress: TurnProgress) -> Blocker:
    """Return the blocker for an upgraded node whose program is slow to start, or broken."""
    name, code, first = member.id, step_runs.code, wait("no action needed if it starts slowly")
    if health.state is HealthState.UNHEALTHY:
        code, first = unhealthy_after.code, look(f"read `peerupgrade upgrade logs {name}`")
    return Blocker(
        code,
        name,
        member.health_since_ms or member.changed_at_ms,
        f"{name} has {progress.version} installed, and waits for its program, which"
        f" {health_text(health)}{_what_worked(progress)}",
        (first, _skip(name), *_or_end(progress)),
    )


def _what_worked(progress: TurnProgress) -> str:
    """Name the release that is worth going back to if the older one does not come up (R82)."""
    is_worth_it = progress.may_return and progress.step is TurnStep.RETURN
    return f"; {progress.before} had not failed there" if is_worth_it else ""


def _or_end(progress: TurnProgress) -> Ways:
    """Return the remedy that aborts the rollout or rolls it back."""
    changes_nothing = progress.kind.keeps_version or progress.step is TurnStep.PREPARE
    return (_ABORT.to("give up") if changes_nothing or progress.is_restoring else ROLL_BACK,)


def _note(progress: TurnProgress) -> str:
    return f": {progress.note}" if progress.note else ""


def _decide(name: str, progress: TurnProgress, first: Way) -> Ways:
    """Return the choices after a step has stopped. `first` must precede a retry."""
    retry = first.before(run(advised.Retry(), name))
    is_repair = progress.replaces_half or (progress.install_failed and progress.is_restoring)
    if is_repair and progress.step is TurnStep.INSTALL:
        as_is = run(advised.Skip(as_is=True), name)
        by_hand = install(progress.version, name).before(as_is)
        return retry, by_hand, as_is.only(If.INTACT).to("serve with them")
    if progress.is_undoing and progress.has_installed:
        return retry, _skip(name, now=True).to(f"let it return with {progress.version}")
    if progress.is_undoing:
        return retry, _skip(name, now=True).only(If.TRUSTED).to(f"let it start {progress.before}")
    if progress.step is TurnStep.PREPARE:
        return retry, _RESUME.to("try again on every node"), _skip(name), *_or_end(progress)
    return retry, _skip(name), *_or_end(progress)


@reason("Wait.", Trait.MEMBER | Trait.IN_PROGRESS)
def step_runs(member: Member, progress: TurnProgress, *, responds: bool) -> Blocker:
    """A step is running on a node.

    `progress` describes that step of the node's upgrade, such as install. `responds` says whether
    the node is reachable.
    """
    name, what = member.id, progress.change_text
    if progress.kind.keeps_version:
        what = f"task {progress.task!r}"
    evidence = f"{name}, {what}: {shown_step(progress.step)} {progress.state}{_note(progress)}"
    skip = _skip(name, now=True).to("end the step and leave {nodes} out")
    ways = (NO_ACTION, skip) if responds else (wait(), start(name), exclude(name), skip)
    return Blocker(step_runs.code, name, member.changed_at_ms, evidence, ways)


def silent(step: Blocker, name: str) -> Blocker:
    """Mark the blocker of a running step as overdue, because its node has long been silent."""
    check = fix("check that {nodes} runs and can reach the store", name)
    return replace(step, ways=(check, *step.ways[1:]), is_overdue=True)


def died_in_turn(step: Blocker, member: Member) -> Blocker:
    """Return the blocker for a member that has died in its turn, and so holds up a rollback."""
    name = member.id
    evidence = (
        f"{name} is down in its turn, and other nodes wait for their rollback: {step.evidence}"
    )
    return Blocker(
        member_down.code, name, member.seen_at_ms, evidence, (start(name), exclude(name))
    )


def not_restarted(member: Member, progress: TurnProgress, rollout: Rollout) -> Blocker:
    """Return the blocker for an embedded node that has not come back from its restart."""
    name, good = member.id, rollout.last_good or progress.before
    good = progress.version if progress.is_restoring else good
    repair = install(good, name, words=f"install {good} on {{nodes}} by hand, and start it")
    if rollout.phase is not RolloutPhase.ROLLING_BACK and rollout.kind.can_be_rolled_back:
        repair = ROLL_BACK.before(repair)
    slow = "read the log of {nodes}; if it only starts slowly, the rollout goes on by itself"
    return Blocker(
        member_down.code,
        name,
        member.seen_at_ms,
        f"{name} has not come back from its restart into {progress.version}, and nothing can roll"
        " it back, because its own program runs its steps",
        (look(slow, name), repair, exclude(name)),
        is_outage=True,
    )


@reason("Do it. If the node is an agent, then send it SIGHUP.", Trait.STOPPED_STEP)
def step_manual(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade waits for an operator to install or restart by hand."""
    name, what = member.id, f"it has {progress.before}, and {progress.version} is to be installed"
    words = (
        f"install {progress.version} on {{nodes}} and start its program again;"
        " if {node} is an agent, then send it SIGHUP"
    )
    do = install(progress.version, name, words=words)
    if progress.kind.keeps_version:
        what = "its program is to be restarted"
        do = start(name, words="restart the program of {nodes}, and then its agent, if it has one")
    evidence = f"{name} is drained and waits for an operator: {what}"
    ways = (do, _skip(name), exclude(name))
    return Blocker(step_manual.code, name, member.changed_at_ms, evidence, ways)


@reason("Fix the cause, then `peerupgrade upgrade retry NODE`.", Trait.STOPPED_STEP | Trait.FAILURE)
def step_failed(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade, such as install, has failed."""
    name = member.id
    repair = fix("fix what the step reports (see `peerupgrade upgrade logs {node}`)", name)
    plural = f"{shown_step(progress.step)} failed on {{nodes}}{_note(progress)}"
    plural += _failed_preparation(member, progress)
    evidence, ways = plural.replace("{nodes}", name, 1), _decide(name, progress, repair)
    return Blocker(step_failed.code, name, member.changed_at_ms, evidence, ways, plural=plural)


def _failed_preparation(member: Member, progress: TurnProgress) -> str:
    """Name the likely cause if a node has gone back although its prepare step had failed (R76)."""
    prepared = member.preparation
    if not progress.is_unprepared or prepared is None or prepared.state is not TurnState.FAILED:
        return ""
    return (
        "; the files on the disk were installed, because"
        f" {prepared.version} could not be prepared{_note(prepared)}"
    )


@reason("Check, then `retry` or `skip`.", Trait.STOPPED_STEP | Trait.FAILURE)
def step_unknown(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade was interrupted, and its result is unknown."""
    name, note = member.id, _note(progress)
    evidence = (
        f"{shown_step(progress.step)} was interrupted on {name}, and its result is unknown{note}"
    )
    ways = _decide(name, progress, fix("check {nodes}", name))
    return Blocker(step_unknown.code, name, member.changed_at_ms, evidence, ways)


@reason("Make its program healthy.", Trait.MEMBER | Trait.FAILURE)
def drained(member: Member, *, in_rollback: bool) -> Blocker:
    """A node is still drained after its upgrade.

    `in_rollback` says that a rollback waits for the node.
    """
    progress, name = member.turn_progress, member.id
    assert progress is not None
    why = _note(progress)
    repair = fix("fix {their} program: a node is undrained by itself once that is healthy", name)
    if progress.step is TurnStep.UNDRAIN:
        why = f": undrain has not succeeded, attempt {progress.attempt}{why}"
        again = start(name, words="start the agent of {nodes} again, or wait up to 5 min")
        repair = fix("fix what it reports", name).before(again)
    others = (_skip(name),) if in_rollback else (ROLL_BACK, ROLL_OUT_FIX)
    ways = (repair, *others, exclude(name))
    evidence = f"{name} is still drained after its upgrade{why}{_what_worked(progress)}"
    return Blocker(drained.code, name, member.changed_at_ms, evidence, ways)


@reason("Roll back, or fix the cause and `peerupgrade restart`.", Trait.MEMBER | Trait.FAILURE)
def verify_failed(member: Member, *, in_rollout: bool) -> Blocker:
    """A node has returned to service although its verify step has failed."""
    progress, name = member.turn_progress, member.id
    assert progress is not None
    again = fix("fix the cause on {nodes}", name).before(run(advised.Restart()).to("verify again"))
    again = wait("wait until the rollout has ended") if in_rollout else again
    return Blocker(
        verify_failed.code,
        name,
        member.changed_at_ms,
        f"{name} runs {member.installed}, whose verify step has failed: {progress.verify_failure}",
        (again, ROLL_BACK, ROLL_OUT_FIX),
        awaits_rollout=in_rollout,
    )


@reason("Wait. If a step fails, fix its cause.", Trait.MEMBER | Trait.IN_PROGRESS)
def catching_up(member: Member, acting: Version, freeze: Freeze | None) -> Blocker:
    """A host that has missed a rollout or a rollback installs the last good release by itself."""
    name, progress = member.id, member.turn_progress
    progress = progress if progress is not None and progress.catches_up else None
    prepared = member.preparation
    if (
        progress
        and prepared
        and prepared.turn == progress.turn
        and prepared.state is TurnState.FAILED
    ):
        is_latest = prepared.attempt == progress.attempt
        progress = prepared if is_latest else progress
    has_stopped = progress is not None and progress.state is not TurnState.RUNNING
    evidence = f"{name} has {member.installed}, and will catch up with the cluster, at {acting}"
    ways: Ways = (NO_ACTION,)
    goes_back = progress is not None and progress.restores
    if progress is not None:
        step = "prepare" if progress.awaits_preparation else shown_step(progress.step)
        evidence = f"{name} catches up {progress.change_text}"
        if goes_back:
            evidence = (
                f"{removed_message(name, progress.before)[0]}, and installs {progress.version}"
            )
        evidence += f"; attempt {progress.attempt}" if progress.attempt > 1 else ""
        evidence += f": {step} {progress.state}" + (_note(progress) if has_stopped else "")
    is_frozen = freeze is not None and (progress is None or has_stopped) and not goes_back
    if freeze is not None and is_frozen:
        evidence += f"; it waits for the end of the freeze {freeze.period}"
        ways = (wait("wait until the freeze is over"), install(acting, name))
    elif has_stopped:
        words = "fix what `peerupgrade upgrade logs {node}` reports; the node tries again by itself"
        allow = run(advised.Release()).only(If.OLDER_BROKEN)
        ways = (fix(words, name), allow if goes_back else install(acting, name))
    needs_operator = has_stopped and not is_frozen
    return Blocker(
        catching_up.code, name, member.changed_at_ms, evidence, ways, is_overdue=needs_operator
    )


def _down(member: Member, evidence: str) -> Blocker:
    name = member.id
    ways = (start(name), exclude(name), _skip(name))
    return Blocker(member_down.code, name, member.changed_at_ms, evidence, ways)


@reason("Start it.", Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING)
def member_down(member: Member, state: str, *, goes_back: bool = False) -> Blocker:
    """A member that waits for its upgrade is down, or has not come back from its restart.

    `state` is "is down" or "is unreachable".
    """
    result = "rolled back" if goes_back else "upgraded"
    evidence = f"{member.id} has {member.installed} and {state}: it is {result} once it is up"
    return _down(member, evidence)


def not_back(member: Member) -> Blocker:
    """Return the blocker for a member that was rolled back, and is still down."""
    return _down(member, f"{member.id} has gone back to {member.installed}, and is down")


@reason(
    "Wait: it is upgraded next. Or skip the node.", Trait.MEMBER | Trait.UNHEALTHY | Trait.PASSING
)
def unhealthy_before(
    member: Member,
    health: Health,
    *,
    is_last: bool = False,
    has_slot: bool = False,
    is_pending: bool = True,
) -> Blocker:
    """A program was unhealthy before its upgrade."""
    name = member.id
    ways: Ways = (wait("wait: if it does not recover, it is upgraded before the others"),)
    if not is_pending:  # it has got the release in another way
        ways = (_repair(name), ROLL_BACK)
    elif has_slot:
        ways = (_repair(name), _return_slot(name).to("leave it to the rollout"))
    elif is_last:
        ways = (_repair(name), fix("remove its label upgrade=last, so that it goes first"))
    how = f"has {member.installed}"
    blocker = _unhealthy(unhealthy_before.code, member, health, how, (*ways, _skip(name)))
    # A program whose health stays unknown gets no turn, so that wait must end.
    return replace(blocker, awaits_rollout=health.state is HealthState.UNHEALTHY)


@reason(
    "Roll back, or fix it and resume.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.UNHEALTHY | Trait.PASSING | Trait.FAILURE,
)
def unhealthy_after(member: Member, health: Health, rollout: Rollout) -> Blocker:
    """A program became unhealthy after its upgrade."""
    how, ways = rollout.result_text(member.installed), _choices(_repair(member.id), rollout)
    return _unhealthy(unhealthy_after.code, member, health, how, ways)


def disturbed_after(member: Member, why: str, rollout: Rollout) -> Blocker:
    """Return the blocker for an upgraded member that fails most requests, or keeps crashing."""
    name = member.id
    see = look("see the log of {nodes}", name)
    ways = (see, abort_or_roll_back(rollout), _RESUME.only(If.TRUSTED), _skip(name))
    return Blocker(unhealthy_after.code, name, member.health_since_ms, why, ways)


def bystander_text(member: Member, rollout: Rollout, disturbed: Mapping[str, str]) -> str:
    """Say that a member with the old release has failed since the rollout began."""
    note = member.health.note if member.health is not None else ""
    note = f"it {disturbed[member.id]}" if member.id in disturbed else note
    return (
        f"{member.id} still has {member.installed}, and has become unhealthy since the first node"
        f" got {rollout.version}: {note}"
    )


@reason(
    "Roll back, and look for a forgotten gate. Or resume, to upgrade the node next.",
    Trait.MEMBER | Trait.UNHEALTHY | Trait.PASSING | Trait.FAILURE,
)
def unhealthy_beside(member: Member, rollout: Rollout, disturbed: Mapping[str, str]) -> Blocker:
    """A program with the old release became unhealthy beside the new one."""
    ways = (
        ROLL_BACK.to(
            f"remove {rollout.version}, which may write what {member.installed} cannot read"
        ),
        _RESUME.only(If.ONLY_FORWARD).to(f"upgrade {member.id} next"),
        _skip(member.id),
    )
    evidence, since_ms = bystander_text(member, rollout, disturbed), member.health_since_ms
    return Blocker(unhealthy_beside.code, member.id, since_ms, evidence, ways)


def unhealthy_in_turn(unhealthy: Blocker, rollout: Rollout) -> Blocker:
    """Return a member's blocker about its health, if the rollout cannot judge it during a turn."""
    nodes = names_in_prose([turn.node for turn in rollout.turns])
    why = f"the rollout waits for {nodes}, as some programs are unhealthy whenever a peer is down"
    ways = (wait().only(If.TRUSTED), run(advised.RollBack(now=True)).to("end the outage"))
    return replace(unhealthy.noting(why), ways=ways, is_outage=True)


def _repair(name: str) -> Way:
    return fix("fix the program of {nodes}", name)


def _unhealthy(code: Code, member: Member, health: Health, how: str, ways: Ways) -> Blocker:
    evidence = f"{member.id} {how}, and {health_text(health)}"
    return Blocker(code, member.id, member.health_since_ms or member.changed_at_ms, evidence, ways)


def sampling(unhealthy: Blocker) -> Blocker:
    """Return a member's blocker about its health, reworded as a harmless wait.

    It is used while values such as the error rate have not been measured often enough to judge,
    while too few probes have failed for a verdict, and while a program warms up.
    """
    return replace(unhealthy, ways=(NO_ACTION,), is_passing=True)


def unreachable_after(member: Member, why: str, rollout: Rollout) -> Blocker:
    """Return the blocker for an upgraded member that is unreachable, and pauses the rollout."""
    assert rollout.pause is not None
    again, *others = _choices(start(member.id), rollout)
    ways = (again, exclude(member.id), *others)
    return Blocker(unhealthy_after.code, member.id, rollout.pause.at_ms, why, ways)


def _choices(repair: Way, rollout: Rollout) -> Ways:
    """Extend the advice to repair an upgraded member by the commands that end the wait."""
    first = repair.before(_RESUME) if rollout.pause is not None else repair
    return first, _skip(repair.nodes[0]), abort_or_roll_back(rollout)


def _timed(
    code: Code, evidence: str, shortcut: Way, since_ms: int, until_ms: int, now_ms: int
) -> Blocker:
    """Return the blocker of a planned wait, which an operator can end early with `shortcut`."""
    ways = (wait(f"wait {max(0, until_ms - now_ms) / 1000:.0f} s"), shortcut)
    return Blocker(code, "", since_ms, evidence, ways, until_ms=until_ms)


@reason("Wait.", Trait.IN_PROGRESS)
def soaking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """An upgraded node must run for a while before the next node is taken down."""
    soak_ms = rollout.strategy.soak_ms
    evidence = (
        f"nodes that {rollout.mark} must run for {soak_ms / 1000:g} s before the next one is"
        " drained"
    )
    return _timed(soaking.code, evidence, change(soak_ms=0), until_ms - soak_ms, until_ms, now_ms)


@reason("Wait.", Trait.EXPECTED, code="stage")
def in_stage(rollout: Rollout, upgraded: int, until_ms: int, now_ms: int) -> Blocker:
    """Upgraded nodes must run for a while before the next stage."""
    done, go_on = rollout.count_text(upgraded, "node"), _RESUME.to("go on now")
    evidence = f"{done}, and must run for a while before others get it"
    return _timed(in_stage.code, evidence, go_on, rollout.turn_ended_at_ms, until_ms, now_ms)


@reason("Wait, or `peerupgrade bake end`.", Trait.OF_ROLLOUT | Trait.IN_PROGRESS)
def baking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """All nodes must run the new release for a while before the acting version rises."""
    evidence = f"{_bake_text(rollout)}; until then they can be rolled back"
    since_ms = until_ms - rollout.strategy.bake_ms
    return _timed(baking.code, evidence, run(advised.EndBake()), since_ms, until_ms, now_ms)


@reason(
    "Wait, or take it back with `upgrade pause`.",
    Trait.OF_ROLLOUT | Trait.IN_PROGRESS,
    code="probation",
)
def on_probation(probation: Probation, until_ms: int, now_ms: int) -> Blocker:
    """The new version behaves provisionally before the acting version rises."""
    evidence = (
        f"the provisional behaviour of {probation.version} is on; until the acting version rises,"
        " it can be taken back"
    )
    back = run(advised.Pause("errors")).to("take it back")
    return _timed(on_probation.code, evidence, back, probation.began_at_ms, until_ms, now_ms)


@reason("Wait for the window, or change it.", Trait.EXPECTED)
def window_closed(rollout: Rollout, begins_ms: int, now_ms: int) -> Blocker:
    """The rollout waits for its start time or for a maintenance window."""
    windows, not_before = rollout.strategy.windows, rollout.strategy.not_before
    when, changes, since_ms = [], dict[str, object](), rollout.started_at_ms
    if not_before:
        when.append(f"from {not_before} on")
        changes["not_before"] = ""
    if windows:
        when.append(f"within {with_zones(windows)}")
        changes["windows"] = (ALWAYS,)
    if opens_at_ms(windows, now_ms) > now_ms:
        since_ms = max(since_ms, closed_at_ms(windows, now_ms))
    zone = first_zone(windows) if windows else not_before.rpartition(" ")[2]
    until = f"wait until {local_time(begins_ms, zone)}, in {(begins_ms - now_ms) / 3_600_000:.1f} h"
    evidence = f"nodes are upgraded only {', '.join(when)}"
    ways = (wait(until), change(**changes))
    return Blocker(window_closed.code, "", since_ms, evidence, ways, until_ms=begins_ms)


def _return_slot(name: str, *, is_member: bool = True) -> Way:
    return run(advised.ReturnSlot("unused" if is_member else "gone"), name).only(If.FINISHED)


def in_maintenance(slot: Slot) -> Blocker:
    """Return the blocker for a member whose turn waits until an operator returns its slot."""
    evidence = f"{slot.id} has a slot of {slot.by}, and gets its turn once that is returned"
    ways = (_return_slot(slot.id), _skip(slot.id))
    return Blocker(budget_spent.code, slot.id, slot.at_ms, evidence, ways)


def slot_not_returned(slot: Slot, *, is_member: bool) -> Blocker:
    """Return the blocker for a script that has not returned its slot for a node.

    The node is up again or, if `is_member` is false, has left the cluster, so the script has
    probably forgotten to return the slot.
    """
    state = "is up" if is_member else "has left the cluster"
    return Blocker(
        budget_spent.code,
        slot.id,
        slot.at_ms,
        f"{slot.id} has a slot of {slot.by} that holds the rollout, although the node {state}",
        (_return_slot(slot.id, is_member=is_member),),
        is_overdue=True,
    )


@reason(
    "Wait, or return a forgotten slot: `peerupgrade slot return NODE --unused`.", Trait.EXPECTED
)
def budget_spent(
    member: Member,
    budget: int,
    down: Mapping[str, str],
    slots: Sequence[str],
    since_ms: int,
    dead: Sequence[str] = (),
) -> Blocker:
    """Other nodes are down or have the slots.

    Args:
        member: The member that is next.
        budget: How many members may be down.
        down: A text such as "is down" for each member that counts.
        slots: The members that are up, and count only because a tool has their slot.
        since_ms: When the last of them went down.
        dead: Those whose node does not run.
    """
    ways = [start(*dead), exclude(*dead)] if dead else [] if slots else [SEE_OTHERS]
    ways += [_return_slot(name) for name in slots[:1]]
    states = join_names([f"{name} {state}" for name, state in down.items()])
    return Blocker(
        budget_spent.code,
        member.id,
        since_ms,
        f"{member.id} is next, and at most {budget} may be down at once: {states}",
        (*ways, change(budget=len(down) + 1)),
    )


@reason("Give the host a probe that reaches its program, or a verify step.")
def blind(evidence: str, ways: Ways) -> Blocker:
    """Nothing could show that a new release works on a host."""
    return Blocker(blind.code, "", 0, evidence, ways)


@reason("Nothing.")
def nothing_to_do(version: Version, skipped: Sequence[str]) -> Blocker:
    """Every node already has this version.

    `skipped` names the members that lack the version, and are left out of the plan.
    """
    evidence, words = f"every node has {version} or newer", "plan a newer version"
    if skipped:
        evidence = f"every node that lacks {version} is skipped: {join_names(skipped)}"
        words = "skip fewer nodes"
    return Blocker(nothing_to_do.code, "", 0, evidence, (fix(words),))
