"""Tries a conversion on every record, for the commands that show a preview.

Theory of operation: a node answers each request after a few seconds, with the result for the
records that it has tried, and a cursor for the next request. The command adds the results up. So
the size of a collection meets no timeout, no node keeps any state, and an interrupted command
leaves no work behind. Older nodes cannot continue, so their sample is all that there is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Any, NamedTuple

from cyclopts import Parameter
from cyclopts.validators import Number
from msgspec.structs import replace

from peerupgrade.api import old_names
from peerupgrade.api.client import Client
from peerupgrade.api.structs.conversion import (
    BackConversion,
    CollectionRehearsal,
    Rehearsal,
    RehearsalPart,
)
from peerupgrade.api.structs.requests import SAMPLE_MAX
from peerupgrade.api.structs.upgrade import DowngradePlan
from peerupgrade.base.wording.sentences import counted
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.core.data.lost_fields import add_names, loss_text
from peerupgrade.core.data.rehearsal import FAILURES_MAX
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.errors import NotFoundError, PeerUpgradeError

Sample = Annotated[
    int | None,
    Parameter(
        help="Try only this many records of each collection. Default: all.",
        validator=Number(gte=1, lte=SAMPLE_MAX),
    ),
]
BRIEF_S = 10.0  # for the commands that go back, because an incident cannot wait
_HISTORY_ENTRIES = 100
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
        if left_out_of(sample):
            whole, _ = await _try_all(client, version, sample.name, None)
        is_better = whole is not None and (whole.sampled or 0) >= (sample.sampled or 0)
        collections.append(whole if whole is not None and is_better else sample)
    is_ok = sampled.ok and not any(one.failed for one in collections)
    response = Rehearsal(ok=is_ok, collections=tuple(collections))
    client.received = received if response == sampled else old_names.encode(response)
    return response


async def plan_downgrade(client: Client, sample: int | None = None, **asked: Any) -> DowngradePlan:
    """Return the plan of a downgrade. Without a `sample`, `try_back_conversions` tries its records.

    An older node always tries a sample of its own size.
    """
    if asked["convert_back"]:
        with suppress(NotFoundError):
            return await client.plan_downgrade(**asked, sample=sample or 0)
    return await client.plan_downgrade(**asked)


async def try_back_conversions(
    client: Client, plan: DowngradePlan, within_s: float | None = None
) -> DowngradePlan:
    """Return the plan with a trial of all its records, or of those that `within_s` allows."""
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
    plan = replace(plan, conversions=tuple(tried.get(one.name, one) for one in plan.conversions))
    client.received = old_names.encode(plan)
    return plan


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


def left_out_of(tried: CollectionRehearsal | BackConversion) -> int:
    """Return the number of records that a trial has not seen. An older node does not name it."""
    if tried.left_out is not None:
        return tried.left_out
    due = tried.records if isinstance(tried, BackConversion) else tried.to_convert
    return max(0, (due or 0) - (tried.sampled or 0))


def trial_lines(one: BackConversion, version: str) -> Iterator[str]:
    """Yield what the trial of a conversion back has found, and what it has not seen."""
    left_out, lost = left_out_of(one), ", ".join(map(plain, one.lost))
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
        yield f"{tried} has left out {records}, which may lose fields or be parked"
        command = f"peerupgrade downgrade plan {version} --convert-back"
        yield f"nodes with a peerupgrade newer than 0.5.0 try all of them for: {command}"


async def print_losses(client: Client) -> None:
    """Print what the latest conversion back has lost. `client.received` stays, for --json."""
    received = client.received
    try:
        for text in await _losses(client):
            print_message(f"converting back, {text}")
    except PeerUpgradeError:  # a rollback restarts the node that was asked
        print_message("peerupgrade history names any fields that the conversion has lost")
    client.received = received


async def _losses(client: Client) -> list[str]:
    collections = (await client.cluster()).collections or ()
    texts = {one.name: loss_text(one.lost, one.uncounted) for one in collections}
    if any(texts.values()):
        return [f"{name}: {text}" for name, text in texts.items() if text]
    # The release that has returned may contain an older peerupgrade, which knows no such counters.
    for entry in (await client.history(count=_HISTORY_ENTRIES)).entries or ():
        if entry.kind in (DecisionKind.CONVERTED_BACK, DecisionKind.LOWERED):
            is_end = entry.kind == DecisionKind.CONVERTED_BACK
            return [entry.inputs] if is_end and entry.inputs else []
    return []
