"""The command `upgrade timeline`, which shows the latest rollout over time."""

from __future__ import annotations

from rich.console import Console
from rich.text import Text

from peerupgrade.api.rollout_picture import part_kind
from peerupgrade.api.structs.upgrade import Timeline, TimelineNode
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.pictures import PictureFile, save_picture
from peerupgrade.cli.terminal.values import plain, span

_NAME_CHARS_MAX = 20
# The letter and the style for each kind of bar in the timeline.
_LETTERS = {
    "drain": ("d", "cyan"),
    "install": ("i", "blue"),
    "restart": ("r", "magenta"),
    "verify": ("v", "cyan"),
    "undrain": ("u", "green"),
    "failed": ("!", "bold red"),
    "": ("=", ""),
}
_LEGEND = "d drain, i install, r restart, v verify, u undrain, ! failed, = in progress, . paused"


@command("upgrade timeline", responds="upgrade_timeline")
async def timeline(*, picture: PictureFile = None, target: Target = DEFAULT) -> None:
    """Show the latest rollout over time: each node with its steps, failures and pauses.

    Examples:
        peerupgrade upgrade timeline
        peerupgrade upgrade timeline --picture rollout.svg
    """
    client = connect(target)
    await save_picture(picture, client.upgrade_picture)
    response = await client.upgrade_timeline()
    if target.printed_json(client):
        return
    if not response.title:
        print("there was no rollout")
        return
    console = Console(highlight=False, markup=False)
    names = [plain(node.name)[:_NAME_CHARS_MAX] for node in response.nodes]
    left = max(map(len, names), default=0) + 2
    width = max(10, console.width - left - 1)
    outcome = plain(response.outcome or "in progress")
    print(f"{plain(response.title)}, {outcome}, {span(response.duration_s)}")
    for name, node in zip(names, response.nodes, strict=True):
        line = Text(f"{name:{left}}")
        for letter, style in _cells(response, node, width):
            line.append(letter, style=style)
        line.rstrip()
        console.print(line)
    print(_LEGEND)


def _cells(response: Timeline, node: TimelineNode, width: int) -> list[tuple[str, str]]:
    """Return a node's row of the timeline as `width` pairs of a letter and a style.

    Each pair is one terminal cell, and stands for an equal share of the rollout's duration. Its
    letter shows what the node was doing then. Every step gets at least one cell, however short it
    was.
    """
    scale = width / max(response.duration_s or 0.0, 0.001)
    cells = [(" ", "")] * width
    shown = [(pause, (".", "dim")) for pause in response.pauses]
    shown += [(part, _LETTERS[part_kind(part)]) for part in node.parts]
    for part, cell in shown:
        begin = min(width - 1, int(part.from_s * scale))
        end = min(width, max(begin + 1, round(part.to_s * scale)))
        cells[begin:end] = [cell] * (end - begin)
    return cells
