"""Options that unrelated commands have in common."""

from __future__ import annotations

import getpass
import os
import socket
from typing import Annotated, Any, Literal, TypeAlias

from cyclopts import Parameter

By: TypeAlias = Annotated[
    str | None, Parameter(help="Operator to record.", show_default="USER@HOST")
]

# `Reason` is for orders that last until an operator ends them, `NotedReason` for all others.
Reason: TypeAlias = Annotated[
    str, Parameter(help="Reason, shown by `status` and `why`.", show_default=False)
]
NotedReason: TypeAlias = Annotated[
    str, Parameter(help="Reason, recorded in the history.", show_default=False)
]
NO_REASON = "no reason given"  # the default in an emergency, because nodes refuse an empty reason


def option(text: str, default: str = "", **more: Any) -> Parameter:
    """Describe an option or argument by its help text, and by its default in words, if any."""
    return Parameter(help=text, show_default=default or False, negative="", **more)


def flag(text: str, **more: Any) -> Parameter:
    """Declare an option that is off unless it is given; `text` is its help."""
    return Parameter(help=text, negative="", show_default=False, **more)


AsJson: TypeAlias = Annotated[bool, flag("Print one JSON object at the end.")]
Output: TypeAlias = Annotated[
    Literal["table", "json"], Parameter(name=("--output", "-o"), help="Output format.")
]


def author(by: str | None) -> str:
    """Return the operator to record for a change: the value of `--by`, or else USER@HOST."""
    if by is not None:
        return by
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a container may run as any user ID
        user = str(os.getuid())
    return f"{user}@{socket.gethostname()}"
