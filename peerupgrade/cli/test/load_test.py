"""The load test: `load-test`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import Output, flag
from peerupgrade.cli.terminal.interruption import run_until_signal
from peerupgrade.cli.terminal.pictures import check_picture, write_picture
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.errors import ExitCode, UnavailableError

if TYPE_CHECKING:
    from peerupgrade.lab.loadtest.run import LoadTestResult

_NODES = Number(gte=2, lte=20_000)
_LIMIT = Number(gt=0)
_VERSIONS = Number(gte=1, lte=1000)
_PROCESSES = Number(gte=1, lte=256)


@command("load-test", prints="lab.loadtest.run:LoadTestResult")
def load_test(  # noqa: PLR0913
    *,
    nodes: Annotated[int, Parameter(validator=_NODES, help="Number of nodes.")] = 100,
    store: Annotated[
        str,
        Parameter(
            env_var="PEERUPGRADE_STORE",
            help="URL of the store to measure.",
            show_default="a new server on this machine",
        ),
    ] = "",
    versions: Annotated[
        int, Parameter(validator=_VERSIONS, help="Versions that the nodes switch to.")
    ] = 5,
    processes: Annotated[
        int | None,
        Parameter(
            validator=_PROCESSES,
            help="Processes that share the nodes.",
            show_default="one per core",
        ),
    ] = None,
    picture: Annotated[
        Path | None,
        Parameter(
            help="File for a picture of the stages: SVG, or PNG if its name ends so.",
            show_default="none",
        ),
    ] = None,
    max_median_ms: Annotated[
        float | None,
        Parameter(
            validator=_LIMIT, help="Limit for the median time of a switch.", show_default="none"
        ),
    ] = None,
    max_p99_ms: Annotated[
        float | None,
        Parameter(validator=_LIMIT, help="Limit for its 99th percentile.", show_default="none"),
    ] = None,
    output: Output = "table",
    json: Annotated[bool, flag("Same as --output json.")] = False,
) -> int:
    """Measure how fast many nodes switch to a new version with a store.

    The nodes are real, and run in a few processes on this machine. They form a cluster of their
    own, with a new name, and leave nothing in the store. For comparison, minimal nodes acknowledge
    and switch the version without any safety checks. Exit code: 0, or 5 if a limit is exceeded.

    Examples:
        peerupgrade load-test --nodes 500
        peerupgrade load-test --max-median-ms 200 --max-p99-ms 500 -o json
        peerupgrade load-test --store redis://10.0.0.5 --picture raise.svg
    """
    from peerupgrade.lab.loadtest import report

    if picture is not None:
        check_picture(picture)
    result = _run_with_progress(store, nodes, versions, processes or os.cpu_count() or 1)
    result = result.judged(max_median_ms, max_p99_ms)
    if json or output == "json":
        print_value(result)
    else:
        print_table(("STAGE", "MEDIAN"), report.stage_rows(result))
        print()
        print("\n".join(report.findings(result)))
    if picture is not None:
        write_picture(picture, report.picture(result))
    for sentence in result.exceeded:
        print_message(sentence)
    return ExitCode.NOT_SETTLED if result.exceeded else ExitCode.OK


def _run_with_progress(store: str, nodes: int, versions: int, processes: int) -> LoadTestResult:
    from rich.console import Console
    from rich.progress import Progress, SpinnerColumn, TimeElapsedColumn

    from peerupgrade.lab.loadtest.run import run_load_test

    console = Console(stderr=True)
    columns = (SpinnerColumn(), *Progress.get_default_columns()[:2], TimeElapsedColumn())
    with Progress(
        *columns, console=console, transient=True, disable=not console.is_terminal
    ) as shown:
        task = shown.add_task("connecting", total=1.0)

        def progress(doing: str, share: float) -> None:
            shown.update(task, description=doing, completed=share)

        try:
            return run_until_signal(run_load_test(store, nodes, versions, processes, progress))
        except RuntimeError as error:
            raise UnavailableError(
                f"the load test has failed: {error}", hint="try fewer nodes, or more processes"
            ) from error
