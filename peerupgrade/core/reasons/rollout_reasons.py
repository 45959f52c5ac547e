"""Reasons about a rollout and its node upgrades."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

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
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.record import ClusterRecord, Probation
from peerupgrade.core.model.rollout import Rollout, Turn, TurnProgress, TurnState, TurnStep
from peerupgrade.core.reasons.codes import Blocker, Code, Trait

_WAIT = "no action needed"


class RolloutCode(Code):
    """Kinds of reasons of a rollout."""

    ROLLOUT = "rollout", "A rollout is in progress.", "Wait.", Trait.IN_PROGRESS
    ROLLBACK = "rollback", "Nodes return to their previous version.", "Wait.", Trait.IN_PROGRESS
    ROLLOUT_PAUSED = (
        "rollout_paused",
        "The rollout is paused.",
        "`peerupgrade upgrade resume`",
        Trait.OF_ROLLOUT,
    )
    PREPARING = (
        "preparing",
        "Nodes prepare the version while they serve.",
        "Wait.",
        Trait.IN_PROGRESS,
    )
    TURN_NOT_BEGUN = (
        "turn_not_begun",
        "A node has not started its upgrade.",
        "Check its agent.",
        Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
    )
    STEP_RUNS = (
        "step_runs",
        "A step is running on a node.",
        "Wait.",
        Trait.MEMBER | Trait.IN_PROGRESS,
    )
    STEP_MANUAL = (
        "step_manual",
        "A step waits for an operator.",
        "Do it, then send SIGHUP to the agent.",
        Trait.STOPPED_STEP,
    )
    STEP_FAILED = (
        "step_failed",
        "A step failed.",
        "Fix the cause, then `peerupgrade upgrade retry NODE`.",
        Trait.STOPPED_STEP,
    )
    STEP_UNKNOWN = (
        "step_unknown",
        "A step was interrupted, and its result is unknown.",
        "Check, then `retry` or `skip`.",
        Trait.STOPPED_STEP,
    )
    DRAINED = (
        "drained",
        "A node is still drained after its upgrade.",
        "Make its program healthy.",
        Trait.MEMBER,
    )
    MEMBER_DOWN = (
        "member_down",
        "A member is down, and the budget is used up.",
        "Start it.",
        Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
    )
    UNHEALTHY_BEFORE = (
        "unhealthy_before",
        "A program was unhealthy before its upgrade.",
        "Wait: it is upgraded next. Or skip the node.",
        Trait.MEMBER | Trait.UNHEALTHY | Trait.PASSING,
    )
    UNHEALTHY_AFTER = (
        "unhealthy_after",
        "A program became unhealthy after its upgrade.",
        "Roll back, or fix it and resume.",
        Trait.MEMBER | Trait.UNRESPONSIVE | Trait.UNHEALTHY | Trait.PASSING,
    )
    SOAKING = "soaking", "An upgraded node must run for a while.", "Wait.", Trait.IN_PROGRESS
    STAGE = (
        "stage",
        "Upgraded nodes must run for a while before the next stage.",
        "Wait.",
        Trait.EXPECTED,
    )
    WINDOW_CLOSED = (
        "window_closed",
        "Nodes may not be taken down now.",
        "Wait for the window, or change it.",
        Trait.EXPECTED,
    )
    BAKING = (
        "baking",
        "All nodes must run the new version for a while.",
        "Wait, or `upgrade change --bake 0s`.",
        Trait.OF_ROLLOUT | Trait.IN_PROGRESS,
    )
    PROBATION = (
        "probation",
        "The new version behaves provisionally before the acting version rises.",
        "Wait, or take it back with `upgrade pause`.",
        Trait.OF_ROLLOUT | Trait.IN_PROGRESS,
    )
    BUDGET_SPENT = (
        "budget_spent",
        "Other nodes are down or have the slots.",
        "Wait, or return a forgotten slot: `peerupgrade slot return NODE --unused`.",
        Trait.EXPECTED,
    )
    NOTHING_TO_DO = "nothing_to_do", "Every node already has this version.", "Nothing."


def under_way(rollout: Rollout, left: Sequence[str]) -> Blocker:
    """A rollout is running; `left`: the members it still has to upgrade or roll back."""
    state, remedy = "is running", how_to_end(rollout)
    if rollout.aborted:
        state = "ends after the node upgrades that have begun"
    elif rollout.rollback:
        state = "is being rolled back"
    elif rollout.pause is not None:
        state, remedy = "is paused", "remove the reason; or end it: peerupgrade upgrade abort"
        if (rollout.turn_ended_at_ms or rollout.turns) and rollout.can_be_rolled_back:
            remedy = (
                "remove the reason; or roll back all nodes: peerupgrade upgrade abort --rollback"
            )
    return Blocker(
        RolloutCode.ROLLOUT,
        "",
        rollout.started_at_ms,
        f"{rollout.title} {state}; nodes left: {join_names(left) or 'none'}",
        remedy,
    )


def may_need_action(under_way: Blocker) -> Blocker:
    """Return the reason of a running rollout for the case that others may need an operator."""
    return replace(under_way, action=under_way.action.replace(_WAIT, "see the other reasons"))


def in_progress(rollout: Rollout) -> str:
    """Say that a rollout is in the way."""
    return f"{rollout.title} is in progress"


def how_to_end(rollout: Rollout) -> str:
    """Say how an operator can end a rollout sooner."""
    if rollout.aborted:
        return "wait until those nodes serve again; or: peerupgrade upgrade abort --now"
    if not rollout.rollback and rollout.pause is not None:
        return "it is paused; to go on: peerupgrade upgrade resume; to end it: upgrade abort"
    if not rollout.rollback:
        return f"{_WAIT}; to stop it: peerupgrade upgrade abort"
    skip = "".join(f"; or: peerupgrade upgrade skip {turn.node}" for turn in rollout.turns[:1])
    return f"wait until every node has its previous version{skip}"


def raise_held(record: ClusterRecord) -> Blocker:
    """A rollout holds the acting version."""
    rollout = record.rollout
    assert rollout is not None
    strategy, version = rollout.strategy, rollout.version
    if rollout.rollback or rollout.downgrade:
        code, action = RolloutCode.ROLLBACK, how_to_end(rollout)
        how = "is being rolled back" if rollout.rollback else "is in progress"
        evidence = f"{rollout.title} {how}; the acting version is held until then"
    elif rollout.rolling_back:
        code = RolloutCode.ROLLBACK
        action = f"wait until it ends; or: peerupgrade upgrade skip {rollout.rolling_back[0]}"
        evidence = (
            f"{join_names(rollout.rolling_back)}: rolled back to the previous version; the acting"
            " version is held until the rollout ends"
        )
    elif rollout.pause is not None:
        return paused(rollout.pause)
    elif strategy.canary:
        code = RolloutCode.ROLLOUT_PAUSED
        action = "wait until it pauses; or: peerupgrade upgrade change --canary 0"
        evidence = (
            f"the rollout pauses once {strategy.canary} nodes, or all, have {version}; the acting"
            " version is held until it is resumed"
        )
    elif strategy.bake_ms:
        code, action = RolloutCode.BAKING, "wait; or: peerupgrade upgrade change --bake 0s"
        evidence = _bake_text(rollout)
    else:
        code, action = RolloutCode.PROBATION, "wait; or: peerupgrade upgrade change --probation 0s"
        evidence = (
            f"once all nodes have {version}, its provisional behaviour is on for"
            f" {strategy.probation_ms / 1000:g} s before the acting version rises"
        )
    return Blocker(code, "", rollout.started_at_ms, evidence, action)


def _bake_text(rollout: Rollout) -> str:
    return (
        f"all nodes with {rollout.version} must run for {rollout.strategy.bake_ms / 1000:g} s"
        " before the acting version rises"
    )


def paused(pause: Hold, *, recovered: bool = False) -> Blocker:
    """The rollout is paused; `recovered`: the member that caused it is healthy again."""
    now = f"; {pause.by} is healthy again" if recovered else ""
    return Blocker(
        RolloutCode.ROLLOUT_PAUSED,
        "",
        pause.at_ms,
        f"{pause.by} paused the rollout: {pause.reason}{now}",
        "peerupgrade upgrade resume",
    )


def preparing(rollout: Rollout, names: Sequence[str], left: int) -> Blocker:
    """Members prepare the version; `left`: how many still have to."""
    return Blocker(
        RolloutCode.PREPARING,
        "",
        min(turn.at_ms for turn in rollout.preparing),
        f"{rollout.version} is being prepared on {join_names(names)}, and no node is taken down"
        f" before all have it ready; nodes left: {left}",
        f"wait; or leave a node out if it does not respond: peerupgrade upgrade skip {names[0]}",
    )


def turn_not_begun(turn: Turn, *, responds: bool) -> Blocker:
    """A member has not begun its upgrade; `responds`: it is reachable, and was asked just now."""
    name, action = turn.node, _WAIT if responds else f"start {turn.node} again"
    return Blocker(
        RolloutCode.TURN_NOT_BEGUN,
        name,
        turn.at_ms,
        f"{name} is next, and has not begun",
        action,
        may_be_gone=not responds,
    )


def turn_step(
    turn: Turn, member: Member, progress: TurnProgress, *, stopped: bool, responds: bool
) -> Blocker:
    """A step of a node upgrade.

    Args:
        turn: the node upgrade.
        member: as the store knows it.
        progress: that the member has reported.
        stopped: whether it waits for an operator's decision.
        responds: whether gossip reaches the member.
    """
    is_returning = progress.step is TurnStep.RETURN and progress.state is TurnState.RUNNING
    if (
        is_returning
        and member.health is not None
        and member.health.state is not HealthState.HEALTHY
    ):
        return _not_healthy_yet(member, member.health, progress)
    code, evidence, action = _step_text(turn.node, progress, stopped=stopped, responds=responds)
    health = member.health
    is_told = health is None or (health.note and health.note in progress.note)
    if stopped and progress.step is TurnStep.RETURN and health is not None and not is_told:
        evidence += f"; by the newest probe it {health_text(health)}"
    if progress.is_abandoned(turn):
        returns = f"gets {progress.before} back" if turn.restores else "returns with what it has"
        evidence += f"; this upgrade was abandoned, and the node {returns}"
    gone = code is RolloutCode.STEP_MANUAL or (code is RolloutCode.STEP_RUNS and not responds)
    return Blocker(code, turn.node, member.changed_at_ms, evidence, action, may_be_gone=gone)


def _not_healthy_yet(member: Member, health: Health, progress: TurnProgress) -> Blocker:
    """The node waits for its program, which may be slow to start, or broken."""
    name, code, remedy = member.id, RolloutCode.STEP_RUNS, f"{_WAIT} if it starts slowly"
    if health.state is HealthState.UNHEALTHY:
        code, remedy = RolloutCode.UNHEALTHY_AFTER, f"see: peerupgrade upgrade logs {name}"
    return Blocker(
        code,
        name,
        member.health_since_ms or member.changed_at_ms,
        f"{name} has {progress.version} installed, and waits for its program, which"
        f" {health_text(health)}",
        f"{remedy}; or leave {name} out: peerupgrade upgrade skip {name}{_or_end(progress)}",
    )


def _or_end(progress: TurnProgress) -> str:
    """Return the last resort, unless the node already gets its previous version."""
    if progress.is_restoring:
        return ""
    if progress.task or progress.step is TurnStep.PREPARE:
        return "; or give up: peerupgrade upgrade abort"
    return "; or roll back all nodes: peerupgrade upgrade abort --rollback"


def _step_text(
    name: str, progress: TurnProgress, *, stopped: bool, responds: bool
) -> tuple[Code, str, str]:
    note = f": {progress.note}" if progress.note else ""
    decide = f"peerupgrade upgrade retry {name}, or upgrade skip {name}{_or_end(progress)}"
    if stopped and progress.state is TurnState.FAILED:
        if progress.step is TurnStep.PREPARE:
            decide = f"peerupgrade upgrade resume, for every node that failed; or: {decide}"
        return (
            RolloutCode.STEP_FAILED,
            f"{progress.step} failed on {name}{note}",
            f"fix what it reports, then: {decide}",
        )
    if stopped:
        return (
            RolloutCode.STEP_UNKNOWN,
            f"{progress.step} was interrupted on {name}, and its result is unknown{note}",
            f"check {name}; then repeat the step or leave the node out: {decide}",
        )
    if progress.state is TurnState.WAITING and progress.task:
        return (
            RolloutCode.STEP_MANUAL,
            f"{name} is drained and waits for an operator: its program is to be restarted",
            f"restart the program of {name}, and then its agent, if it has one; or: peerupgrade"
            f" upgrade skip {name}",
        )
    if progress.state is TurnState.WAITING:
        return (
            RolloutCode.STEP_MANUAL,
            f"{name} is drained and waits for an operator: it has {progress.before}, and"
            f" {progress.version} is to be installed",
            f"install {progress.version} on {name}, start its program again and send its agent"
            f" SIGHUP; or: peerupgrade upgrade skip {name}",
        )
    what = f"from {progress.before} to {progress.version}"
    if progress.task:
        what = f"task {progress.task!r}"
    return (
        RolloutCode.STEP_RUNS,
        f"{name}, {what}: {progress.step} {progress.state}{note}",
        f"{_WAIT}; to end the step and leave {name} out: peerupgrade upgrade skip {name} --now"
        if responds
        else f"wait; or end the step and leave {name} out: peerupgrade upgrade skip {name} --now;"
        f" if {name} is unreachable, start it again",
    )


def drained(member: Member, *, in_rollback: bool) -> Blocker:
    """A member is still drained after its upgrade; `in_rollback`: which waits for it."""
    progress, name = member.turn_progress, member.id
    assert progress is not None
    why = f": {progress.note}" if progress.note else ""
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
        RolloutCode.DRAINED,
        name,
        member.changed_at_ms,
        f"{name} is still drained after its upgrade{why}",
        fix,
        may_be_gone=True,
    )


def _down(member: Member, evidence: str) -> Blocker:
    name, since_ms = member.id, member.changed_at_ms
    action = f"start {name} again; or: peerupgrade upgrade skip {name}"
    return Blocker(RolloutCode.MEMBER_DOWN, name, since_ms, evidence, action, may_be_gone=True)


def member_down(member: Member, state: str) -> Blocker:
    """A member must be up before it is upgraded; `state`: "is down" or "is unreachable"."""
    evidence = f"{member.id} has {member.installed} and {state}: it is upgraded once it is up"
    return _down(member, evidence)


def not_back(member: Member) -> Blocker:
    """A member was rolled back, and is down."""
    return _down(member, f"{member.id} has its previous version, {member.installed}, and is down")


def unhealthy(member: Member, health: Health, *, upgraded: bool, rollout: Rollout) -> Blocker:
    """A program is unhealthy; `upgraded`: since this rollout has upgraded it."""
    skip = f"peerupgrade upgrade skip {member.id}"
    code, how = RolloutCode.UNHEALTHY_BEFORE, f"has {member.installed}"
    remedy = f"wait: if it does not recover, it is upgraded before the others; or: {skip}"
    if upgraded:
        code, how = RolloutCode.UNHEALTHY_AFTER, rollout.result_text(member.installed)
        remedy = f"fix it{_then_resume(rollout)}; or: {skip}, or {abort_command(rollout)}"
    return Blocker(
        code,
        member.id,
        member.health_since_ms or member.changed_at_ms,
        f"{member.id} {how}, and {health_text(health)}",
        remedy,
    )


def sampling(unhealthy: Blocker) -> Blocker:
    """Return the reason of an upgraded member whose checks only need more samples."""
    return replace(unhealthy, action=_WAIT, is_passing=True)


def unreachable_after(member: Member, why: str, rollout: Rollout) -> Blocker:
    """An upgraded member became unreachable, which has paused the rollout."""
    assert rollout.pause is not None
    return Blocker(
        RolloutCode.UNHEALTHY_AFTER,
        member.id,
        rollout.pause.at_ms,
        why,
        f"start {member.id} again{_then_resume(rollout)}; or: peerupgrade upgrade skip {member.id},"
        f" or {abort_command(rollout)}",
        may_be_gone=True,
    )


def abort_command(rollout: Rollout) -> str:
    """Return how an operator gives up a rollout."""
    return "upgrade abort --rollback" if rollout.can_be_rolled_back else "upgrade abort"


def _then_resume(rollout: Rollout) -> str:
    return ", then: peerupgrade upgrade resume" if rollout.pause is not None else ""


def soaking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """Upgraded nodes must run for the soak time first."""
    soak_ms = rollout.strategy.soak_ms
    return Blocker(
        RolloutCode.SOAKING,
        "",
        until_ms - soak_ms,
        f"nodes that {rollout.mark} must run for {soak_ms / 1000:g} s before the next one is"
        " drained",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or: peerupgrade upgrade change --soak 0s",
    )


def in_stage(rollout: Rollout, upgraded: int, until_ms: int, now_ms: int) -> Blocker:
    """Enough members have been upgraded for now."""
    return Blocker(
        RolloutCode.STAGE,
        "",
        rollout.turn_ended_at_ms,
        f"{upgraded} nodes {rollout.mark}, and must run for a while before others get it",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or go on now: peerupgrade upgrade resume",
    )


def baking(rollout: Rollout, until_ms: int, now_ms: int) -> Blocker:
    """All nodes must run the new version for the bake time before the raise."""
    return Blocker(
        RolloutCode.BAKING,
        "",
        until_ms - rollout.strategy.bake_ms,
        f"{_bake_text(rollout)}; until then they can be rolled back",
        f"wait {(until_ms - now_ms) / 1000:.0f} s; or: peerupgrade upgrade change --bake 0s",
    )


def on_probation(probation: Probation, until_ms: int, now_ms: int) -> Blocker:
    """The provisional behaviour of the new version is on, and can still be taken back."""
    return Blocker(
        RolloutCode.PROBATION,
        "",
        probation.began_at_ms,
        f"the provisional behaviour of {probation.version} is on; until the acting version rises,"
        " it can be taken back",
        f"wait {max(0, until_ms - now_ms) / 1000:.0f} s; to take it back: peerupgrade upgrade"
        " pause --reason errors",
    )


def window_closed(rollout: Rollout, begins_ms: int, now_ms: int) -> Blocker:
    """No window is open, or it is too early; `begins_ms`: when nodes may be upgraded."""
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
        RolloutCode.WINDOW_CLOSED,
        "",
        since_ms,
        f"nodes are upgraded only {', '.join(when)}",
        f"wait until {local_time(begins_ms, zone)}, in {(begins_ms - now_ms) / 3_600_000:.1f} h;"
        f" or: {change}",
    )


def slot_not_returned(slot: Slot, *, is_member: bool) -> Blocker:
    """A tool keeps the slot of a node that is up, or has left the cluster."""
    state, option = ("is up", "--unused") if is_member else ("has left the cluster", "--gone")
    return Blocker(
        RolloutCode.BUDGET_SPENT,
        slot.id,
        slot.at_ms,
        f"{slot.id} has a slot of {slot.by} that holds the rollout, although the node {state}",
        f"check that {slot.by} has finished, then: peerupgrade slot return {slot.id} {option}",
        is_overdue=True,
    )


def budget_spent(
    member: Member, budget: int, down: Sequence[str], slots: Sequence[str], since_ms: int
) -> Blocker:
    """Too many members are down for the next upgrade.

    Args:
        member: the next one.
        budget: how many may be down.
        down: "NAME why", for each that counts.
        slots: names of those that are up, and count only because a tool has their slot.
        since_ms: when the last one went down.
    """
    remedies = []
    if len(slots) < len(down):
        remedies.append("start what is down, or exclude it if it is gone for good")
    if slots:
        give_back = f"peerupgrade slot return {slots[0]} --unused"
        remedies.append(f"return slots that are not needed: {give_back}")
    if member.id not in slots:  # else no budget helps
        change = f"peerupgrade upgrade change --budget {len(down) + 1}"
        remedies.append(f"raise the --budget, in a running rollout with: {change}")
    return Blocker(
        RolloutCode.BUDGET_SPENT,
        member.id,
        since_ms,
        f"{member.id} is next, and at most {budget} may be down at once: {join_names(down)}",
        "; or ".join(remedies),
    )
