"""The places in a program that depend on the acting version: `gates`."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Annotated, Any, Literal

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import option
from peerupgrade.cli.outputs import FoundGate, Gates
from peerupgrade.cli.terminal.show import print_table, print_value
from peerupgrade.core.model.schemes import LIST, SCHEMES, Scheme
from peerupgrade.errors import ExitCode
from peerupgrade.testing.gates import Gate, Problem, Releases, find_gates


@command("gates", prints="cli.outputs:Gates")
def gates(
    paths: Annotated[
        tuple[Path, ...],
        Parameter(help="Files and directories to search.", show_default="this directory"),
    ] = (Path(),),
    /,
    *,
    installed: Annotated[str, option("Version that is being built.")] = "",
    lowest_supported: Annotated[str, option("Oldest version that it can run beside.")] = "",
    known: Annotated[tuple[str, ...], option("Existing version. Can be repeated.")] = (),
    version_scheme: Annotated[
        str,
        Parameter(
            help=f"One of {', '.join(SCHEMES)}. For {LIST}, give every version with --known."
        ),
    ] = "pep440",
    output: Annotated[
        Literal["table", "json", "sarif"],
        Parameter(name=("--output", "-o"), help="Output format."),
    ] = "table",
) -> int:
    """Find the places in a Python program that depend on the acting version.

    These are calls of is_active, on_acting, before, migration, and the format of a collection. Exit
    code: 0, or 5 if a call has a problem. It is a problem if the call's version is misspelt, newer
    than the installed version, or so old that every node must have it. It is also a problem if the
    program asks only once, and so would miss the switch.

    Examples:
        peerupgrade gates src --installed 2.0 --lowest-supported 1.0
        peerupgrade gates src -o sarif > gates.sarif
    """
    scheme = Scheme(version_scheme, known if version_scheme == LIST else ())
    releases = Releases(scheme, installed, lowest_supported, known)
    located = find_gates(paths, releases)
    match output:
        case "json":
            print_value(Gates([_output(gate) for gate in located]))
        case "sarif":
            print_value(_sarif(located))
        case "table":
            print_table(
                ("PLACE", "CALL", "VERSION", "PROBLEM"),
                (
                    (f"{gate.path}:{gate.line}", gate.call, gate.version, gate.problem)
                    for gate in located
                ),
            )
    return ExitCode.NOT_SETTLED if any(gate.problem for gate in located) else ExitCode.OK


def _output(gate: Gate) -> FoundGate:
    problem = gate.problem and gate.problem.name.lower()
    return FoundGate(str(gate.path), gate.line, gate.call, gate.version, problem)


def _sarif(gates: Sequence[Gate]) -> dict[str, Any]:
    """Convert the gates that have problems to a SARIF report, which code hosts show inline."""
    rules = [
        {"id": problem.name.lower(), "shortDescription": {"text": problem}} for problem in Problem
    ]
    results = [
        {
            "ruleId": gate.problem.name.lower(),
            "level": "warning",
            "message": {"text": f"{gate.call}({gate.version!r}) is {gate.problem}"},
            "locations": [
                {
                    "physicalLocation": {
                        "artifactLocation": {"uri": gate.path.as_posix()},
                        "region": {"startLine": gate.line},
                    }
                }
            ],
        }
        for gate in gates
        if gate.problem is not None
    ]
    driver = {"name": "peerupgrade gates", "rules": rules}
    return {"version": "2.1.0", "runs": [{"tool": {"driver": driver}, "results": results}]}
