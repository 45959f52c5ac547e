"""Tries a conversion on every record, for the commands that show a preview.

Theory of operation: a node answers each request after a few seconds, with the result for the
records that it has tried, and a cursor for the next request. The command adds the results up. So
the size of a collection meets no timeout, no node keeps any state, and an interrupted command
leaves no work behind.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Annotated, Any, NamedTuple

from cyclopts import Parameter
from cyclopts.validators import Number
from msgspec.structs import replace

from peerupgrade.api.client import Client
from peerupgrade.api.structs.conversion import (
    BackConversion,
    CollectionRehearsal,
    Rehearsal,
    RehearsalPart,
)
from peerupgrade.api.structs.requests import SAMPLE_MAX
from peerupgrade.api.structs.upgrade import DowngradePlan, Obstacle
from peerupgrade.base.wording.foreign_text import to_json
from peerupgrade.base.wording.quoting import shell_word
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.data.field_names import add_names, as_lossy, without_lossy
from peerupgrade.core.data.rehearsal import FAILURES_MAX
from peerupgrade.core.model.rules import Rule
from peerupgrade.errors import ConfigError, PeerUpgradeError

Sample = Annotated[
    int | None,
    Parameter(
        help="Try only this many records of each collection. Default: all.",
        validator=Number(gte=1, lte=SAMPLE_MAX),
    ),
]
BRIEF_S = 10.0  # for the commands that go back, because an incident cannot wait
_REPLY_S = 0.5  # of a time limit, this much is left for the answer to arrive


class _Limit(NamedTuple):
    """When a node should stop trying records, and when the command stops waiting for its answer."""

    work_ends_s: float
    wait_ends_s: float


async def rehearse_all(client: Client, version: str, sampled: Rehearsal) -> Rehearsal:
    """Replace each sample that has left records out by a rehearsal of its whole collection."""
    collections, received = [], client.received
    for sample in sampled.collections:
        whole = None
        if sample.left_out != 0:
            whole, _ = await _try_all(client, version, sample.name, None)
        is_better = whole is not None and (whole.sampled or 0) >= (sample.sampled or 0)
        collections.append(whole if whole is not None and is_better else sample)
    is_ok = sampled.ok and not any(one.failed for one in collections)
    response = Rehearsal(ok=is_ok, collections=tuple(collections))
    client.received = received if response == sampled else to_json(response)
    return response


async def plan_downgrade(client: Client, sample: int | None = None, **asked: Any) -> DowngradePlan:
    """Return a downgrade's plan. Without a `sample`, `try_back_conversions` tries its records."""
    return await client.plan_downgrade(**asked, sample=sample or 0)


async def try_back_conversions(
    client: Client, plan: DowngradePlan, lossy: Sequence[str], within_s: float | None = None
) -> DowngradePlan:
    """Return the plan with a trial of all its records, or of those that `within_s` allows.

    A loss that the values of the option `lossy` do not accept becomes an obstacle.
    """
    accepted = lossy_by_collection(lossy)
    tried = await _with_trials(client, plan, within_s)
    found = (_loss_obstacle(one, accepted.get(one.name, ())) for one in tried.conversions)
    if obstacles := tuple(filter(None, found)):
        tried = replace(tried, ok=False, obstacles=(*tried.obstacles, *obstacles))
    if tried != plan:
        client.received = to_json(tried)
    return tried


def lossy_by_collection(lossy: Sequence[str]) -> dict[str, tuple[str, ...]]:
    """Group the values of the option `--lossy` by their collections."""
    grouped: dict[str, tuple[str, ...]] = {}
    for text in lossy:
        collection, _, name = text.partition(":")
        if not (collection and name):
            hint = "name the collection and the field, as in --lossy orders:coupon"
            raise ConfigError(f"--lossy is {text!r}", hint=hint)
        grouped[collection] = (*grouped.get(collection, ()), name)
    return grouped


def lossy_argument(lossy: Sequence[str]) -> dict[str, Any]:
    """Return the argument for an order; none without a loss, so any node can take it."""
    return {"lossy": lossy_by_collection(lossy)} if lossy else {}


def _loss_obstacle(one: BackConversion, accepted: tuple[str, ...]) -> Obstacle | None:
    if not (lost := without_lossy(one.lost, accepted)):
        return None
    options = " ".join(f"--lossy {shell_word(f'{one.name}:{name}')}" for name in as_lossy(lost))
    return Obstacle(
        rule=Rule.LOSSY_CONVERSION,
        evidence=f"records of {one.name} would lose or change {', '.join(lost)}",
        remedy=f"deploy a corrected release instead; or, to give that up for good, add {options}",
    )


