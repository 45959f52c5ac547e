"""The screen of `upgrade status`, with which every wait for a rollout ends, too."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterator
from functools import partial

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.client import Client
from peerupgrade.api.outcome import Goal, Outcome
from peerupgrade.api.structs.status import Health
from peerupgrade.api.structs.strategy import strategy_of
from peerupgrade.api.structs.upgrade import Rollout, RolloutMember, Upgrade
from peerupgrade.cli.options.target import Target
from peerupgrade.cli.terminal import rollout_progress
from peerupgrade.cli.terminal.assessment import (
    print_as_messages,
    remark_lines,
)
from peerupgrade.cli.terminal.descriptions import hold_text, print_blockers, strategy_text
from peerupgrade.cli.terminal.show import (
    print_hidden,
    print_message,
    print_pairs,
    print_staleness,
    print_table,
    split_rows,
)
from peerupgrade.cli.terminal.values import age, moment, plain, span
from peerupgrade.core.model.names import NAMES_IN_HISTORY_MAX, join_names, names_in_prose
from peerupgrade.core.model.rollout_kinds import RolloutPhase
from peerupgrade.errors import (
    ExitCode,
)

_NOTE_CHARS_MAX = 30


def print_rollout(upgrade: Upgrade) -> None:
    """Print the verdict, the rollout with its nodes, and the blockers."""
    print_staleness(upgrade)
    assessment = assessment_of(upgrade)
    risks = (("warning", plain(text)) for text in upgrade.warnings)
    print_pairs((("state", plain(assessment.verdict.brief)), *_pairs(upgrade), *risks))
    print_pairs(remark_lines(assessment, assessment.verdict.brief))
    if upgrade.rollout is not None:
        _print_members(upgrade.rollout, upgrade)
    print_blockers(assessment.blockers, upgrade.now_ms, apart=True)


def print_end(
    target: Target, client: Client, upgrade: Upgrade, goal: Goal, outcome: Outcome
) -> int:
    """Print the last screen of `--wait` and the outcome, and return the exit code."""
    if goal.rollout_id and not outcome.failure:
        print_message(rollout_progress.finished_text(upgrade, goal.rollout_id))
    if target.printed_json(client):
        print_as_messages(remark_lines(assessment_of(upgrade)))
    else:
        print_rollout(upgrade)
    sys.stdout.flush()  # or a log of both streams has the verdict in the middle of the screen
    if outcome.failure:
        if not target.as_json:
            print_message(rollout_progress.with_failed_nodes(outcome.failure, upgrade))
            if not goal.rollout_id:
                print_message("to wait for a platform's deploy, use --until-active CHANGE")
        return ExitCode.NOT_SETTLED
    for reservation in outcome.reservations:
        print_message(f"warning: the rollout has ended, but {reservation}; see peerupgrade why")
    return ExitCode.OK


def _print_members(rollout: Rollout, upgrade: Upgrade) -> None:
    """Print a table of the nodes of a rollout.

    A long error is replaced by "see below" if the list of problems under the table also shows it.
    """
    told = {blocker.subject: blocker.evidence for blocker in upgrade.blockers if blocker.subject}

    def note_on(member: RolloutMember) -> str:
        health = member.health
        why = member.note or (health.note if health is not None else "")
        note = member.note or _health_text(health, upgrade.now_ms)
        is_below = len(why) > _NOTE_CHARS_MAX and why in told.get(member.name, "")
        return note.replace(why, "see below") if is_below else note

    def is_notable(member: RolloutMember) -> bool:
        is_up = member.membership == "serving" and member.reachable is not False
        return rollout_progress.is_busy(member) or not is_up or bool(note_on(member))

    shown, hidden = split_rows(rollout.members, is_notable)
    print()
    print_table(
        ("NODE", "ZONE", "INSTALLED", "MEMBERSHIP", "STATE", "STEP", "NOTE"),
        (
            (
                member.name,
                member.zone,
                member.installed,
                "unreachable" if member.reachable is False else member.membership,
                member.state.replace("_", " "),
                rollout_progress.step_text(member) if rollout_progress.has_step(member) else "",
                note_on(member),
            )
            for member in shown
        ),
    )
    print_hidden(Counter(member.state.replace("_", " ") for member in hidden))


def _health_text(health: Health | None, now_ms: int | None) -> str:
    """Describe the state of an unhealthy program and its duration; "" if healthy or not probed."""
    if health is None or health.state == "healthy":
        return ""
    since = f" for {age(health.since_ms, now_ms)}" if health.since_ms else ""
    return f"{plain(health.state)}{since}: {health.note}".removesuffix(": ")


def _pairs(upgrade: Upgrade) -> Iterator[tuple[str, str]]:
    rollout = upgrade.rollout
    if rollout is None:
        yield "rollout", "none"
    else:
        yield from _rollout_lines(upgrade, rollout)
    for ended in filter(None, (upgrade.last_rollout, upgrade.last_task)):
        skipped = f", without {plain(join_names(ended.skipped))}" if ended.skipped else ""
        cause = f", because {plain(ended.cause)}" if ended.cause else ""
        what = ended.task if ended.turn_kind.keeps_version else ended.version
        how = f"{plain(what)} {plain(ended.outcome)}{skipped}"
        yield "last", f"{how} at {moment(ended.ended_at)}, took {span(ended.duration_s)}{cause}"
    latest = rollout or upgrade.last_rollout
    if latest is not None and latest.unprepared:
        names = plain(names_in_prose(latest.unprepared, NAMES_IN_HISTORY_MAX))
        yield "prepare", f"skipped on {names}; the files that were installed there are not checked"


def _rollout_lines(upgrade: Upgrade, rollout: Rollout) -> Iterator[tuple[str, str]]:
    now_ms = upgrade.now_ms
    reason = f": {plain(rollout.reason)}" if rollout.reason else ""
    since = age(rollout.started_at_ms, now_ms)
    by = f"by {plain(rollout.by)}{reason}"
    if rollout.rollback:  # the name and the reason are those of the upgrade, not of its rollback
        by = f"which was rolled out {by}"
    yield "rollout", f"{rollout_progress.goal_text(rollout)}, {by}, for {since}"
    yield "progress", rollout_progress.rollout_text(upgrade, rollout)
    if rollout.strategy is not None:
        yield "strategy", strategy_text(strategy_of(rollout.strategy), len(rollout.failed))
    told = " ".join(plain(blocker.evidence) for blocker in upgrade.blockers)
    once = partial(rollout_progress.without_errors, rollout=rollout, told=told)
    if rollout.pause is not None:
        paused = once(hold_text(rollout.pause, now_ms))
        yield "paused", rollout_progress.with_failed_nodes(paused, upgrade)
    if rollout.rollback:
        cause = f", because {once(plain(rollout.cause))}" if rollout.cause else ""
        yield "rollback", f"every node returns to the last good release{cause}"
    if rollout.phase is RolloutPhase.ABORTED:
        yield "aborted", "it ends once the nodes that are down are back"
