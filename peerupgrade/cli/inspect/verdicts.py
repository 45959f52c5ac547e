"""Commands that answer a question with their exit code: `can-deploy`, `doctor`."""

from __future__ import annotations

from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.structs.upgrade import Admission, Deployment
from peerupgrade.base.reading import lists
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import option
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.descriptions import print_findings
from peerupgrade.cli.terminal.remedies import pasteable
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.model.schemes import parse_changes
from peerupgrade.errors import ConfigError, ExitCode


@command("can-deploy", responds="can_deploy")
async def can_deploy(
    version: Annotated[
        str, option("Version that the node would have installed.", "the last of --changes")
    ] = "",
    /,
    *,
    lowest_supported: Annotated[
        str, option("Oldest version that it supports. 0: any.", "that of --changes")
    ] = "",
    changes: Annotated[
        str | None,
        Parameter(help="Setting changes of the release, with commas or as JSON. []: none yet."),
    ] = None,
    target: Target = DEFAULT,
) -> int:
    """Check whether a node with this version would be admitted and would serve.

    The answer follows the rules by which the cluster admits a node that starts. Exit code: 0 if a
    new node would be admitted, 5 if not.

    Give either a version with --lowest-supported, or the release's whole list of changes.

    Examples:
        peerupgrade can-deploy 2.0 --lowest-supported 1.0
        peerupgrade can-deploy --changes note-titles,cents --cluster shop
    """
    if changes is not None:
        changes = ",".join(lists.items("--changes", changes))
        oldest, newest = parse_changes(changes).ends
        version, lowest_supported = version or newest, lowest_supported or oldest
    if not (version and lowest_supported):
        raise ConfigError(
            f"{'--lowest-supported' if version else 'VERSION'} is missing",
            hint="give VERSION and --lowest-supported, or the release's list with --changes",
        )
    client = connect(target)
    response = await client.can_deploy(
        version=version, lowest_supported=lowest_supported, changes=changes
    )
    if not target.printed_json(client):
        _print(response)
    return ExitCode.OK if response.ok else ExitCode.NOT_SETTLED


def _print(response: Deployment) -> None:
    if response.ok:
        outcome = _outcome(response.new_node)
        print(f"a new node with {plain(response.version)} is admitted and {outcome}")
    else:
        print(plain(response.error))
        print(f"-> {pasteable(plain(response.hint))}")
    print(f"a member that installs it {_outcome(response.member)}")


def _outcome(admission: Admission) -> str:
    match admission.membership, admission.rule:
        case "serving", _:
            return "serves"
        case "standby", "forming":
            return "is on standby until the cluster has formed"
        case "standby", "downgrade_unconfirmed":
            return "is on standby until all members have confirmed the downgrade"
        case "standby", "installed_below_floor":
            return "is on standby until the raise that has begun is withdrawn"
        case "standby", _:
            return "stands by: it counts as a member, but does not operate"
        case _:
            return "is refused"


@command("doctor", responds="doctor")
async def doctor(*, target: Target = DEFAULT) -> int:
    """Check what a node depends on: store, lock servers, gossip, clocks and versions.

    It also warns of members that do not serve and of what no probe checks, and shows what each
    probe has last received.

    Lock servers are the servers on which the master is elected. With --store, the server need not
    have a cluster yet. Exit code: 5 if there are errors, 0 if there are only warnings.

    Examples:
        peerupgrade doctor --node n2
    """
    client = connect(target, needs_cluster=False)
    findings = (await client.doctor()).findings
    if not target.printed_json(client):
        print_findings(findings or ())
    wrong = findings is None or any(finding.level == "error" for finding in findings)
    return ExitCode.NOT_SETTLED if wrong else ExitCode.OK
