"""Lowering the acting version: `downgrade plan`, `downgrade start`."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.api.assessing import seen_in
from peerupgrade.api.client import Client
from peerupgrade.api.structs.requests import HISTORY_PAGE_MAX
from peerupgrade.api.structs.status import Cluster, ClusterRecord
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.change import open_jobs, previews
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import By, Reason, author, flag, option
from peerupgrade.cli.options.target import DEFAULT, Target, choose, connect, next_poll
from peerupgrade.cli.options.versions import is_same_version
from peerupgrade.cli.terminal.assessment import print_problems
from peerupgrade.cli.terminal.show import print_item, print_message, print_pairs
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.assessment.outcome import stuck_conversion
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.errors import ExitCode

_Version = Annotated[str, Parameter(help="Acting version to return to.")]
ConvertBack = Annotated[bool, flag("Convert records in newer formats back.")]
Lossy = Annotated[
    tuple[str, ...],
    option("COLLECTION:FIELD that records may lose in that conversion; repeat it for several."),
]
_PROGRESS_S = 2.0
_HISTORY_PAGES = (100, HISTORY_PAGE_MAX)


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
async def start(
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
    an operator, or if a due job has no newer worker. If the cluster has gone back to the version
    already, the command changes nothing, and only waits.

    Examples:
        peerupgrade downgrade plan 1.0
        peerupgrade downgrade start 1.0 --reason "2.0 is slow" --wait
        peerupgrade downgrade start 1.0 --convert-back --wait
    """
    chosen = choose(target)
    client = chosen.client
    cluster = await client.cluster()
    if await has_requested(client, cluster, version):
        requested: ClusterRecord = cluster
    elif await has_gone_back(client, cluster, version):
        return await _repeat(client, cluster, target, wait=wait)
    else:
        if convert_back and not (target.as_json or await _passes_trial(client, version, lossy)):
            return ExitCode.NOT_SETTLED
        requested = await client.start_downgrade(
            version=version,
            by=author(by),
            reason=reason,
            convert_back=convert_back,
            **previews.lossy_argument(lossy),
        )
    temporary_master = chosen.visitor.temporary_master() if chosen.visitor is not None else None
    if not wait and temporary_master is None:
        message = f"the downgrade to {version} is requested; the master decides in a moment"
        if convert_back:
            message += f". Deploy {version} only after the conversion; see peerupgrade data show"
        await open_jobs.warn(client, version)
        target.print_outcome(client, message)
        return ExitCode.OK
    # If no node runs that could decide, this command is the master until the end.
    async with temporary_master or nullcontext():
        if await is_lowered(client, requested.downgrades, settled=True):
            # The cluster may spell the version differently.
            lowered_to = requested.downgrade.version if requested.downgrade else version
            return await _finish(
                client, lowered_to, target, convert_back=convert_back, for_jobs=wait
            )
    if not target.printed_json(client):
        await print_refusal(client)
    return ExitCode.NOT_SETTLED


async def _passes_trial(client: Client, version: str, lossy: Sequence[str]) -> bool:
    """Try converting records back, and print the result. Return False if that finds a loss."""
    untried = await previews.plan_downgrade(client, version=version, convert_back=True)
    tried = await previews.try_back_conversions(client, untried, lossy, previews.BRIEF_S)
    passes = tried.obstacles == untried.obstacles  # the request itself is refused for those
    (_print_conversions if passes else _print)(tried)
    return passes


async def has_requested(client: Client, cluster: Cluster, version: str) -> bool:
    """True if this very downgrade awaits the master's decision."""
    asked = cluster.downgrade if cluster.live is not False else None
    return asked is not None and await is_same_version(client, asked.version, version)


async def has_gone_back(client: Client, cluster: Cluster, version: str) -> bool:
    """True if a downgrade has made this the acting version, and it is not about to rise again."""
    if cluster.live is False or cluster.verified is False or cluster.downgrade is not None:
        return False
    if not (cluster.acting and await is_same_version(client, cluster.acting, version)):
        return False
    if cluster.converting_back_from is not None:
        return True
    may_rise = cluster.hold is None and (cluster.upgrade or cluster.raising_to) is not None
    if may_rise or not cluster.downgrades:
        return False
    # The cluster may have risen to this version after a downgrade, which only its history shows.
    for count in _HISTORY_PAGES:
        for entry in (await client.history(count=count)).entries:
            if entry.before != entry.after:
                return entry.kind == DecisionKind.LOWERED
    return False


