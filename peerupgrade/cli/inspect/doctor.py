"""Checks of what a node depends on: `doctor`."""

from __future__ import annotations

from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import plain, print_item
from peerupgrade.errors import ExitCode


@command("doctor", responds="doctor")
async def doctor(*, target: Target = DEFAULT) -> int:
    """Check what a node depends on: store, lock servers, clocks and versions.

    Exit code: 5 if there are errors, 0 if there are only warnings.

    Examples:
        peerupgrade doctor --node n2
    """
    client = connect(target)
    findings = (await client.doctor()).findings
    if not target.printed_json(client):
        for finding in findings or ():
            hint = (f"-> {plain(finding.hint)}",) if finding.hint else ()
            print_item(
                f"{plain(finding.level)}: {plain(finding.subject)}", (plain(finding.text), *hint)
            )
    wrong = findings is None or any(finding.level == "error" for finding in findings)
    return ExitCode.NOT_SETTLED if wrong else ExitCode.OK
