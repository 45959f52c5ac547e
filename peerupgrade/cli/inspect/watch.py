"""Events as they happen: `watch`."""

from __future__ import annotations

from typing import NoReturn

from peerupgrade.api.structs.status import Event
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, connect, next_poll
from peerupgrade.cli.terminal.show import Outage, plain
from peerupgrade.errors import NotFoundError, UnavailableError


@command("watch", responds="events")
async def watch(*, target: Target = DEFAULT) -> NoReturn:
    """Follow the events of the cluster until interrupted.

    With -o json, each line is one object. If the node goes away, the command
    reconnects; each connection starts with the current state. Gossip adds the events
    "node joined", "node suspected", "node recovered", "node failed", "node left",
    "node restarted" and "node installed" (its installed version changed).

    Examples:
        peerupgrade watch
        peerupgrade watch -o json | jq -r .event
    """
    outage, ever = Outage(), False
    while True:
        try:
            client = connect(target)
            async for event in client.events():
                ever = True
                outage.end()
                print(client.received.decode() if target.as_json else _line(event), flush=True)
        except (NotFoundError, UnavailableError) as error:  # the node may be starting again
            if not ever:
                raise
            outage.report(error)
        await next_poll()


def _line(event: Event) -> str:
    detail = f": {plain(event.detail)}" if event.detail else ""
    what = f"{plain(event.node)} {plain(event.event)}{detail}"
    return f"{plain(event.at)} {what} (revision {event.revision})"