async def _with_trials(
    client: Client, plan: DowngradePlan, within_s: float | None
) -> DowngradePlan:
    untried = [one for one in plan.conversions if one.format and not (one.sampled or one.no_sample)]
    if not untried:
        return plan
    clock, tried = asyncio.get_running_loop().time, {}
    ends_s = None if within_s is None else clock() + within_s
    # Each collection gets an equal share of the time. The small ones leave theirs to the others.
    for done, one in enumerate(sorted(untried, key=lambda one: one.records)):
        limit = None
        if ends_s is not None:
            share_s = (ends_s - _REPLY_S - clock()) / (len(untried) - done)
            limit = _Limit(clock() + share_s, ends_s)
        tried[one.name] = _with_trial(one, *await _try_all(client, plan.version, one.name, limit))
    return replace(plan, conversions=tuple(tried.get(one.name, one) for one in plan.conversions))


def _with_trial(one: BackConversion, trial: CollectionRehearsal | None, why: str) -> BackConversion:
    if trial is None or (trial.left_out and not trial.sampled):
        return replace(one, no_sample=why or "no record was tried in time")
    return replace(
        one,
        sampled=trial.sampled or 0,
        left_out=trial.left_out,
        failed=trial.failed or 0,
        failures=trial.failures,
        lost=trial.unkept,
    )


async def _try_all(
    client: Client, version: str, name: str, limit: _Limit | None
) -> tuple[CollectionRehearsal | None, str]:
    """Try a collection part by part. Return the sum, if any, and why it has ended early, or ""."""
    clock, cursor = asyncio.get_running_loop().time, ""
    total: CollectionRehearsal | None = None
    try:
        async with asyncio.timeout_at(limit.wait_ends_s if limit else None):
            while True:
                within_s = max(0.0, limit.work_ends_s - clock()) if limit else None
                part = await client.rehearse_part(
                    version=version, collection=name, cursor=cursor, within_s=within_s
                )
                total, cursor = _added(total, part), part.cursor
                if not cursor:
                    return total, ""
                print_message(f"{name}: tried {total.sampled} of {total.to_convert} records")
    except TimeoutError:
        return total, "no member has answered in time"
    except PeerUpgradeError as error:  # a preview must not stand in the way of a rollback
        print_message(f"{name}: not every record can be tried: {error.message}")
        return total, error.message


def _added(total: CollectionRehearsal | None, part: RehearsalPart) -> CollectionRehearsal:
    """Return the sum of the earlier parts of a rehearsal and the next one."""
    one = part.result
    if total is None:
        return one
    sums: dict[str, Any] = {
        name: getattr(total, name) + getattr(one, name)
        for name in ("sampled", "converted", "failed", "before_bytes", "after_bytes", "codec_s")
    }
    for name in ("unkept", "dropped"):
        names = set(getattr(total, name))
        add_names(names, getattr(one, name))
        sums[name] = tuple(sorted(names))
    # A scan can return a record twice, so only its end proves that none is left out.
    left_out = 0 if part.is_last else max(1, (total.to_convert or 0) - sums["sampled"])
    return replace(
        total,
        **sums,
        left_out=left_out,
        failures=(*total.failures, *one.failures)[:FAILURES_MAX],
        reversible=total.reversible and one.reversible,
        estimated_s=total.estimated_s or one.estimated_s,
    )


def trial_lines(one: BackConversion, version: str) -> Iterator[str]:
    """Yield what the trial of a conversion back has found, and what it has not seen."""
    left_out, lost = one.left_out, ", ".join(map(plain, one.lost))
    if left_out and not one.sampled:
        why = plain(one.no_sample)
        yield f"it is not known what they lose, because all {left_out} were left out: {why}"
        return
    tried = f"a sample of {one.sampled}" if left_out else "a trial of every record"
    if lost:
        yield f"{tried} loses or changes: {lost}"
    elif not (left_out or one.failed):
        yield f"{tried} loses nothing"
    for failure in one.failures[:1]:
        parked = f"{one.failed} in {tried}" if left_out else counted(one.failed, "record")
        yield f"{parked} would be parked, such as {plain(failure.key)}: {plain(failure.error)}"
    if left_out:
        records = counted(left_out, "record")
        yield f"{tried} has left out {records}, which are parked if they fail or lose more"
        command = f"peerupgrade downgrade plan {version} --convert-back"
        yield f"to try all of them: {command}"
