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
from peerupgrade.core.model.holds import Hold
from peerupgrade.core.model.member import Health, HealthState, Member, Slot, health_text
from peerupgrade.core.model.names import join_names, names_in_prose
from peerupgrade.core.model.record import ClusterRecord, Probation
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.model.rollout_kinds import RolloutKind, RolloutPhase
from peerupgrade.core.model.step_names import shown_step
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.codes import Blocker, Code, Offer, Trait, reason

_WAIT = "no action needed"


@reason("Wait.", Trait.IN_PROGRESS, code="rollout")
def under_way(rollout: Rollout, left: str, *, has_stopped: bool = False) -> Blocker:
    """A rollout is in progress.

    `left` names the members that it still has to upgrade or roll back. `has_stopped` says that it
    waits for a node that has not come back from its restart.
    """
    remedy = how_to_end(rollout)
    match rollout.phase:
        case RolloutPhase.ABORTED:
            state = "ends after the node upgrades that have begun"
        case RolloutPhase.ROLLING_BACK:
            state = "is being rolled back"
        case _ if rollout.pause is not None:
            state, remedy = "is paused", "remove the reason; or end it: peerupgrade upgrade abort"
            if (rollout.turn_ended_at_ms or rollout.turns) and rollout.kind.can_be_rolled_back:
                remedy = (
                    "remove the reason; or roll back all nodes: peerupgrade upgrade abort"
                    " --rollback"
                )
        case RolloutPhase.PREPARING:
            state = "is being prepared, and has changed nothing yet"
        case RolloutPhase.RUNNING | RolloutPhase.PROBATION:
            state = "has stopped" if has_stopped else "is running"
    return Blocker(
        under_way.code,
        "",
        rollout.started_at_ms,
        f"{rollout.title} {state}; nodes left: {left or 'none'}",
        remedy,
    )


def may_need_action(under_way: Blocker) -> Blocker:
    """Return the blocker "a rollout is in progress" with advice to see the other blockers.

    That advice replaces "no action needed".
    """
    return replace(under_way, action=under_way.action.replace(_WAIT, "see the other reasons"))


def in_progress(rollout: Rollout) -> str:
    """Say that a rollout is in progress, for the refusal of a command that must wait for it."""
    return f"{rollout.title} is in progress"


def how_to_end(rollout: Rollout) -> str:
    """Say how an operator can end a rollout sooner."""
    match rollout.phase:
        case RolloutPhase.ABORTED:
            return "wait until those nodes serve again; or: peerupgrade upgrade abort --now"
        case RolloutPhase.ROLLING_BACK:
            first = rollout.turns[:1]
            skip = "".join(f"; or: peerupgrade upgrade skip {turn.node}" for turn in first)
            if rollout.pause is not None:
                return f"its rollback is paused; peerupgrade why says how to go on{skip}"
            return f"wait until every node has the last good release{skip}"
        case RolloutPhase.PREPARING | RolloutPhase.RUNNING | RolloutPhase.PROBATION:
            if rollout.pause is None:
                return f"{_WAIT}; to stop it: peerupgrade upgrade abort"
            end = abort_command(rollout)
            return f"it is paused; to go on: peerupgrade upgrade resume; to end it: {end}"


def raise_held(record: ClusterRecord) -> Blocker:
    """Return the blocker that explains why a rollout keeps the acting version from rising."""
    rollout = record.rollout
    assert rollout is not None
    strategy, version = rollout.strategy, rollout.version
    if _all_go_back(rollout) or rollout.rolling_back:
        return rollback(rollout)
    if rollout.phase is RolloutPhase.ABORTED:
        evidence = f"{rollout.title} was aborted; the acting version is held until it has ended"
        return Blocker(baking.code, "", rollout.started_at_ms, evidence, how_to_end(rollout))
    if rollout.pause is not None:
        return paused(rollout.pause)
    if strategy.canary:
        code = paused.code
        action = "wait until it pauses; or: peerupgrade upgrade change --canary 0"
        evidence = (
            f"the rollout pauses once {counted(strategy.canary, 'node')}, or all, have"
            f" {version}; the acting version is held until it is resumed"
        )
    elif strategy.bake_ms:
        code, action = baking.code, "wait; or: peerupgrade upgrade change --bake 0s"
        evidence = _bake_text(rollout)
    else:
        code, action = on_probation.code, "wait; or: peerupgrade upgrade change --probation 0s"
        evidence = (
            f"once all nodes have {version}, its provisional behaviour is on for"
            f" {strategy.probation_ms / 1000:g} s before the acting version rises"
        )
    return Blocker(code, "", rollout.started_at_ms, evidence, action)