async def _repeat(client: Client, cluster: Cluster, target: Target, *, wait: bool) -> int:
    """Answer the repetition of a downgrade that has lowered the acting version already."""
    version, converts = plain(cluster.acting), cluster.converting_back_from is not None
    if wait and (converts or cluster.settled is False):
        if not converts:
            await is_lowered(client, cluster.downgrades - 1, settled=True)
        return await _finish(
            client, cluster.acting or "", target, convert_back=converts, for_jobs=True
        )
    if wait and (failure := await open_jobs.wait_failure(client, cluster.acting or "")):
        await client.cluster()  # --json prints the latest response
        return _fail(client, target, failure)
    message = f"nothing was changed: the cluster has gone back to {version} already"
    if converts:
        message += f". Deploy {version} only after the conversion; see peerupgrade data show"
    elif cluster.hold is not None:
        message += f". Once {version} is deployed, end the hold with peerupgrade release"
    await client.cluster()  # --json prints the latest response
    told = await open_jobs.warn(client, cluster.acting or "")
    target.print_outcome(client, message)
    if wait:
        await print_problems(client, told)
    return ExitCode.OK


async def _finish(
    client: Client, version: str, target: Target, *, convert_back: bool, for_jobs: bool
) -> int:
    """Print the outcome of a downgrade, once its records are converted back."""
    failure = await conversion_failure(client, version) if convert_back else ""
    if for_jobs and not failure:
        failure = await open_jobs.wait_failure(client, version)
    if failure:
        return _fail(client, target, failure)
    told = await open_jobs.warn(client, version)
    success = f"all nodes operate at {version}, and the acting version is held"
    if convert_back:
        success += f". Now deploy {version}, and only then end the hold with peerupgrade release"
    target.print_outcome(client, success)
    await print_problems(client, told)
    return ExitCode.OK


def _fail(client: Client, target: Target, failure: str) -> int:
    """Print why the older release must not be deployed yet, which the JSON does not say."""
    target.printed_json(client)
    print_message(failure)
    return ExitCode.NOT_SETTLED


async def conversion_failure(client: Client, version: str) -> str:
    """Wait while records are converted back, and return why that has not succeeded, or ""."""
    cluster = await client.cluster()
    shown_s = time.monotonic()
    while cluster.converting_back_from or cluster.live is False or cluster.verified is False:
        if time.monotonic() >= shown_s + _PROGRESS_S:
            shown_s, upgrade = time.monotonic(), await client.upgrade()
            if stuck := stuck_conversion(seen_in(upgrade)):
                await client.cluster()  # --json prints the latest response
                return f"{plain(stuck.evidence)}. To do: {plain(stuck.remedy)}"
            for blocker in upgrade.blockers[:1]:
                print_message(plain(blocker.evidence))
        await next_poll()
        cluster = await client.cluster()
    if cluster.acting != version:
        return f"the conversion was aborted, and the cluster acts at {plain(cluster.acting)} again"
    return ""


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


async def print_refusal(client: Client) -> None:
    """Print why the master has refused a downgrade, as recorded in the cluster's history."""
    entries = (await client.history()).entries
    why = next(
        (entry.inputs for entry in entries if entry.kind == DecisionKind.DOWNGRADE_REFUSED), ""
    )
    print_message(f"the master refused the downgrade: {why or 'see peerupgrade history'}")


async def is_lowered(client: Client, downgrades: int, *, settled: bool) -> bool:
    """Wait for the master's decision about a downgrade; return False if it was refused.

    `downgrades` is the cluster's count before the request. With `settled`, this also waits until
    all members have confirmed the lower version.
    """
    while True:
        cluster = await client.cluster()
        lowered = cluster.downgrades > downgrades
        over = not settled or cluster.settled is not False
        if not lowered:
            over = cluster.downgrade is None
        if cluster.live is not False and over:
            return lowered
        await next_poll()
