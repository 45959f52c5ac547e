"""The plan of an upgrade and its warnings, for both `upgrade plan` and `upgrade start`."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.json import decode, encode
from msgspec.structs import replace

from peerupgrade.api.structs.status import Assessment
from peerupgrade.api.structs.upgrade import UpgradePlan
from peerupgrade.cli.options.strategy import ChosenStrategy
from peerupgrade.cli.options.target import ChosenNode
from peerupgrade.cli.terminal.assessment import warning_lines
from peerupgrade.cli.terminal.values import plain


async def ask_for_plan(
    asked: ChosenNode,
    version: str,
    lowest_supported: str | None,
    skip: tuple[str, ...],
    chosen: ChosenStrategy,
    sample: int = 1,
) -> UpgradePlan:
    """Return the plan of an upgrade, which is also the client's latest response afterwards."""
    client = asked.client
    plan = await client.plan_upgrade(
        version=version,
        lowest_supported=lowest_supported,
        skip=skip,
        sample=sample,
        strategy=chosen.given() or None,
    )
    if asked.visitor is not None:
        plan = replace(plan, warnings=(*plan.warnings, *_without_node(plan)))
        client.received = encode({**decode(client.received), "warnings": plan.warnings})
    return plan


def _without_node(plan: UpgradePlan) -> Iterator[str]:
    """Yield warnings about the checks that need a node, for a plan that was made from the store."""
    yield (
        "no node was asked, so this plan could not check whether the nodes answer gossip, and"
        f" whether their commands can run for {plan.version}; repeat it on a machine with a node"
    )
    if not plan.lowest_supported:
        yield (
            f"this plan could not check whether {plan.version} supports the acting version, because"
            " only a node can run lowest_supported_command; give --lowest-supported"
        )


def plan_warnings(plan: UpgradePlan, assessment: Assessment) -> Iterator[tuple[str, str]]:
    """Yield the warnings of a plan, and then the cluster's problems that it does not name."""
    for warning in plan.warnings:
        yield "warning", plain(warning)
    told = " ".join((*plan.warnings, *(blocker.evidence for blocker in plan.blockers)))
    yield from warning_lines(assessment.problems, told)