def not_judged(turn: Turn) -> Blocker:
    """Return the blocker for a node whose upgrade must end before the acting version rises."""
    evidence = f"{turn.node} has not completed its upgrade, so it has not been judged yet"
    return Blocker(baking.code, "", turn.at_ms, evidence, "wait")


def still_disturbed(member: Member, seen: str) -> Blocker:
    """Return the blocker for a node whose failures the rollout must answer before a raise."""
    return Blocker(baking.code, "", member.health_since_ms, f"{member.id} {seen}", "wait")


def _all_go_back(rollout: Rollout) -> bool:
    return rollout.phase is RolloutPhase.ROLLING_BACK or rollout.kind is RolloutKind.DOWNGRADE


@reason("Wait.", Trait.IN_PROGRESS)
def rollback(rollout: Rollout) -> Blocker:
    """Nodes return to the last good release."""
    if _all_go_back(rollout):
        action = how_to_end(rollout)
        how = "is in progress" if rollout.kind is RolloutKind.DOWNGRADE else "is being rolled back"
        evidence = f"{rollout.title} {how}; the acting version is held until then"
    else:
        action = f"wait until it ends; or: peerupgrade upgrade skip {rollout.rolling_back[0]}"
        evidence = (
            f"the rollout returns {names_in_prose(rollout.rolling_back)} to the last good release;"
            " the acting version is held until it ends"
        )
    return Blocker(rollback.code, "", rollout.started_at_ms, evidence, action)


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
    return Blocker(
        paused.code,
        "",
        pause.at_ms,
        f"{pause.by} paused the rollout: {pause.reason}{now}",
        "peerupgrade upgrade resume",
        offers=Offer.RESUME,
    )


def paused_by_takeover(pause: Hold, member: Member, rollout: Rollout) -> Blocker:
    """Return the blocker for a rollout whose node has undone its failed upgrade by itself (R43)."""
    blocker = paused(pause)
    action = (
        f"fix what it reports, then: {blocker.action}; or give up: peerupgrade"
        f" {abort_command(rollout)}"
    )
    evidence = f"{blocker.evidence}; {member.id} has {member.installed} installed again"
    return replace(blocker, evidence=evidence, action=action, offers=Offer.RESUME | Offer.ROLLBACK)


def paused_by_failures(pause: Hold, rollout: Rollout) -> Blocker:
    """Return the blocker for a rollout that has left out more nodes than it may."""
    action = (
        f"see the cause with peerupgrade history; to give up: peerupgrade {abort_command(rollout)};"
        " to go on without the failed nodes: peerupgrade upgrade resume"
    )
    rollback = Offer.ROLLBACK if rollout.kind.can_be_rolled_back else Offer.NONE
    return replace(paused(pause), action=action, offers=Offer.RESUME | rollback)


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
        f"wait; or leave a node out if it does not respond: peerupgrade upgrade skip {names[0]}",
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
    return Blocker(
        handover.code,
        master,
        since_ms,
        f"{master} is next, and waits until another node is master",
        check if is_overdue else "wait",
        is_overdue=is_overdue,
    )


