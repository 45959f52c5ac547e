"""The command `history`: the changes of the cluster, or one line for each deploy."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.adapters.clock import unix_ms
from peerupgrade.api.client import Client
from peerupgrade.api.structs import deploys as structs
from peerupgrade.api.structs.requests import HISTORY_PAGE_MAX
from peerupgrade.api.structs.status import HistoryEntry
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal import descriptions
from peerupgrade.cli.terminal.show import print_message, print_table, print_value
from peerupgrade.cli.terminal.values import moment, span
from peerupgrade.core.explain.deploys import Deploy, DeployKind, DeployOutcome, deploys_in
from peerupgrade.core.explain.rollout_timeline import with_shown_steps
from peerupgrade.core.model.history import change_text, kind_of
from peerupgrade.core.raising.acting import DecisionKind
from peerupgrade.errors import ConfigError

_LONG_PAGE = 1000  # routine entries fill at most half of that
_UNSURE_DEPLOYS = 5
_STOPPED = (DeployOutcome.ABORTED, DeployOutcome.ROLLING_BACK, DeployOutcome.ROLLED_BACK)


@command("history", responds="history")
async def history(
    *,
    count: Annotated[
        int,
        Parameter(
            help="Maximum number of lines; the store keeps up to 10,000 entries.",
            validator=Number(gte=1),
        ),
    ] = 20,
    deploys: Annotated[bool, flag("Show one line for each deploy instead.")] = False,
    routine: Annotated[bool, flag("Also list how ephemeral nodes come and go.")] = False,
    target: Target = DEFAULT,
) -> None:
    """List the committed changes, newest first, with author and reasons.

    These are the changes to the cluster's state, such as a rise of the acting version. A legend
    below the table explains the kinds of change that it shows.

    The table leaves out what ephemeral nodes cause merely by coming and going. JSON has these
    entries, too, and marks them as `routine`.

    With --deploys, each rollout, task, rollback and downgrade has one line: its version, who
    started it and when, how long it took, and its outcome. So has a release that arrived without a
    rollout, as containers do. `peerupgrade schema history deploys` describes that JSON.

    Examples:
        peerupgrade history --deploys
        peerupgrade history --count 5
    """
    if deploys:
        if routine:
            raise ConfigError("--routine has no effect on --deploys", hint="give only one of them")
        await _print_deploys(connect(target), count, as_json=target.as_json)
        return
    client = connect(target)
    response = await client.history(count=min(count, HISTORY_PAGE_MAX))
    if target.printed_json(client):
        return
    entries, has_older = await _table_entries(client, response.entries, count, routine=routine)
    print_table(
        ("TIME", "REV", "BY", "CHANGE"),
        (
            (
                moment(entry.at),
                entry.revision,
                descriptions.author_text(entry.by),
                change_text(entry.kind, entry.before, entry.after, with_shown_steps(entry.inputs)),
            )
            for entry in entries
        ),
    )
    # The legend goes to stderr, so that a script which searches the table finds each entry once.
    sys.stdout.flush()
    print("", *_legend(entry.kind for entry in entries), sep="\n", file=sys.stderr)
    if has_older:
        more = f"--count {min(max(5 * count, _LONG_PAGE), HISTORY_PAGE_MAX)}"
        print_message(f"there are older entries; to see more, add {more}")


async def _table_entries(
    client: Client, page: Sequence[HistoryEntry], count: int, *, routine: bool
) -> tuple[list[HistoryEntry], bool]:
    """Return the entries to list, and whether there are older ones. `page` has the newest."""
    asked = count
    if len(page) >= count:
        # One further entry may be routine, which would not show whether the table has ended.
        asked = count + 1 if routine else max(count + 1, _LONG_PAGE)
        page = (await client.history(count=min(asked, HISTORY_PAGE_MAX))).entries
    listed = [entry for entry in page if routine or not entry.routine]
    return listed[:count], len(listed) > count or len(page) >= asked


def _legend(stored_kinds: Iterable[str]) -> Iterator[str]:
    """Yield one line for each kind of history entry that explains it, unless it is unknown."""
    decisions = {str(kind): kind for kind in DecisionKind}
    kinds = (kind_of(stored) or decisions.get(stored) for stored in stored_kinds)
    for kind in dict.fromkeys(kinds):
        if kind is not None:
            yield f"{kind.removesuffix(':')}: {kind.meaning}"


async def _print_deploys(client: Client, count: int, *, as_json: bool) -> None:
    found, now_ms = await _read_deploys(client, count), unix_ms()
    latest, has_older = found[:count], len(found) > count
    listed = [structs.Deploy.of(one, **_times(one, now_ms)) for one in latest]
    if as_json:
        print_value(structs.Deploys(deploys=tuple(listed), has_older=has_older))
        return
    if not listed:
        print_message("the history has no deploy")
        return
    print_table(("STARTED", "VERSION", "KIND", "BY", "TOOK", "OUTCOME"), map(_deploy_row, listed))
    sys.stdout.flush()
    if not all(one.has_known_start for one in listed):
        print_message("> marks a deploy that began earlier; the history does not have its start")
    if has_older:
        print_message(f"there are older deploys; to see more, add --count {5 * count}")


async def _read_deploys(client: Client, count: int) -> list[Deploy]:
    """Return more than `count` deploys, or all. They are derived here, so any node can be asked."""
    page = (await client.history(count=_LONG_PAGE)).entries
    found = deploys_in(page)
    # The oldest deploys of a page may depend on entries before it, so those must not be shown.
    if len(page) < _LONG_PAGE or len(found) > count + _UNSURE_DEPLOYS:
        return found
    return deploys_in((await client.history(count=HISTORY_PAGE_MAX)).entries)


def _times(deploy: Deploy, now_ms: int) -> dict[str, float | None]:
    """Return the fields of a deploy's JSON that the core lacks. The texts of times are derived."""
    until_ms = now_ms if deploy.is_open else deploy.ended_at_ms
    duration_s = None if until_ms is None else max(0, until_ms - deploy.started_at_ms) / 1000
    return {"duration_s": duration_s, "started_at": None, "ended_at": None}


def _deploy_row(deploy: structs.Deploy) -> tuple[object, ...]:
    took = span(deploy.duration_s)
    return (
        moment(deploy.started_at),
        deploy.version,
        f"{deploy.kind} {deploy.task}" if deploy.task else deploy.kind,
        deploy.by if deploy.was_ordered else "(no rollout)",
        took if deploy.has_known_start or deploy.duration_s is None else f">{took}",
        _outcome_text(deploy),
    )


def _outcome_text(deploy: structs.Deploy) -> str:
    """Word an outcome, as in "rolled back by ann@web1: too slow" or "done, undone later"."""
    text, is_done = deploy.outcome, deploy.outcome == DeployOutcome.DONE
    if deploy.outcome in _STOPPED:
        if deploy.is_automatic_rollback:
            text += " automatically"
        elif deploy.stopped_by:
            text += f" by {deploy.stopped_by}"
    if deploy.left_out:
        text += f" without {deploy.left_out}"
    if deploy.was_undone:
        text += ", undone later"
    elif deploy.kind == DeployKind.UPGRADE and is_done and not deploy.became_active:
        text += ", not active"
    elif deploy.became_active and not is_done:
        text += ", became active"
    return f"{text}: {deploy.cause}" if deploy.cause else text
