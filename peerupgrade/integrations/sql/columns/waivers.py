"""The variables with which a revision allows a drop despite lost values or dependents.

They are not arguments of `replace_column`, because an author usually adds them after the revision
has run. So they are read from its module each time, like `contract_after`.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING

from peerupgrade.base.reading.footprint import Name
from peerupgrade.integrations.sql.columns.change import ColumnChange

if TYPE_CHECKING:
    from alembic.script import Script


@dataclass(frozen=True, slots=True)
class Waivers:
    """What the author of a revision has accepted.

    Attributes:
        lossy: The columns and tables, such as "sale.status", whose values may be lost.
        ignored_dependents: The names of the objects, such as indexes, that hold back no drop.
    """

    lossy: frozenset[str]
    ignored_dependents: frozenset[str]

    @classmethod
    def of(cls, script: Script) -> Waivers:
        """Read the variables of a revision. A value of another type has another purpose."""

        def names(variable: str) -> frozenset[str]:
            value = getattr(script.module, variable, ())
            return frozenset(map(str, value if isinstance(value, list | tuple | set) else [value]))

        return cls(names("lossy"), names("ignored_dependents"))

    def is_lossy(self, change: ColumnChange) -> bool:
        """Return True if a conversion may lose information."""
        return self.may_lose(change.old_name)

    def may_lose(self, name: Name) -> bool:
        """Return True if values of a column or a table may be lost."""
        return str(name) in {str(Name.of(one)) for one in self.lossy}


def waiver(variable: str, *names: object) -> str:
    """Return the line of Python that an author pastes into a revision."""
    quoted = (
        json.dumps(text, ensure_ascii=False) if text.isprintable() else repr(text)
        for text in map(str, names)
    )
    return f"{variable} = [{', '.join(quoted)}]"