@reason("Check its agent.", Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING)
def turn_not_begun(turn: Turn, *, responds: bool) -> Blocker:
    """A node has not started its upgrade.

    `responds` says that the node is reachable, and was asked only a moment ago.
    """
    name, action = turn.node, _WAIT if responds else f"start {turn.node} again"
    return Blocker(
        turn_not_begun.code,
        name,
        turn.at_ms,
        f"{name} is next, and has not begun",
        action,
        may_be_gone=not responds,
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
    evidence, health = blocker.evidence, member.health
    is_told = health is None or (health.note and health.note in progress.note)
    if stopped and progress.step is TurnStep.RETURN and health is not None and not is_told:
        evidence += f"; by the newest probe it {health_text(health)}"
    if progress.is_abandoned(turn):
        returns = "goes back" if turn.restores else "returns with what it has"
        evidence += f"; this upgrade was abandoned, and the node {returns}"
    return blocker if evidence is blocker.evidence else replace(blocker, evidence=evidence)


def _not_healthy_yet(member: Member, health: Health, progress: TurnProgress) -> Blocker:
    """Return the blocker for an upgraded node whose program is slow to start, or broken."""
    name, code, remedy = member.id, step_runs.code, f"{_WAIT} if it starts slowly"
    if health.state is HealthState.UNHEALTHY:
        code, remedy = unhealthy_after.code, f"see: peerupgrade upgrade logs {name}"
    return Blocker(
        code,
        name,
        member.health_since_ms or member.changed_at_ms,
        f"{name} has {progress.version} installed, and waits for its program, which"
        f" {health_text(health)}",
        f"{remedy}; or leave {name} out: peerupgrade upgrade skip {name}{_or_end(progress)}",
        offers=Offer.SKIP | _rollback_offer(progress),
    )


def _rollback_offer(progress: TurnProgress) -> Offer:
    changes_nothing = progress.kind.keeps_version or progress.step is TurnStep.PREPARE
    return Offer.NONE if progress.is_restoring or changes_nothing else Offer.ROLLBACK


def _or_end(progress: TurnProgress) -> str:
    """Return the advice to abort the rollout; "" if the node is being rolled back already."""
    if _rollback_offer(progress):
        return "; or roll back all nodes: peerupgrade upgrade abort --rollback"
    return "" if progress.is_restoring else "; or give up: peerupgrade upgrade abort"


def _note(progress: TurnProgress) -> str:
    return f": {progress.note}" if progress.note else ""


def _decide(name: str, progress: TurnProgress) -> tuple[str, Offer]:
    """Return the choices after a step has stopped, as text and as commands."""
    offers = Offer.RETRY | Offer.SKIP
    if progress.replaces_half and progress.step is TurnStep.INSTALL:
        text = (
            f"peerupgrade upgrade retry {name}; it stays out of service meanwhile, because it has"
            f" half a release; or install {progress.version} on it by hand, restart its node, and:"
            f" peerupgrade upgrade skip {name} --now"
        )
        return text, Offer.RETRY
    if progress.is_undoing:
        text = (
            f"peerupgrade upgrade retry {name}; or accept that its next start may run"
            f" {progress.before}: upgrade skip {name} --now"
        )
        return text, offers
    text = f"peerupgrade upgrade retry {name}, or upgrade skip {name}{_or_end(progress)}"
    if progress.step is TurnStep.VERIFY and _rollback_offer(progress):
        text += (
            f"; after a skip, or an abort without --rollback, {name} gets requests again if its"
            " health probes pass"
        )
    elif progress.step in (TurnStep.RESTART, TurnStep.RETURN) and _rollback_offer(progress):
        text += f"; after a skip, the next node gets {progress.version} even if {name} stays down"
    return text, offers | _rollback_offer(progress)


@reason("Wait.", Trait.MEMBER | Trait.IN_PROGRESS)
def step_runs(member: Member, progress: TurnProgress, *, responds: bool) -> Blocker:
    """A step is running on a node.

    `progress` describes that step of the node's upgrade, such as install. `responds` says whether
    the node is reachable.
    """
    name, what = member.id, f"from {progress.before.text} to {progress.version.text}"
    if progress.kind.keeps_version:
        what = f"task {progress.task!r}"
    evidence = f"{name}, {what}: {shown_step(progress.step)} {progress.state}{_note(progress)}"
    end = f"end the step and leave {name} out: peerupgrade upgrade skip {name} --now"
    action = f"{_WAIT}; to {end}"
    if not responds:
        action = f"wait; or {end}; if {name} is unreachable, start it again"
    since_ms = member.changed_at_ms
    return Blocker(step_runs.code, name, since_ms, evidence, action, may_be_gone=not responds)


def silent(step: Blocker, name: str) -> Blocker:
    """Mark the blocker of a running step as overdue, because its node has long been silent."""
    then = step.action.replace(_WAIT, "wait")
    action = f"check that {name} runs and can reach the store; if so, {then}"
    return replace(step, action=action, is_overdue=True)


def not_restarted(member: Member, progress: TurnProgress, rollout: Rollout) -> Blocker:
    """Return the blocker for an embedded node that has not come back from its restart."""
    name, good = member.id, rollout.last_good or progress.before
    good = progress.version if progress.is_restoring else good
    repair = f"install {good} on {name} by hand, and start it"
    if rollout.phase is not RolloutPhase.ROLLING_BACK and rollout.kind.can_be_rolled_back:
        repair = f"run peerupgrade {abort_command(rollout)}, then {repair}"
    return Blocker(
        member_down.code,
        name,
        member.seen_at_ms,
        f"{name} has not come back from its restart into {progress.version}, and nothing can roll"
        " it back, because its own program runs its steps",
        f"read the log of {name}; if it only starts slowly, the rollout goes on by itself; if it"
        f" crashes: {repair}; if its machine is gone for good, exclude it",
        is_outage=True,
    )


@reason("Do it. If the node is an agent, then send it SIGHUP.", Trait.STOPPED_STEP)
def step_manual(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade waits for an operator to install or restart by hand."""
    name, what = member.id, f"it has {progress.before}, and {progress.version} is to be installed"
    do = (
        f"install {progress.version} on {name} and start its program again;"
        f" if {name} is an agent, then send it SIGHUP"
    )
    if progress.kind.keeps_version:
        what = "its program is to be restarted"
        do = f"restart the program of {name}, and then its agent, if it has one"
    evidence = f"{name} is drained and waits for an operator: {what}"
    action = f"{do}; or: peerupgrade upgrade skip {name}"
    return Blocker(
        step_manual.code,
        name,
        member.changed_at_ms,
        evidence,
        action,
        may_be_gone=True,
        offers=Offer.SKIP,
    )


@reason("Fix the cause, then `peerupgrade upgrade retry NODE`.", Trait.STOPPED_STEP)
def step_failed(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade, such as install, has failed."""
    name = member.id
    decide, offers = _decide(name, progress)
    if progress.step is TurnStep.PREPARE:
        decide = f"peerupgrade upgrade resume, for every node that failed; or: {decide}"
        offers |= Offer.RESUME
    evidence = f"{shown_step(progress.step)} failed on {name}{_note(progress)}"
    action = f"fix what it reports (see `peerupgrade upgrade logs {name}`), then: {decide}"
    return Blocker(step_failed.code, name, member.changed_at_ms, evidence, action, offers=offers)


@reason("Check, then `retry` or `skip`.", Trait.STOPPED_STEP)
def step_unknown(member: Member, progress: TurnProgress) -> Blocker:
    """A step of a node's upgrade was interrupted, and its result is unknown."""
    name, note = member.id, _note(progress)
    evidence = (
        f"{shown_step(progress.step)} was interrupted on {name}, and its result is unknown{note}"
    )
    decide, offers = _decide(name, progress)
    action = f"check {name}; then repeat the step or leave the node out: {decide}"
    return Blocker(step_unknown.code, name, member.changed_at_ms, evidence, action, offers=offers)


@reason("Make its program healthy.", Trait.MEMBER)
def drained(member: Member, *, in_rollback: bool) -> Blocker:
    """A node is still drained after its upgrade.

    `in_rollback` says that a rollback waits for the node.
    """
    progress, name = member.turn_progress, member.id
    assert progress is not None
    why = _note(progress)
    fix = "fix its program: the node is undrained by itself once that is healthy"
    if progress.step is TurnStep.UNDRAIN:
        why = f": undrain has not succeeded, attempt {progress.attempt}{why}"
        fix = (
            "fix what it reports: undrain is repeated by itself, within 5 min, or at once if the"
            f" agent of {name} is started again"
        )
    if in_rollback:
        fix += f"; or: peerupgrade upgrade skip {name}"
    return Blocker(
        drained.code,
        name,
        member.changed_at_ms,
        f"{name} is still drained after its upgrade{why}",
        fix,
        may_be_gone=True,
        offers=Offer.SKIP if in_rollback else Offer.NONE,
    )


@reason("Roll back, or fix the cause and `peerupgrade restart`.", Trait.MEMBER)
def verify_failed(member: Member) -> Blocker:
    """A node has returned to service although its verify step has failed."""
    progress, name = member.turn_progress, member.id
    assert progress is not None
    action = (
        "roll out a release that works; or fix the cause, and verify again: peerupgrade restart"
    )
    return Blocker(
        verify_failed.code,
        name,
        member.changed_at_ms,
        f"{name} runs {member.installed}, whose verify step has failed: {progress.verify_failure}",
        action,
    )


def _down(member: Member, evidence: str) -> Blocker:
    name, since_ms = member.id, member.changed_at_ms
    action = f"start {name} again; or: peerupgrade upgrade skip {name}"
    return Blocker(
        member_down.code, name, since_ms, evidence, action, may_be_gone=True, offers=Offer.SKIP
    )


@reason("Start it.", Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING)
def member_down(member: Member, state: str) -> Blocker:
    """A member that waits for its upgrade is down, or has not come back from its restart.

    `state` is "is down" or "is unreachable".
    """
    evidence = f"{member.id} has {member.installed} and {state}: it is upgraded once it is up"
    return _down(member, evidence)


def not_back(member: Member) -> Blocker:
    """Return the blocker for a member that was rolled back, and is still down."""
    return _down(member, f"{member.id} has gone back to {member.installed}, and is down")


@reason(
    "Wait: it is upgraded next. Or skip the node.", Trait.MEMBER | Trait.UNHEALTHY | Trait.PASSING
)
def unhealthy_before(
    member: Member, health: Health, *, is_last: bool = False, has_slot: bool = False
) -> Blocker:
    """A program was unhealthy before its upgrade."""
    if has_slot:
        action = f"fix it; or leave it to the rollout: peerupgrade slot return {member.id} --unused"
    elif is_last:
        action = "fix it; or remove its label upgrade=last, so that it goes first"
    else:
        action = "wait: if it does not recover, it is upgraded before the others"
    action += f"; or: peerupgrade upgrade skip {member.id}"
    blocker = _unhealthy(unhealthy_before.code, member, health, f"has {member.installed}", action)
    return replace(blocker, advises_waiting=not (is_last or has_slot), offers=Offer.SKIP)


@reason(
    "Roll back, or fix it and resume.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.UNHEALTHY | Trait.PASSING,
)
def unhealthy_after(member: Member, health: Health, rollout: Rollout) -> Blocker:
    """A program became unhealthy after its upgrade."""
    how = rollout.result_text(member.installed)
    return _with_choices(_unhealthy(unhealthy_after.code, member, health, how, "fix it"), rollout)


def disturbed_after(member: Member, why: str, rollout: Rollout) -> Blocker:
    """Return the blocker for an upgraded member that fails most requests, or keeps crashing."""
    action = f"see its log; to give up: peerupgrade {abort_command(rollout)}"
    offers = Offer.ROLLBACK | Offer.SKIP
    if rollout.pause is not None and rollout.pause.by == member.id:
        action += f"; if {rollout.version} is not the cause: peerupgrade upgrade resume"
        offers |= Offer.RESUME
    action += f"; or: upgrade skip {member.id}"
    since_ms = member.health_since_ms
    return Blocker(unhealthy_after.code, member.id, since_ms, why, action, offers=offers)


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
    Trait.MEMBER | Trait.UNHEALTHY | Trait.PASSING,
)
def unhealthy_beside(member: Member, rollout: Rollout, disturbed: Mapping[str, str]) -> Blocker:
    """A program with the old release became unhealthy beside the new one."""
    action = (
        f"if {rollout.version} writes or sends what {member.installed} cannot read, roll it back:"
        " peerupgrade upgrade abort --rollback"
    )
    offers = Offer.ROLLBACK | Offer.SKIP
    if rollout.pause is not None:
        action += f"; or upgrade {member.id} next: upgrade resume"
        offers |= Offer.RESUME
    action += f"; or leave it out: upgrade skip {member.id}"
    evidence, since_ms = bystander_text(member, rollout, disturbed), member.health_since_ms
    return Blocker(unhealthy_beside.code, member.id, since_ms, evidence, action, offers=offers)


def unhealthy_in_turn(unhealthy: Blocker, rollout: Rollout) -> Blocker:
    """Return a member's blocker about its health, if the rollout cannot judge it during a turn."""
    nodes = names_in_prose([turn.node for turn in rollout.turns])
    evidence = (
        f"{unhealthy.evidence}; the rollout waits for {nodes}, because some programs are unhealthy"
        " whenever a peer is down"
    )
    action = (
        f"if yours is not, or if clients get errors from {rollout.version}, end the outage:"
        f" peerupgrade {abort_command(rollout)} --now; otherwise wait"
    )
    return replace(
        unhealthy, evidence=evidence, action=action, offers=Offer.ROLLBACK, is_outage=True
    )


def _unhealthy(code: Code, member: Member, health: Health, how: str, action: str) -> Blocker:
    evidence = f"{member.id} {how}, and {health_text(health)}"
    since_ms = member.health_since_ms or member.changed_at_ms
    return Blocker(code, member.id, since_ms, evidence, action)


def sampling(unhealthy: Blocker) -> Blocker:
    """Return a member's blocker about its health, reworded as a harmless wait.

    It is used while values such as the error rate have not been measured often enough to judge,
    while too few probes have failed for a verdict, and while a program warms up.
    """
    return replace(unhealthy, action=_WAIT, is_passing=True)


def unreachable_after(member: Member, why: str, rollout: Rollout) -> Blocker:
    """Return the blocker for an upgraded member that has paused the rollout by being unreachable.

    `why` is the text that describes the problem to operators.
    """
    assert rollout.pause is not None
    blocker = Blocker(
        unhealthy_after.code,
        member.id,
        rollout.pause.at_ms,
        why,
        f"start {member.id} again",
        may_be_gone=True,
    )
    return _with_choices(blocker, rollout)


def abort_command(rollout: Rollout) -> str:
    """Return the command with which an operator gives up this rollout."""
    return "upgrade abort --rollback" if rollout.kind.can_be_rolled_back else "upgrade abort"


def _with_choices(repair: Blocker, rollout: Rollout) -> Blocker:
    """Extend the advice to repair an upgraded member by the commands that end the wait."""
    action, offers = repair.action, Offer.SKIP
    if rollout.pause is not None:
        action += ", then: peerupgrade upgrade resume"
        offers |= Offer.RESUME
    if rollout.kind.can_be_rolled_back:
        offers |= Offer.ROLLBACK
    action += f"; or: peerupgrade upgrade skip {repair.subject}, or {abort_command(rollout)}"
    return replace(repair, action=action, offers=offers)


@reason("Wait.", Trait.IN_PROGRESS)
def soaking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """An upgraded node must run for a while before the next node is taken down."""
    soak_ms = rollout.strategy.soak_ms
    return Blocker(
        soaking.code,
        "",
        until_ms - soak_ms,
        f"nodes that {rollout.mark} must run for {soak_ms / 1000:g} s before the next one is"
        " drained",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or: peerupgrade upgrade change --soak 0s",
    )


@reason("Wait.", Trait.EXPECTED, code="stage")
def in_stage(rollout: Rollout, upgraded: int, until_ms: int, now_ms: int) -> Blocker:
    """Upgraded nodes must run for a while before the next stage.

    `upgraded` is the number of nodes upgraded so far, and the wait ends at `until_ms`.
    """
    return Blocker(
        in_stage.code,
        "",
        rollout.turn_ended_at_ms,
        f"{rollout.count_text(upgraded, 'node')}, and must run for a while before others get it",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or go on now: peerupgrade upgrade resume",
        offers=Offer.RESUME,
    )


@reason("Wait, or `peerupgrade bake end`.", Trait.OF_ROLLOUT | Trait.IN_PROGRESS)
def baking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """All nodes must run the new release for a while before the acting version rises."""
    return Blocker(
        baking.code,
        "",
        until_ms - rollout.strategy.bake_ms,
        f"{_bake_text(rollout)}; until then they can be rolled back",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or: peerupgrade bake end",
    )


@reason(
    "Wait, or take it back with `upgrade pause`.",
    Trait.OF_ROLLOUT | Trait.IN_PROGRESS,
    code="probation",
)
def on_probation(probation: Probation, until_ms: int, now_ms: int) -> Blocker:
    """The new version behaves provisionally before the acting version rises.

    During this trial period, which ends at `until_ms`, its new behaviour can still be taken back.
    """
    return Blocker(
        on_probation.code,
        "",
        probation.began_at_ms,
        f"the provisional behaviour of {probation.version} is on; until the acting version rises,"
        " it can be taken back",
        f"wait {max(0, until_ms - now_ms) / 1000:.0f} s; to take it back: peerupgrade upgrade"
        " pause --reason errors",
    )


@reason("Wait for the window, or change it.", Trait.EXPECTED)
def window_closed(rollout: Rollout, begins_ms: int, now_ms: int) -> Blocker:
    """The rollout waits for its start time or for a maintenance window.

    `begins_ms` is when nodes may next be upgraded.
    """
    windows, not_before = rollout.strategy.windows, rollout.strategy.not_before
    when, change, since_ms = [], "peerupgrade upgrade change", rollout.started_at_ms
    if not_before:
        when.append(f"from {not_before} on")
        change += ' --not-before ""'
    if windows:
        when.append(f"within {with_zones(windows)}")
        change += f" --window {ALWAYS}"
    if opens_at_ms(windows, now_ms) > now_ms:
        since_ms = max(since_ms, closed_at_ms(windows, now_ms))
    zone = first_zone(windows) if windows else not_before.rpartition(" ")[2]
    return Blocker(
        window_closed.code,
        "",
        since_ms,
        f"nodes are upgraded only {', '.join(when)}",
        f"wait until {local_time(begins_ms, zone)}, in {(begins_ms - now_ms) / 3_600_000:.1f} h;"
        f" or: {change}",
    )


def in_maintenance(slot: Slot) -> Blocker:
    """Return the blocker for a member whose turn waits until an operator returns its slot."""
    return Blocker(
        budget_spent.code,
        slot.id,
        slot.at_ms,
        f"{slot.id} has a slot of {slot.by}, and gets its turn once that is returned",
        f"when {slot.by} has finished: peerupgrade slot return {slot.id}; if the node was never"
        f" down: peerupgrade slot return {slot.id} --unused; or: upgrade skip {slot.id}",
        offers=Offer.SKIP,
    )


def slot_not_returned(slot: Slot, *, is_member: bool) -> Blocker:
    """Return the blocker for a script that has not returned its slot for a node.

    The node is up again or, if `is_member` is false, has left the cluster, so the script has
    probably forgotten to return the slot.
    """
    state, option = ("is up", "--unused") if is_member else ("has left the cluster", "--gone")
    return Blocker(
        budget_spent.code,
        slot.id,
        slot.at_ms,
        f"{slot.id} has a slot of {slot.by} that holds the rollout, although the node {state}",
        f"check that {slot.by} has finished, then: peerupgrade slot return {slot.id} {option}",
        is_overdue=True,
    )


@reason(
    "Wait, or return a forgotten slot: `peerupgrade slot return NODE --unused`.", Trait.EXPECTED
)
def budget_spent(
    member: Member, budget: int, down: Sequence[str], slots: Sequence[str], since_ms: int
) -> Blocker:
    """Other nodes are down or have the slots.

    Args:
        member: The member that is next.
        budget: How many members may be down.
        down: A text such as "n1 is down" for each member that counts.
        slots: The members that are up, and count only because a tool has their slot.
        since_ms: When the last of them went down.
    """
    remedies = []
    if len(slots) < len(down):
        remedies.append("start what is down, or exclude it if it is gone for good")
    if slots:
        give_back = f"peerupgrade slot return {slots[0]} --unused"
        remedies.append(f"return slots that are not needed: {give_back}")
    change = f"peerupgrade upgrade change --budget {len(down) + 1}"
    remedies.append(f"raise the --budget, in a running rollout with: {change}")
    return Blocker(
        budget_spent.code,
        member.id,
        since_ms,
        f"{member.id} is next, and at most {budget} may be down at once: {join_names(down)}",
        "; or ".join(remedies),
    )


@reason("Nothing.")
def nothing_to_do(version: Version, skipped: Sequence[str]) -> Blocker:
    """Every node already has this version.

    `skipped` names the members that lack the version, and are left out of the plan.
    """
    evidence, remedy = f"every node has {version} or newer", "plan a newer version"
    if skipped:
        evidence = f"every node that lacks {version} is skipped: {join_names(skipped)}"
        remedy = "skip fewer nodes"
    return Blocker(nothing_to_do.code, "", 0, evidence, remedy)
