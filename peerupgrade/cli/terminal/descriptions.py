"""Describes parts of responses that several commands print."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from peerupgrade.api.screen_words import ON_UNHEALTHY, shown_author, shown_code
from peerupgrade.api.structs.conversion import CollectionProgress
from peerupgrade.api.structs.status import Concern, Finding, Hold, Repartition
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.terminal.remedies import pasteable
from peerupgrade.cli.terminal.show import print_item
from peerupgrade.cli.terminal.values import age, moment, plain, span
from peerupgrade.core.calendar.windows import with_zones
from peerupgrade.core.model.names import join_names
from peerupgrade.core.model.rollout_options import ONE_BY_ONE, Strategy, to_options

_BAR_CHARS = 20
# Options of a rollout that are not shown as their name and value.
_IN_OTHER_WORDS = (
    *("budget", "budget_percent", "one_zone", "canary", "order_by"),
    *("not_before", "windows", "failures", "on_unhealthy"),
)
_USUAL = to_options(ONE_BY_ONE)


def print_blockers(concerns: Iterable[Concern], now_ms: int | None, *, apart: bool = False) -> None:
    """Print each blocker with its age, evidence and remedy; with `apart`, after an empty line."""
    for concern in concerns:
        if apart:
            print()
        print_item(concern_title(concern, now_ms), concern_lines(concern))


def concern_title(one: Concern, now_ms: int | None) -> str:
    """Return the heading for a blocker: its code, nodes and age."""
    since = f", for {age(one.since_ms, now_ms)}" if one.since_ms else ""
    names = f" {plain(join_names(one.subjects))}" if one.subjects else ""
    return f"{plain(shown_code(one.code))}{names}{since}"


def concern_lines(one: Concern) -> tuple[str, str]:
    """Return two lines on a blocker: what was observed, and what to do."""
    return plain(one.evidence), f"-> {pasteable(plain(one.remedy))}"


def author_text(by: str) -> str:
    """Name the author of a change or the owner of a slot, for a terminal."""
    return plain(shown_author(by))


def hold_text(hold: Hold, now_ms: int | None) -> str:
    """Describe a hold or a pause: its reason, author and age, and when it ends."""
    until = f", until {moment(hold.until)}" if hold.until else ""
    return f"{plain(hold.reason)} ({plain(hold.by)}, for {age(hold.at_ms, now_ms)}{until})"


def progress_text(one: CollectionProgress) -> str:
    """Describe how far the records of one collection are converted to their new format."""
    phrases = ["1 record" if one.records == 1 else f"{plain(one.records)} records"]
    if one.format is None and one.records_by_format:
        formats = ", ".join(map(plain, sorted(one.records_by_format)))
        phrases.append(f"in format {formats}, not used by any member at the acting version")
    elif one.to_convert or one.parked:
        phrases.append(f"{progress_bar(one.progress)} in format {plain(one.format)}")
    elif one.records or not one.skipped:
        phrases.append(f"all in format {plain(one.format)}")
    if one.remaining_s is not None:
        phrases.append(f"about {span(one.remaining_s)} left")
    if one.parked:
        phrases.append(f"{one.parked} parked")
    if one.skipped:
        phrases.append(f"{one.skipped} skipped")
    return ", ".join(phrases)


def repartition_text(change: Repartition) -> str:
    """Describe the progress of splitting the shared data into another number of parts."""
    what = f"moving from {change.before} to {change.to} partitions"
    if not change.moving:
        return f"{what}: waiting until every node and every partition can take part"
    left = (
        "counting records" if change.records_left is None else f"{change.records_left} records left"
    )
    return f"{what}: {left}"


def progress_bar(share: float | None) -> str:
    """Return a progress bar with its percentage for a `share` from 0 to 1, or "-" for None."""
    if share is None:
        return "-"
    done = int(share * _BAR_CHARS)
    return f"[{'#' * done}{'.' * (_BAR_CHARS - done)}] {share:.0%}"


def strategy_text(strategy: Strategy, failed: int = 0) -> str:
    """Describe a rollout's options in words, given how many nodes have `failed` so far."""
    return ", ".join(_options(strategy, failed))


def _options(strategy: Strategy, failed: int) -> Iterator[str]:
    share = strategy.budget_percent
    count = f"{share}% of the nodes" if share else counted(strategy.budget, "node")
    yield f"at most {count} down{' in one zone' if strategy.one_zone else ''}"
    if strategy.canary:
        yield f"pause after {counted(strategy.canary, 'node')}"
    if strategy.order_by:
        yield f"by the label {strategy.order_by}"
    for name, value in to_options(strategy).items():
        if name not in _IN_OTHER_WORDS and value != _USUAL[name]:
            words = name.removesuffix("_s").replace("_", " ")
            yield f"{words} {span(value) if name.endswith('_s') else value}"
    if strategy.not_before:
        yield f"not before {strategy.not_before}"
    if strategy.windows:
        yield f"only {with_zones(strategy.windows)}"
    if strategy.failures:
        yield f"{failed} of {strategy.failures} tolerated failures"
    yield ON_UNHEALTHY[strategy.on_unhealthy]


def print_findings(findings: Iterable[Finding]) -> None:
    """Print the results of checks, each with its level and with what to do about it."""
    for finding in findings:
        hint = (f"-> {plain(finding.hint)}",) if finding.hint else ()
        print_item(
            f"{plain(finding.level)}: {plain(finding.subject)}", (plain(finding.text), *hint)
        )
