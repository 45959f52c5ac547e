"""Makes command-line options from declared settings."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field, make_dataclass
from typing import Annotated, Any, TypeAlias

from cyclopts import Group, Parameter

from peerupgrade.base.reading.declarations import Declaration

# Declaration, type on the command line, and further properties of the option.
Option: TypeAlias = tuple[Declaration, Any, tuple[Parameter, ...]]


def make_options(module: str, options: Iterable[Option], *, shows_defaults: bool = True) -> type:
    """Build a dataclass of options for `module` from settings; each is None unless given.

    Turn `shows_defaults` off if an option that is not given keeps its current value.
    """
    groups = dict[str, Group]()
    fields = []
    for declared, kind, more in options:
        title = declared.group
        option = Parameter(
            help=declared.description,
            show_default=(shows_defaults and declared.default_text) or False,
            group=groups.setdefault(title, Group(title, sort_key=1 + len(groups))),
            negative_iterable="",
        )
        fields.append((declared.name, Annotated[kind | None, option, *more], field(default=None)))
    made = make_dataclass("Options", fields, kw_only=True, frozen=True)
    made.__module__ = module  # cyclopts resolves the types there
    return made
