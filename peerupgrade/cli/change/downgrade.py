"""Lowering the acting version: `downgrade plan`, `downgrade start`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.client import Client
from peerupgrade.api.structs.upgrade import DowngradePlan, GoingBack
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.change import open_jobs, previews
from peerupgrade.cli.change.lowering import lowering_failure, release_command, stand_in_master
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, Reason, author, flag, option
from peerupgrade.cli.options.duration import Timeout
from peerupgrade.cli.options.target import DEFAULT, Target, choose_for_verdict, connect
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import print_item, print_message, print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.errors import ExitCode

_Version = Annotated[str, Parameter(help="Acting version to return to.")]
ConvertBack = Annotated[bool, flag("Convert records in newer formats back.")]
Lossy = Annotated[
    tuple[str, ...],
    option("COLLECTION:FIELD that records may lose in that conversion; repeat it for several."),
]


@command("downgrade plan", responds="plan_downgrade")
async def plan(
    version: _Version,
    /,
    *,
    convert_back: ConvertBack = False,
    lossy: Lossy = (),
    sample: previews.Sample = None,
    target: Target = DEFAULT,
) -> int:
    """Check whether the acting version can be lowered; changes nothing.

    With --convert-back, it tries every record without writing it, and counts the records that
    would be parked. A field that would be lost forbids the downgrade, unless it is named as lossy.

    Exit code: 0 if it can, 5 if something forbids it.

    Examples:
        peerupgrade downgrade plan 1.0
    """
    client = connect(target)
    response = await previews.plan_downgrade(
        client, sample, version=version, convert_back=convert_back
    )
    response = await previews.try_back_conversions(client, response, lossy)
    if not target.printed_json(client):
        _print(response)
    return ExitCode.OK if response.ok else ExitCode.NOT_SETTLED


def verdict_text(plan: DowngradePlan) -> str:
    """Return "go", or "no-go" with the number of obstacles, for the plan of a downgrade."""
    if plan.ok and plan.waits_for:
        return f"it would wait for {plain(names_in_prose(plan.waits_for))}"
    return "go" if plan.ok else f"no-go: {len(plan.obstacles)} below"


def print_obstacles(plan: DowngradePlan) -> None:
    """Print everything that forbids a downgrade."""
    for obstacle in plan.obstacles:
        print()
        print_item(plain(obstacle.rule), (plain(obstacle.evidence), f"-> {plain(obstacle.remedy)}"))


def _print(plan: DowngradePlan) -> None:
    print(f"downgrade {plain(plan.acting)} -> {plain(plan.version)}: {verdict_text(plan)}")
    _print_conversions(plan)
    print_obstacles(plan)
    for warning in plan.warnings:
        print_message(plain(warning))
    if plan.ok:
        print_message(
            "all nodes would switch immediately, keep their installed software, and hold the acting"
            " version"
        )


@command("downgrade start", responds="start_downgrade")
async def start(  # noqa: PLR0913 - these are the options of the command
    version: _Version,
    /,
    *,
    reason: Reason = "",
    wait: Annotated[
        bool,
        flag(
            "Wait until every node operates at it, and the due jobs of newer versions have ended.",
            name=("--wait", "--wait-for-jobs"),
        ),
    ] = False,
    timeout: Timeout = None,
    convert_back: ConvertBack = False,
    lossy: Lossy = (),
    by: By = None,
    target: Target = DEFAULT,
) -> int:
    """Lower the acting version on every node.

    The command is refused if `downgrade plan` finds an obstacle. The installed software does not
    change; to replace that too, use `peerupgrade rollback`. Afterwards the acting version is held
    back, because it would otherwise rise again. The hold stays, even if you install older
    software, until you end it with `peerupgrade release`.

    With --convert-back, the running nodes then convert the records to the older formats. The older
    release serves only afterwards, so add --wait before you deploy it. Until then, `peerupgrade
    release` aborts the downgrade. The command first tries records for up to ten seconds, and is
    refused if one would lose a field that is not named as lossy. Any later such record is parked.

    The command warns of the open jobs of newer versions that a `Backlog` has recorded. With --wait,
    it lowers the version, and then waits for those that are due, so keep the newer workers running.

    With --wait the exit code is 0 once every node operates at the version, and its release may
    serve. It is 5 if the master has refused the downgrade, if the conversion was aborted or needs
    an operator, if a due job has no newer worker, or after --timeout. If the cluster has gone back
    to the version already, the command changes nothing, and only waits.

    Examples:
        peerupgrade downgrade plan 1.0
        peerupgrade downgrade start 1.0 --reason "2.0 is slow" --wait
        peerupgrade downgrade start 1.0 --convert-back --wait
    """
    chosen = choose_for_verdict(target)
    client = chosen.client
    await client.cluster()  # refuses a node whose downgrade could not be followed
    if convert_back and not (target.as_json or await _passes_trial(client, version, lossy)):
        return ExitCode.NOT_SETTLED
    order = await client.start_downgrade(
        version=version,
        by=author(by),
        reason=reason,
        convert_back=convert_back,
        **previews.lossy_argument(lossy),
    )
    version, master = order.lowered_to, stand_in_master(chosen)
    wait = wait or timeout is not None
    has_waited = wait or master is not None
    if has_waited:
        waiting = NodeWait(target, client, timeout)
        failure = await lowering_failure(waiting, version, waits=wait, master=master)
        client = waiting.client
        if failure:
            target.printed_json(client)
            print_message(failure)  # the JSON does not say why the release must not be deployed
            return ExitCode.NOT_SETTLED
    told = await open_jobs.warn(client, version)
    target.print_outcome(client, _result(order, convert_back=convert_back, has_waited=has_waited))
    if has_waited:
        await print_problems(client, told)
    return ExitCode.OK


def _result(order: GoingBack, *, convert_back: bool, has_waited: bool) -> str:
    """Say what the command has achieved, and what the operator must do next."""
    version, is_lowered = order.lowered_to, order.is_repeated and order.downgrade is None
    converts = order.converting_back_from is not None if is_lowered else convert_back
    if has_waited and converts:
        return (
            f"all nodes operate at {version}, and the acting version is held. Now deploy {version},"
            f" and only then end the hold with {release_command(order)}"
        )
    if is_lowered:
        result = f"nothing was changed: the cluster has gone back to {version} already"
    elif has_waited:
        result = f"all nodes operate at {version}, and the acting version is held"
    else:
        result = f"the downgrade to {version} is requested; the master decides in a moment"
    if converts:
        return f"{result}. Deploy {version} only after the conversion; see peerupgrade data show"
    if is_lowered and order.holds:
        return f"{result}. Once {version} is deployed, end the hold with {release_command(order)}"
    return result


async def _passes_trial(client: Client, version: str, lossy: Sequence[str]) -> bool:
    """Try converting records back, and print the result. Return False if that finds a loss."""
    untried = await previews.plan_downgrade(client, version=version, convert_back=True)
    tried = await previews.try_back_conversions(client, untried, lossy, previews.BRIEF_S)
    passes = tried.obstacles == untried.obstacles  # the request itself is refused for those
    (_print_conversions if passes else _print)(tried)
    return passes


def _print_conversions(plan: DowngradePlan) -> None:
    if plan.conversions:
        print_pairs(conversion_lines(plan))


def conversion_lines(plan: DowngradePlan) -> Iterator[tuple[str, str]]:
    """Yield what converting back would do to each collection."""
    for one in plan.conversions:
        name, records = f"data {plain(one.name)}", counted(one.records, "record")
        if one.format is None:
            yield (
                name,
                f"{records} kept unchanged, because {plain(plan.version)} has no format for them",
            )
            continue
        yield name, f"{records} to convert back to format {plain(one.format)}"
        for line in previews.trial_lines(one, plain(plan.version)):
            yield "", line
