"""The load test: `load-test`."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.base.reading.lists import items
from peerupgrade.base.reading.texts import read_value, variable
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import Output, flag, option
from peerupgrade.cli.terminal.pictures import check_picture, write_picture
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.errors import ConfigError, ExitCode

_NODES = Number(gte=2, lte=20_000)
_VERSIONS = Number(gte=1, lte=1000)
_PROCESSES = Number(gte=1, lte=256)


@command("load-test", prints="loadtest.run:LoadTestResult")
def load_test(  # noqa: PLR0913
    *,
    nodes: Annotated[int, Parameter(validator=_NODES, help="Number of nodes.")] = 100,
    scenario: Annotated[
        list[str] | None,
        option(
            "What happens around the last upgrade: steady, master-last, master-killed,"
            " lost-broadcast, slow-nodes, churn, or all. Can be repeated.",
            "none",
        ),
    ] = None,
    store: Annotated[
        str,
        option(
            "URL of the store to measure.",
            "a new server on this machine",
            env_var="PEERUPGRADE_STORE",
        ),
    ] = "",
    versions: Annotated[
        int, Parameter(validator=_VERSIONS, help="Versions that the nodes switch to.")
    ] = 5,
    processes: Annotated[
        int | None,
        option(
            "Processes that share the nodes, on each host.", "one per core", validator=_PROCESSES
        ),
    ] = None,
    picture: Annotated[
        Path | None,
        option("File for a picture of the stages: SVG, or PNG if its name ends so.", "none"),
    ] = None,
    config: Annotated[
        Path | None,
        option("TOML file of your nodes, for their store, lock servers and leases.", "none"),
    ] = None,
    hosts: Annotated[
        list[str] | None, option("Machines for the nodes, separated by commas.", "this machine")
    ] = None,
    launcher: Annotated[
        str, option("Command that runs a program on {host}, and passes its input on.", "ssh")
    ] = "",
    python: Annotated[
        str, option("Interpreter that has peerupgrade on the hosts.", "the same path as here")
    ] = "",
    report: Annotated[Path | None, option("File for a report in HTML.", "none")] = None,
    baseline: Annotated[
        Path | None, option("JSON of an earlier run with scenarios, to compare with.", "none")
    ] = None,
    fail_if_slower: Annotated[
        bool, flag("Fail if a time is worse than the baseline, beyond the noise.")
    ] = False,
    max_median_ms: Annotated[
        list[str] | None,
        option(
            "Limit for the median time of a switch: MS for each scenario, or SCENARIO=MS."
            " Can be repeated.",
            "none",
        ),
    ] = None,
    max_p99_ms: Annotated[
        list[str] | None, option("The same for its 99th percentile.", "none")
    ] = None,
    output: Output = "table",
    json: Annotated[bool, flag("Same as --output json.")] = False,
) -> int:
    """Measure how fast many nodes switch to a new version, also when things go wrong.

    The nodes are real. They form a cluster of their own, with a new name, and leave nothing in the
    store. With --scenario, they gossip and meet faults, and every node is measured and checked.
    --config, --hosts, --report and --baseline imply the scenario steady. Without any of these, the
    nodes do not gossip, and the stages of a faultless switch are shown. Exit code: 0, or 5 if a
    check fails or a limit is exceeded.

    Examples:
        peerupgrade load-test --scenario all --report convergence.html
        peerupgrade load-test --nodes 300 --config peerupgrade.toml --hosts a,b,c
        peerupgrade load-test --max-median-ms 200 --max-p99-ms 500 -o json
        peerupgrade load-test --store redis://10.0.0.5 --picture raise.svg
    """
    processes, as_json = processes or os.cpu_count() or 1, json or output == "json"
    host_names = [name for word in hosts or () for name in items("--hosts", word)]
    if (hosts or launcher or python) and not host_names:
        raise ConfigError("no host is named", hint="give them as in --hosts a,b,c")
    if not (scenario or config or hosts or report or baseline or fail_if_slower):
        limits = [_limits(words, ()).get("") for words in (max_median_ms, max_p99_ms)]
        if not store and (path := variable("PEERUPGRADE_STORE_FILE")):
            store = read_value(path, "PEERUPGRADE_STORE_FILE")
        return _test_stages((store, nodes, versions, processes), limits, picture, as_json=as_json)
    if picture is not None:
        raise ConfigError("scenarios have no --picture", hint="use --report FILE.html")

    from peerupgrade.cli.test import load_scenarios
    from peerupgrade.loadtest.hosts import THIS_MACHINE, hosts_of
    from peerupgrade.loadtest.scenario_run import Plan

    asked = [name for word in scenario or () for name in items("--scenario", word)]
    names = load_scenarios.scenario_names(asked)
    machines = hosts_of(host_names, launcher, python) or [THIS_MACHINE]
    settings = load_scenarios.given_settings(config, store)
    medians_ms, p99s_ms = _limits(max_median_ms, names), _limits(max_p99_ms, names)
    return load_scenarios.run(
        Plan(names, nodes, versions, processes, machines, settings),
        load_scenarios.Reporting(medians_ms, p99s_ms, baseline, fail_if_slower, report, as_json),
    )


def _limits(words: Sequence[str] | None, scenarios: Sequence[str]) -> dict[str, float]:
    """Return the limits of one option by scenario. The key "" is for all other scenarios."""
    limits = {}
    for word in words or ():
        name, _, number = word.rpartition("=")
        if name in limits:
            raise ConfigError(f"the limit {word!r} contradicts an earlier one", hint="remove one")
        try:
            limits[name] = float(number)
        except ValueError:
            limits[name] = 0.0
        if not limits[name] > 0:
            raise ConfigError(
                f"the limit {word!r} is not a positive number of milliseconds",
                hint="write it as in 500 or master-killed=5000",
            )
        if name and name not in scenarios:
            raise ConfigError(
                f"the limit {word!r} names no scenario of this run", hint="see --scenario"
            )
    return limits


def _test_stages(
    size: tuple[str, int, int, int],
    limits: Sequence[float | None],
    picture: Path | None,
    *,
    as_json: bool,
) -> int:
    """Run the test without scenarios. `size` is that of `run_load_test`."""
    from peerupgrade.cli.test.load_progress import run_with_progress
    from peerupgrade.loadtest import report
    from peerupgrade.loadtest.run import LoadTestResult, run_load_test

    def show(cause: str) -> None:
        if not so_far:
            return
        so_far[0] = result = replace(so_far[0].judged(*limits), cause=cause)
        if as_json:
            print_value(result)
        else:
            answer, *explanations = report.findings(result)
            print(answer, end="\n\n")
            print_table(("STAGE", "MEDIAN"), report.stage_rows(result))
            print("", *explanations, sep="\n")
        if picture is not None and not cause:
            write_picture(picture, report.picture(result))

    if picture is not None:
        check_picture(picture)
    so_far: list[LoadTestResult] = []
    # Existing scripts may read both streams as JSON.
    run_with_progress(partial(run_load_test, size, so_far), show, in_pipes=not as_json)
    for sentence in so_far[0].exceeded:
        print_message(sentence)
    return ExitCode.NOT_SETTLED if so_far[0].exceeded else ExitCode.OK
