"""Commands that follow the cluster as it changes: `ui`, `watch`."""

from __future__ import annotations

import asyncio
import webbrowser
from contextlib import aclosing

from peerupgrade.adapters.stdout import has_reader
from peerupgrade.api.discovery import write_private_file
from peerupgrade.api.structs.status import Event
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, AskedNode, Target, choose, connect, next_poll
from peerupgrade.cli.terminal.show import Outage, print_message
from peerupgrade.cli.terminal.values import plain
from peerupgrade.errors import ExitCode, NotFoundError, UnavailableError

_REDIRECT = """<!DOCTYPE html>
<meta charset="utf-8">
<meta http-equiv="refresh" content="0; url={url}/ui#token={token}">
<title>peerupgrade</title>
"""


@command("ui")
async def ui(*, target: AskedNode = DEFAULT) -> int:
    """Open the live page of the cluster in a browser.

    Every node serves the page at `/ui`. It shows nodes, rollout, shared data and history
    as they change, and can do what the commands do. This command opens it with the
    node's token, which changes need. With --store, the command itself serves the page,
    until it is interrupted.

    Examples:
        peerupgrade ui
        peerupgrade ui --node n2
    """
    chosen = choose(target)
    client = chosen.client
    await client.live()  # says what is wrong better than a browser does
    # Other users can read the arguments of a browser, so the token reaches it by a private file.
    file = write_private_file("ui.html", _REDIRECT.format(url=client.url, token=client.token))
    is_open = await asyncio.to_thread(webbrowser.open, file.as_uri())
    if chosen.visitor is not None:
        print_message(f"serving {client.url}/ui until Ctrl-C; {file} opens it with the token")
        await asyncio.Event().wait()
    if is_open:
        print_message(f"{client.url}/ui is open in your browser")
        return ExitCode.OK
    print_message(
        f"no browser was found here: open {client.url}/ui in one; to change anything, it needs the"
        " token of the node"
    )
    return ExitCode.FAILURE


@command("watch", responds="events")
async def watch(*, target: Target = DEFAULT) -> None:
    """Follow the events of the cluster until interrupted.

    Each line is a sentence, as in the node's log. With -o json, it is one object, which also has
    the name of the event. If the node goes away, the command reconnects; each connection starts
    with the current state. The packets that nodes send to each other directly (gossip) add the
    events "node joined", "node suspected", "node recovered", "node failed", "node left", "node
    restarted" and "node installed" (its installed version changed).

    Examples:
        peerupgrade watch
        peerupgrade watch -o json | jq -r .event
    """
    outage, ever = Outage(), False
    while True:
        try:
            client = connect(target, or_store=not ever)  # wait for a node that restarts
            async with aclosing(client.events()) as events:
                async for event in events:
                    ever = True
                    outage.end()
                    print(client.received.decode() if target.as_json else _line(event), flush=True)
                    if not has_reader():
                        return
        except (NotFoundError, UnavailableError) as error:  # the node may be starting again
            if not ever:
                raise
            outage.report(error)
        await next_poll()


def _line(event: Event) -> str:
    return f"{plain(event.at)} {plain(event.node)}: {plain(event.sentence)}"
