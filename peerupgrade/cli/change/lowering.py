"""Follows an order to lower the acting version, for `downgrade start` and `rollback`."""

from __future__ import annotations

from contextlib import nullcontext
from typing import TYPE_CHECKING

from peerupgrade.api.assessed import assessment_of
from peerupgrade.api.client import Client
from peerupgrade.api.outcome import stuck_conversion
from peerupgrade.api.structs.status import ClusterRecord
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.cli.change import open_jobs
from peerupgrade.cli.options.target import ChosenNode
from peerupgrade.cli.terminal.descriptions import concern_lines
from peerupgrade.cli.terminal.values import plain
from peerupgrade.cli.waiting import NodeWait
from peerupgrade.core.model.holds import HoldCause
from peerupgrade.core.raising.acting import DecisionKind

if TYPE_CHECKING:
    from peerupgrade.runtime.node import Node

_PROGRESS_S = 2.0


def stand_in_master(chosen: ChosenNode) -> Node | None:
    """Return a master to run in this command, if it asks the store and no node could decide."""
    return chosen.visitor.temporary_master() if chosen.visitor is not None else None


def release_command(cluster: ClusterRecord) -> str:
    """Return the command that ends the hold of a downgrade, whoever runs it."""
    owner = cluster.downgrade.by if cluster.downgrade is not None else ""
    owner = next((one.by for one in cluster.holds if one.cause == HoldCause.DOWNGRADE), owner)
    return f"peerupgrade release --owner {shell_word(owner)}" if owner else "peerupgrade release"


async def lowering_failure(
    wait: NodeWait, version: str, *, waits: bool, master: Node | None
) -> str:
    """Follow an order that installs nothing; return why its release must not be deployed, or "".

    With `waits`, that includes the switch of the members, the conversion and the newer jobs.
    """
    try:
        failure = await wait_for_lowering(wait, version, until_it_serves=waits, master=master)
        return failure or (await open_jobs.wait_failure(wait, version) if waits else "")
    except TimeoutError:
        return f"the time of --timeout is over; do not deploy {version} yet, see peerupgrade why"


async def wait_for_lowering(
    wait: NodeWait, version: str, *, until_it_serves: bool, master: Node | None
) -> str:
    """Wait for the master's decision; return why the order has failed, or "".

    With `until_it_serves`, also wait until every member operates at `version`, and the records are
    converted back. With a `master` from `stand_in_master`, the command stays until then in any
    case, because that end needs a master, too.
    """

    async def decided(client: Client) -> str | None:
        cluster = await client.cluster()
        if cluster.live is False or cluster.verified is False or cluster.downgrade is not None:
            wait.report("waiting for the master's decision", every_s=_PROGRESS_S)
            return None
        return "" if cluster.acting == version else await _why_not_lowered(client, cluster)

    async def may_serve(client: Client) -> str | None:
        upgrade = await client.upgrade()
        cluster = await client.cluster()  # last, because --json prints the latest response
        if cluster.live is False or cluster.verified is False:
            return None
        if cluster.acting != version:
            return _aborted(cluster)
        if not (cluster.converting_back_from or cluster.settled is False):
            return ""
        if stuck := stuck_conversion(upgrade):
            return f"{plain(stuck.evidence)}. To do: {plain(stuck.remedy)}"
        # The hold of the downgrade concerns no node or collection, and does not delay it.
        awaited = [
            one for one in assessment_of(upgrade).blockers if one.subjects or one.in_progress
        ]
        for first in awaited[:1]:
            if first.in_progress:
                wait.report(plain(first.evidence), every_s=_PROGRESS_S)
            else:  # its remedy is told once, although its evidence changes with every second
                wait.report(" ".join(concern_lines(first)), key=first.remedy, every_s=_PROGRESS_S)
        return None

    async with master or nullcontext():
        failure = await wait.asking(decided)
        if failure or not (until_it_serves or master):
            return failure
        return await wait.asking(may_serve)


def _aborted(cluster: ClusterRecord) -> str:
    return f"the downgrade was aborted, and the cluster acts at {plain(cluster.acting)} again"


async def _why_not_lowered(client: Client, cluster: ClusterRecord) -> str:
    """Tell from the history whether the master has refused a downgrade, or it is over already."""
    received, entries = client.received, (await client.history()).entries
    client.received = received  # --json prints it
    kinds = DecisionKind.DOWNGRADE_REFUSED, DecisionKind.LOWERED
    latest = next((entry for entry in entries if entry.kind in kinds), None)
    if latest is not None and latest.kind == DecisionKind.LOWERED:
        return _aborted(cluster)
    why = latest.inputs if latest is not None else ""
    return f"the master refused the downgrade: {why or 'see peerupgrade history'}"
