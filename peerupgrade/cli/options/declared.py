"""Makes command-line options from declared settings."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import field, make_dataclass
from typing import Annotated, Any, TypeAlias

from cyclopts import Group, Parameter

from peerupgrade.compat.names import option_aliases
from peerupgrade.reading.declarations import Declaration

# Declaration, type on the command line, and further properties of the option.
Option: TypeAlias = tuple[Declaration, Any, tuple[Parameter, ...]]


def make_options(module: str, options: Iterable[Option], *, shows_defaults: bool = True) -> type:
    """Make a dataclass of options that are None unless they are given.

    Args:
        module: name of the module that assigns the dataclass.
        options: its fields.
        shows_defaults: False if an option that is not given keeps its value.
    """
    groups = dict[str, Group]()
    found = []
    for declared, kind, more in options:
        title = declared.group
        option = Parameter(
            help=declared.description,
            show_default=(shows_defaults and declared.default_text) or False,
            group=groups.setdefault(title, Group(title, sort_key=1 + len(groups))),
            negative_iterable="",
            alias=option_aliases(declared.name),
        )
        found.append((declared.name, Annotated[kind | None, option, *more], field(default=None)))
    made = make_dataclass("Options", found, kw_only=True, frozen=True)
    made.__module__ = module  # cyclopts resolves the types there
    return made
