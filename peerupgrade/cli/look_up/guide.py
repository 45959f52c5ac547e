"""The guide in a terminal: `guide`."""

from __future__ import annotations

import sys
from typing import Annotated

from cyclopts import Parameter

from peerupgrade.adapters.compat.guide import SECTIONS
from peerupgrade.cli.declare import command
from peerupgrade.guide import page, section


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
    if topic in SECTIONS:
        topic, _, heading = SECTIONS[topic].partition("#")
        text = section(topic, heading)
        print(f"peerupgrade: this is now a section of: peerupgrade guide {topic}", file=sys.stderr)
    else:
        text = page(topic)
    if not sys.stdout.isatty():
        print(text)
        return
    from peerupgrade.guide.terminal import show

    show(text)
