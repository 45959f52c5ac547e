"""The guide in a terminal: `guide`."""

from __future__ import annotations

import sys
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.cli.declare import command
from peerupgrade.guide import page


@command("guide")
def guide(
    topic: Annotated[str, Parameter(help="Page to show.", show_default="the contents")] = "index",
    /,
) -> None:
    """Read the guide: tutorials, recipes, explanations and reference.

    Examples:
        peerupgrade guide
        peerupgrade guide first-cluster
        peerupgrade guide settings
    """
    text = page(topic)
    if not sys.stdout.isatty():
        print(text)
        return
    from peerupgrade.guide.terminal import show

    show(text)
