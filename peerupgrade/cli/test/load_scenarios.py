"""The part of `load-test` that runs scenarios: checks its options, and shows its results."""

from __future__ import annotations

import os
import shutil
import sys
import textwrap
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from peerupgrade.agent.config.configuration import DECLARED, Configuration, read_configuration
from peerupgrade.agent.config.settings import AgentSettings
from peerupgrade.cli.terminal.pictures import check_writable, write_file
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.cli.test.load_progress import INTERRUPTED, run_with_progress
from peerupgrade.core.model.names import escape_control_characters
from peerupgrade.errors import ConfigError, ExitCode
from peerupgrade.loadtest import summary
from peerupgrade.loadtest.baseline import check_comparable, compare, read_baseline
from peerupgrade.loadtest.page import page
from peerupgrade.loadtest.results import ScenarioResults
from peerupgrade.loadtest.scenario_run import Plan, run_scenarios
from peerupgrade.loadtest.scenarios import SCENARIOS

_NODES_MIN = 3  # the master, the last node, and one for a fault


@dataclass(frozen=True, slots=True)
class Reporting:
    """What to do with the results. The limits are by scenario; the key "" is for all others."""

    max_median_ms: dict[str, float]
    max_p99_ms: dict[str, float]
    baseline: Path | None
    fail_if_slower: bool
    report: Path | None
    as_json: bool


def scenario_names(given: Sequence[str]) -> list[str]:
    """Return the scenarios that the options name, each once, or raise `ConfigError`."""
    names = [name for word in given for name in (SCENARIOS if word == "all" else [word])]
    if unknown := [name for name in names if name not in SCENARIOS]:
        raise ConfigError(
            f"there is no scenario {unknown[0]!r}", hint=f"give {', '.join(SCENARIOS)} or all"
        )
    return list(dict.fromkeys(names)) or ["steady"]


def given_settings(config: Path | None, store: str) -> dict[str, object]:
    """Read the settings that are not at their defaults, from a file only if it is named."""
    read = read_configuration({"store": store} if store else {}, str(config or os.devnull))
    defaults = Configuration({}, AgentSettings())
    return {name: read.value(name) for name in DECLARED if read.value(name) != defaults.value(name)}


def run(plan: Plan, reporting: Reporting) -> int:
    """Run the scenarios, show what they have measured however they end, and return the status."""
    _check(plan, reporting)
    baseline = read_baseline(reporting.baseline) if reporting.baseline else None
    if baseline is not None and reporting.fail_if_slower:
        check_comparable(baseline, plan.scenarios, plan.versions)
    results = plan.empty_results()
    show = partial(_show, results, baseline, reporting)
    run_with_progress(partial(run_scenarios, plan, results), show)
    if failed := _failed(results, reporting):
        print_message(f"the load test has failed in {', '.join(failed)}")
    return ExitCode.NOT_SETTLED if failed else ExitCode.OK


def _failed(results: ScenarioResults, reporting: Reporting) -> list[str]:
    return [
        one.name
        for one in results.scenarios
        if one.violations
        or one.exceeded
        or (reporting.fail_if_slower and any(d.verdict == "slower" for d in one.differences))
    ]


def _check(plan: Plan, reporting: Reporting) -> None:
    if plan.nodes < (least := max(_NODES_MIN, len(plan.hosts))):
        raise ConfigError(f"{plan.nodes} nodes are too few", hint=f"give --nodes {least} or more")
    if plan.hosts[0].name and not plan.settings.store:
        raise ConfigError(
            "--hosts needs a store that all hosts reach",
            hint="name it in --config or in PEERUPGRADE_STORE",
        )
    if reporting.fail_if_slower and not reporting.baseline:
        raise ConfigError("--fail-if-slower has nothing to compare with", hint="add --baseline")
    if reporting.report is not None:
        check_writable(reporting.report)


def _show(
    results: ScenarioResults, baseline: ScenarioResults | None, reporting: Reporting, cause: str
) -> None:
    if not results.scenarios:
        if cause == INTERRUPTED:  # an error speaks for itself
            print_message("no raise had been measured yet, so there are no results")
        return
    results.cause = cause
    for scenario in results.scenarios:
        limits = (reporting.max_median_ms, reporting.max_p99_ms)
        scenario.judge(*(limit.get(scenario.name, limit.get("")) for limit in limits))
    verdicts = list(summary.verdicts(results))
    if baseline is not None:
        compare(baseline, results)
        verdicts += summary.comparison(results, baseline)
    try:
        _print(results, verdicts, as_json=reporting.as_json)
    finally:  # neither a closed pipe nor a full disk may lose both forms of the results
        if reporting.report is not None:
            html = page(results, baseline, _failed(results, reporting))
            write_file(reporting.report, html.encode(), "report")


def _print(results: ScenarioResults, verdicts: Sequence[str], *, as_json: bool) -> None:
    if as_json:
        print_value(results)
        for sentence in (*verdicts, *summary.remarks(results)):
            print_message(sentence)
    else:
        _print_sentences(verdicts)
        print("", summary.headline(results.conditions), summary.TITLE, sep="\n")
        print_table([heading.upper() for heading in summary.HEADINGS], summary.rows(results))
        is_unicode = (sys.stdout.encoding or "").lower().startswith("utf")
        bars = summary.histogram(results) if is_unicode else summary.histogram(results, " .:#")
        print(*summary.footnotes(results), "", *bars, "", sep="\n")
        _print_sentences([*summary.store_load(results), *summary.caveats(results)])
    sys.stdout.flush()


def _print_sentences(sentences: Iterable[str]) -> None:
    width = min(100, shutil.get_terminal_size((100, 0)).columns)
    wrapper = textwrap.TextWrapper(width, subsequent_indent="  ", break_on_hyphens=False)
    for text in sentences:
        print(wrapper.fill(escape_control_characters(text)))
