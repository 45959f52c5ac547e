"""The live screen of `top` and `status --watch`.

Theory of operation: one task asks a node once a second. The screen is drawn four times a second,
always for the current size of the terminal. If something does not fit, the members that serve are
left out first.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from rich.console import Console, ConsoleOptions, RenderableType, RenderResult
from rich.live import Live
from rich.padding import Padding
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.structs.members import Member, Members
from peerupgrade.api.structs.status import Assessment, Cluster
from peerupgrade.api.structs.upgrade import RolloutMember, Upgrade
from peerupgrade.cli.inspect.members import state_text
from peerupgrade.cli.options.target import Target, choose_for_verdict
from peerupgrade.cli.terminal import descriptions
from peerupgrade.cli.terminal.assessment import remark_lines
from peerupgrade.cli.terminal.quitting import cancelled_by_q
from peerupgrade.cli.terminal.rollout_progress import goal_text, has_step, rollout_text, step_text
from peerupgrade.cli.terminal.values import age, moment, plain, span
from peerupgrade.core.assessment.concerns import shown_concerns
from peerupgrade.core.assessment.member_states import MemberState
from peerupgrade.core.assessment.values import State
from peerupgrade.errors import ExitCode, NotFoundError, UnavailableError

_INTERVAL_S = 1.0
_OLD_S = 3.0
_MEMBER_LINES_MIN = 3  # headings, the worst member, and how many more there are
_GOOD, _BUSY, _BAD, _DIM = "green", "cyan", "bold red", "dim"
_HEADLINES = {State.WELL: _GOOD, State.ACTION_NEEDED: _BAD}
_ROLLOUT_STYLES = {"done": _GOOD, "in_progress": _BUSY, "skipped": _DIM}

Line = list[Segment]


@dataclass(frozen=True, slots=True)
class Answers:
    """The responses from which `top` draws its screen, and the monotonic time of their arrival."""

    cluster_name: str
    cluster: Cluster
    members: Members
    upgrade: Upgrade
    assessment: Assessment
    at_s: float


async def show_live_screen(target: Target) -> int:
    """Refresh the screen until the user quits. Only the first request raises its error."""
    screen = TopScreen(await _ask(target))
    console = Console(highlight=False, markup=False)
    with cancelled_by_q(), Live(screen, console=console, screen=True, refresh_per_second=4):
        try:
            while True:
                await asyncio.sleep(_INTERVAL_S)
                try:
                    screen.answers, screen.problem = await _ask(target), ""
                # The node may be restarting for its own upgrade.
                except (NotFoundError, UnavailableError) as error:
                    screen.problem = str(error)
        except asyncio.CancelledError:  # q or Ctrl-C
            return ExitCode.OK


async def _ask(target: Target) -> Answers:
    chosen = choose_for_verdict(target)
    client = chosen.client
    cluster, members = await client.cluster(), await client.members()
    upgrade = await client.upgrade()
    assessment = assessment_of(upgrade)
    return Answers(chosen.cluster, cluster, members, upgrade, assessment, time.monotonic())


class TopScreen:
    """The screen of `peerupgrade top`, which shows a cluster's members and its upgrade.

    It is drawn from `answers`, the latest responses of a node. `problem` is the error of the latest
    refresh, or "" if that has succeeded.
    """

    def __init__(self, answers: Answers) -> None:
        self.answers = answers
        self.problem = ""

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        """Render the screen for rich, cutting members and blockers to the terminal's height."""
        width = options.update(height=None)

        def lines(*renderables: RenderableType) -> list[Line]:
            return [
                line
                for part in renderables
                for line in console.render_lines(part, width, pad=False)
            ]

        answers = self.answers
        top = lines(*self._head(), *_cluster_lines(answers.cluster), *_rollout_lines(answers))
        blockers = lines(*_blockers(answers))
        room = max(0, (options.height or console.height) - len(top) - 2)
        rows = _rows(answers)
        for_members = max(room - len(blockers), room // 2, _MEMBER_LINES_MIN)
        members = lines(_table(rows, for_members - 1))
        shown = [*top, [], *members, []]
        shown += _cut(blockers, room - len(members), lines(Text("... more: peerupgrade why")))
        for line in shown:
            yield from line
            yield Segment.line()

    def _head(self) -> Iterator[Text]:
        answers, old_s = self.answers, time.monotonic() - self.answers.at_s
        verdict = answers.assessment.verdict
        name = f"{plain(answers.cluster_name)}: " if answers.cluster_name else ""
        yield Text(
            f"{name}{plain(verdict.text)}",
            style=_HEADLINES.get(verdict.state, "bold"),
            no_wrap=True,
            overflow="ellipsis",
        )
        if self.problem or old_s > _OLD_S:
            reason = f": {plain(self.problem)}" if self.problem else ""
            yield Text(f"this is {span(old_s)} old{reason}; trying again", style=_BAD)
        elif answers.cluster.live is False:
            yield Text(f"not live: {plain(answers.cluster.note)}", style=_BAD)


def _cut(lines: list[Line], count: int, more: list[Line]) -> list[Line]:
    """Cut lines to at most `count`, ending with the notice `more` if some are left out.

    If there is not enough room for both the first line and the notice, the first line is kept.
    """
    if len(lines) <= count:
        return lines
    return [*lines[: max(1, count - len(more))], *more][: max(0, count)]


# --- cluster and rollout --------------------------------------------------------------------------


def _cluster_lines(cluster: Cluster) -> Iterator[Text]:
    raising = f" -> {plain(cluster.raising_to)}" if cluster.raising_to else ""
    settled = "" if cluster.settled else ", not confirmed by all members"
    yield Text.assemble(
        ("acting ", _DIM),
        (f"{plain(cluster.acting)}{raising}", "bold"),
        (settled, _BUSY),
        ("   data ", _DIM),
        plain(cluster.data),
        ("   master ", _DIM),
        plain(cluster.master),
        (f"   {plain(cluster.answered_by)} at {moment(cluster.now)[11:]}", _DIM),
    )
    for hold in cluster.holds:
        yield _pair("held", descriptions.hold_text(hold, cluster.now_ms), _BUSY)
    for collection in cluster.collections or ():
        if collection.to_convert or collection.parked:
            yield _pair(f"data {plain(collection.name)}", descriptions.progress_text(collection))


def _rollout_lines(answers: Answers) -> Iterator[Text]:
    upgrade, last = answers.upgrade, answers.cluster.last_upgrade
    rollout = upgrade.rollout
    if rollout is not None:
        yield _pair(f"rollout {goal_text(rollout)}", rollout_text(upgrade, rollout))
        if rollout.rollback:
            yield _pair("rollback", plain(rollout.cause or "requested by an operator"), _BUSY)
    elif answers.cluster.upgrade is not None:
        since = age(answers.cluster.upgrade.started_at_ms, answers.cluster.now_ms)
        state = "unfinished" if answers.assessment.verdict.stopped else "in progress"
        yield _pair("upgrade", f"{state} for {since}, without a rollout")
    elif last is not None:
        how = f"{plain(last.before)} -> {plain(last.version)} at {moment(last.ended_at)}"
        yield _pair("last upgrade", f"{how}, took {span(last.duration_s)}")


def _pair(name: str, value: str, style: str = "") -> Text:
    return Text.assemble((f"{name} ", _DIM), (value, style))


def _blockers(answers: Answers) -> Iterator[RenderableType]:
    for concern in shown_concerns(answers.assessment.blockers):
        yield Text(
            descriptions.concern_title(concern, answers.upgrade.now_ms),
            style=_BAD if concern.urgent else "bold",
        )
        yield from (
            Padding(Text(line), (0, 0, 0, 4)) for line in descriptions.concern_lines(concern)
        )
    for name, text in remark_lines(answers.assessment, answers.assessment.verdict.text):
        yield _pair(name, text)


# --- members --------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Row:
    member: Member
    state: Text
    progress: Text

    @property
    def is_quiet(self) -> bool:
        """True for a member that serves and is not being upgraded."""
        return self.member.state == MemberState.SERVING and self.progress.style != _BUSY


def _rows(answers: Answers) -> list[_Row]:
    rollout, now_ms = answers.upgrade.rollout, answers.members.now_ms
    in_rollout = {part.name: part for part in rollout.members} if rollout is not None else {}
    urgent = {
        name
        for concern in answers.assessment.blockers
        if concern.urgent
        for name in concern.subjects
    }

    def style(member: Member) -> str:
        if member.name in urgent or (member.state == MemberState.UNHEALTHY and rollout is None):
            return _BAD
        return _GOOD if member.state == MemberState.SERVING else _BUSY

    return [
        _Row(
            member,
            Text(state_text(member, now_ms), style=style(member)),
            _progress(in_rollout.get(member.name), now_ms),
        )
        for member in answers.members.members
    ]


def _progress(part: RolloutMember | None, now_ms: int | None) -> Text:
    if part is None:
        return Text("")
    text = part.state
    if has_step(part):
        text = f"{step_text(part)}, {age(part.changed_at_ms, now_ms)}"
    return Text(text, style=_ROLLOUT_STYLES.get(part.state, ""))


def _table(rows: Sequence[_Row], count: int) -> Table:
    """Build the table of members, with at most `count` rows.

    If not all members fit, those that serve and are not being upgraded are left out first.
    """
    shown: Iterable[_Row] = rows
    left = len(rows) - count
    if left > 0:
        kept = sorted(rows, key=lambda row: row.is_quiet)[: max(0, count - 1)]
        shown, left = [row for row in rows if row in kept], len(rows) - len(kept)
    table = Table(box=None, pad_edge=False, padding=(0, 1))
    for heading in ("NODE", "STATE", "INSTALLED", "OPERATING", "ROLLOUT"):
        table.add_column(heading, no_wrap=True, overflow="ellipsis")
    for row in shown:
        member = row.member
        operating = Text(plain(member.operating))
        table.add_row(
            Text(plain(member.name)), row.state, plain(member.installed), operating, row.progress
        )
    if left > 0:
        table.add_row(Text("..."), Text(f"{left} more"))
    return table
