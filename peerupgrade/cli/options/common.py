"""Options that unrelated commands have in common."""

from __future__ import annotations

from typing import Annotated, Any, TypeAlias

from cyclopts import Parameter
from cyclopts.validators import Number


def flag(text: str, **more: Any) -> Parameter:
    """Declare an option that is off unless it is given; `text` is its help."""
    return Parameter(help=text, negative="", show_default=False, **more)


AsJson: TypeAlias = Annotated[bool, flag("Print one JSON object at the end.")]
Processes: TypeAlias = Annotated[
    int | None,
    Parameter(
        validator=Number(gte=1),
        help="Number of processes.",
        show_default="one per core",
    ),
]
