"""The options that both commands have."""

from typing import Annotated, TypeAlias

from cyclopts import Parameter
from cyclopts.validators import Number

Processes: TypeAlias = Annotated[
    int | None,
    Parameter(
        validator=Number(gte=1),
        help="Number of processes.",
        show_default="one per core",
    ),
]
