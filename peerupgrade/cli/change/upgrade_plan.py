"""Checks before an upgrade: `upgrade plan`, `upgrade rehearse`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.api.assessed import assessment_of, concerns_of
from peerupgrade.api.structs.conversion import CollectionRehearsal
from peerupgrade.api.structs.requests import SAMPLE, SAMPLE_MAX
from peerupgrade.api.structs.status import Assessment
from peerupgrade.api.structs.strategy import strategy_of
from peerupgrade.api.structs.upgrade import PlannedConversion, PlannedNode, UpgradePlan
from peerupgrade.base.wording.foreign_text import to_json
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.change import previews
from peerupgrade.cli.change.planning import ask_for_plan, plan_warnings
from peerupgrade.cli.change.upgrade import ALL_NODES, RolloutScope
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.strategy import AS_IT_IS, ChosenStrategy, NewVersion
from peerupgrade.cli.options.target import DEFAULT, Target, choose, connect_for_verdict
from peerupgrade.cli.terminal.assessment import unchecked_lines
from peerupgrade.cli.terminal.descriptions import (
    author_text,
    hold_text,
    print_blockers,
    strategy_text,
)
from peerupgrade.cli.terminal.show import (
    print_hidden,
    print_item,
    print_pairs,
    print_staleness,
    print_table,
    split_rows,
)
from peerupgrade.cli.terminal.values import age, local_moment, plain, span, yes_no
from peerupgrade.core.assessment.member_states import MemberState, shown_state
from peerupgrade.core.model.names import join_names
from peerupgrade.errors import ExitCode

_AFTER = {"all": "once all earlier nodes are back", "resume": "after upgrade resume"}
_FIRST_NODES = 20  # how many nodes a long plan shows

_Sample = Annotated[
    int,
    Parameter(
        help="Records to convert from each collection.", validator=Number(gte=1, lte=SAMPLE_MAX)
    ),
]


@command(
    "upgrade plan", responds="plan_upgrade", common="--budget --canary --soak --bake --cluster"
)
async def plan(
    version: NewVersion,
    /,
    *,
    chosen: ChosenStrategy = AS_IT_IS,
    scope: RolloutScope = ALL_NODES,
    sample: _Sample = SAMPLE,
    target: Target = DEFAULT,
) -> int:
    """Show what an upgrade would do and what blocks it; changes nothing.

    The options are those of `upgrade start`. The plan shows the order and batches of the nodes, the
    next time window for upgrades, what blocks the upgrade, the functions that run once (such as
    migrations), and the estimated duration. If the answering node can convert shared data, it
    converts a sample as a trial. Exit code: 0 if the upgrade would start and, with a release that
    works, get through by itself; 5 if something blocks it.

    A batch contains the nodes that are down together if all node upgrades take
    equally long. In practice the next node starts as soon as one is back.

    Examples:
        peerupgrade upgrade plan 2.0 --lowest-supported 1.0
        peerupgrade upgrade plan 2.0 --budget 25% --one-zone --soak 10m
    """
    asked = choose(target)
    client = asked.client
    skip = await scope.left_out(client)
    response = await ask_for_plan(asked, version, scope.lowest_supported, skip, chosen, sample)
    if not target.printed_json(client):
        _print_plan(response, assessment_of(await connect_for_verdict(target).upgrade()))
    return ExitCode.OK if response.ok else ExitCode.NOT_SETTLED


def _print_plan(plan: UpgradePlan, assessment: Assessment) -> None:
    print_staleness(plan)
    print_pairs((*_plan_lines(plan), *plan_warnings(plan, assessment)))
    print_pairs(unchecked_lines(assessment))
    _print_order(plan)
    if plan.collections:
        print()
        _print_conversions(plan.collections)
    print_blockers(concerns_of(plan.blockers), plan.now_ms, apart=True)


def _print_order(plan: UpgradePlan) -> None:
    """Print the nodes in the order of their upgrades, with the start of each batch."""
    notes, starts, batch_of = dict[str, str](), dict[str, str](), dict[str, int]()
    for number, batch in enumerate(plan.batches, 1):
        batch_of |= dict.fromkeys(batch.nodes, number)
        for first in batch.nodes[:1]:
            starts[first] = _delay(plan.starts_at_ms, batch.starts_at_ms)
            notes[first] = _AFTER.get(batch.after, "")
    rows = [(str(batch_of.get(node.name, "-")), node) for node in plan.order]
    rows += [("done", node) for node in plan.done or ()]
    if not rows:
        return
    first_names = {node.name for node in plan.order[:_FIRST_NODES]}
    first_names |= {node.name for _, node in rows if node.state != MemberState.SERVING}
    rows, hidden = split_rows(rows, lambda row: row[1].name in first_names or any(_notes(row[1])))
    print()
    print_table(
        ("BATCH", "NODE", "INSTALLED", "ZONE", "STATE", "START", "NOTE"),
        (
            (
                batch,
                node.name,
                node.installed,
                node.zone,
                shown_state(node.state),
                starts.get(node.name, ""),
                ", ".join(filter(None, (notes.get(node.name), *_notes(node)))),
            )
            for batch, node in rows
        ),
    )
    print_hidden(Counter("done" if batch == "done" else "to upgrade" for batch, _ in hidden))


def _delay(from_ms: int | None, at_ms: int | None) -> str:
    later = from_ms is not None and at_ms is not None and at_ms != from_ms
    return f"+{age(from_ms, at_ms)}" if later else ""


def _plan_lines(plan: UpgradePlan) -> Iterator[tuple[str, str]]:
    lowest = plan.lowest_supported
    supports = f", which supports {plain(lowest)} and newer" if lowest else ""
    yield "upgrade", f"{plain(plan.acting)} -> {plain(plan.version)}{supports}"
    yield "verdict", "go" if plan.ok else f"no-go: {counted(len(plan.blockers), 'blocker')} below"
    first = plan.intermediate
    if first is not None and first.exists:
        yield (
            "first",
            f"{plain(first.at_least)} or newer, below {plain(first.below)}, that supports"
            f" {plain(first.must_support)}",
        )
    if plan.hold is not None:
        yield "hold", hold_text(plan.hold, plan.now_ms)
    if plan.strategy is not None:
        yield "strategy", strategy_text(strategy_of(plan.strategy))
    if plan.batches:
        yield "start", _start_text(plan)
        yield "duration", _duration_text(plan)
    if plan.skipped:
        names = plain(join_names(plan.skipped))
        yield "without", f"{names}: the acting version is held back until they have it"
    yield from _zone_lines(plan)
    for migration in plan.steps:
        nodes = plain(join_names(migration.nodes))
        yield plain(migration.phase), f"{plain(migration.version)}: hooks of {nodes}"
    if plan.done == () and plan.order:
        what = f"hooks and formats of {plain(plan.version)}"
        yield "unknown", f"{what}: no member has this version yet"
    if plan.no_rehearsal:
        yield "rehearsal", f"none: {plain(plan.no_rehearsal)}"


def _zone_lines(plan: UpgradePlan) -> Iterator[tuple[str, str]]:
    unnamed = "no zone" if len(plan.zones) > 1 else "capacity"
    for zone in plan.zones:
        serving = f"{plain(zone.serving)} of {plain(zone.members)} members serve"
        yield (
            f"zone {plain(zone.zone)}" if zone.zone else unnamed,
            f"{serving}, at most {plain(zone.down_max)} down at the same time",
        )


def _start_text(plan: UpgradePlan) -> str:
    now_ms, starts_at_ms = plan.now_ms, plan.starts_at_ms
    if now_ms is not None and starts_at_ms is not None and starts_at_ms <= now_ms:
        return "immediately"
    if starts_at_ms is None:
        return "-"
    return f"{local_moment(starts_at_ms)}, in {age(now_ms, starts_at_ms)}"


def _duration_text(plan: UpgradePlan) -> str:
    """Describe the estimated duration of a planned rollout.

    Without an earlier rollout to estimate from, give only the configured waiting times and the
    number of nodes.
    """
    canary = plan.strategy is not None and strategy_of(plan.strategy).canary
    resumed = ", plus the time until an operator resumes it" if canary else ""
    if plan.turn_s is None:
        waits = f"{span(plan.duration_s)} of waiting, and the steps of " if plan.duration_s else ""
        upgrades = counted(len(plan.order), "node upgrade")
        return f"{waits}{upgrades}{resumed}; there is no earlier rollout to estimate them from"
    end = ""
    if plan.starts_at_ms is not None and plan.duration_s is not None and not canary:
        end = f", until {local_moment(plan.starts_at_ms + round(plan.duration_s * 1000))}"
    about = f"about {span(plan.duration_s)}{end}{resumed}"
    basis = f"a node upgrade took {span(plan.turn_s)} in the last rollout"
    return f"{about}; {basis}, and the time for preparing is not included"


def _notes(node: PlannedNode) -> Iterator[str]:
    if node.slot_by:
        yield f"{author_text(node.slot_by)} may take it down"
    if node.master:
        yield "master, resigns first" if node.resigns else "master"


def _print_conversions(collections: Sequence[PlannedConversion]) -> None:
    if rehearsed := [one.rehearsal for one in collections if one.rehearsal is not None]:
        _print_rehearsals(rehearsed)
    others = [collection for collection in collections if collection.rehearsal is None]
    if others:
        print_table(
            ("COLLECTION", "TO", "RECORDS", "CONVERT", "TIME"),
            (
                (
                    collection.name,
                    collection.format,
                    collection.records,
                    collection.to_convert,
                    span(collection.estimated_s),
                )
                for collection in others
            ),
        )


@command("upgrade rehearse", responds="rehearse_upgrade")
async def rehearse(
    version: Annotated[str, Parameter(help="Version whose formats are tried.")],
    /,
    *,
    sample: previews.Sample = None,
    target: Target = DEFAULT,
) -> int:
    """Convert every live record and back, without writing anything.

    The work is done by a node that has the version installed, and is embedded in a program with the
    codecs (the functions that convert records). Name that node if it runs on this machine.
    Otherwise, as with containers, give the store, through which such a node is found and asked. The
    estimated time is that of one node at full pace. Exit code: 5 if a record fails.

    Examples:
        peerupgrade upgrade rehearse 2.0 --node app-1
        peerupgrade upgrade rehearse 2.0 --store redis://redis:6379 --cluster shop
    """
    asked = choose(target)
    client = asked.client
    if asked.visitor is None:
        response = await client.rehearse_upgrade(version=version, sample=sample or SAMPLE)
    else:
        response = await asked.visitor.rehearse(version, sample or SAMPLE)
        client.received = to_json(response)
    if sample is None:
        response = await previews.rehearse_all(client, version, response)
    if not target.printed_json(client):
        _print_rehearsals(response.collections)
    return ExitCode.OK if response.ok else ExitCode.NOT_SETTLED


def _print_rehearsals(collections: Sequence[CollectionRehearsal]) -> None:
    if not collections:
        print("no shared data")
        return
    print_table(
        ("COLLECTION", "TO", "RECORDS", "CONVERT", "SAMPLE", "FAILED", "BACK", "BYTES", "TIME"),
        (
            (
                collection.name,
                collection.format,
                collection.records,
                collection.to_convert,
                collection.sampled,
                collection.failed,
                yes_no(collection.reversible),
                _sizes(collection),
                span(collection.estimated_s),
            )
            for collection in collections
        ),
    )
    for collection in collections:
        if extent := list(_extent_lines(collection)):
            print_item(plain(collection.name), extent)
        if collection.unkept:
            fields = ", ".join(map(plain, collection.unkept))
            lost = f"lost when a node with the older format writes the record: {fields}"
            print_item(plain(collection.name), (lost,))
        if collection.dropped:
            fields = ", ".join(map(plain, collection.dropped))
            lost = f"the upgrade may lose all or a part of: {fields}"
            print_item(plain(collection.name), (lost,))
        for failure in collection.failures:
            record = f"{plain(collection.name)}/{plain(failure.key)}"
            print_item(f"{record}, in format {plain(failure.format)}", (plain(failure.error),))


def _extent_lines(rehearsal: CollectionRehearsal) -> Iterator[str]:
    """Yield how many records would be parked, and how many were not tried."""
    left_out = rehearsal.left_out
    if rehearsal.failed:
        parked = counted(rehearsal.failed, "record")
        yield f"{'at least ' if left_out else ''}{parked} would be parked"
    if left_out:
        records = counted(left_out, "record")
        yield f"the sample has left out {records}, which may fail or lose fields"


def _sizes(rehearsal: CollectionRehearsal) -> str:
    """Return a record's average bytes around a trial conversion, as "90 -> 120"; "-" if unknown."""
    if not rehearsal.converted or rehearsal.before_bytes is None or rehearsal.after_bytes is None:
        return "-"
    sizes = rehearsal.before_bytes, rehearsal.after_bytes
    return " -> ".join(f"{size / rehearsal.converted:.0f}" for size in sizes)
