"""The command `history`."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated

from cyclopts import Parameter
from cyclopts.validators import Number

from peerupgrade.api.client import Client
from peerupgrade.api.structs.requests import HISTORY_PAGE_MAX
from peerupgrade.api.structs.status import HistoryEntry
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.common import flag
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal import descriptions
from peerupgrade.cli.terminal.show import print_message, print_table
from peerupgrade.cli.terminal.values import moment
from peerupgrade.core.explain.rollout_timeline import with_shown_steps
from peerupgrade.core.model.history import change_text, kind_of
from peerupgrade.core.raising.acting import DecisionKind

_LONG_PAGE = 1000  # routine entries fill at most half of that


@command("history", responds="history")
async def history(
    *,
    count: Annotated[
        int,
        Parameter(
            help="Maximum number of entries; the store keeps up to 10,000.", validator=Number(gte=1)
        ),
    ] = 20,
    routine: Annotated[bool, flag("Also list how ephemeral nodes come and go.")] = False,
    target: Target = DEFAULT,
) -> None:
    """List the committed changes, newest first, with author and reasons.

    These are the changes to the cluster's state, such as a rise of the acting version. A legend
    below the table explains the kinds of change that it shows.

    The table leaves out what ephemeral nodes cause merely by coming and going. JSON has these
    entries, too, and marks them as `routine`.

    Examples:
        peerupgrade history --count 5
    """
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
