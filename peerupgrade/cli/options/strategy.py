"""Strategy of a rollout, from options and a TOML file."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Annotated, Any, TypeAlias

from cyclopts import Parameter

from peerupgrade.cli.options.declared import Option, make_options
from peerupgrade.cli.options.duration import DURATION
from peerupgrade.cli.terminal.show import print_message
from peerupgrade.cli.terminal.values import with_offset
from peerupgrade.core.calendar.zones import zone_hint
from peerupgrade.core.model.rollout_options import OPTIONS, parse_options, portable_options
from peerupgrade.errors import ConfigError
from peerupgrade.reading.declarations import Declaration
from peerupgrade.reading.toml_file import read_toml

NewVersion: TypeAlias = Annotated[str, Parameter(help="Version to install on every node.")]


def option_name(declared: Declaration) -> str:
    """Return the option: `soak_s` becomes --soak, and `windows` a repeatable --window."""
    name = declared.name.removesuffix("_s" if declared.plain is float else "")
    return f"--{'window' if name == 'windows' else name.replace('_', '-')}"


def _option(declared: Declaration) -> Option:
    option = Parameter(name=option_name(declared))
    if declared.plain is float:
        return declared, timedelta, (option, DURATION)
    return declared, declared.plain, (option,)


Options = make_options(__name__, map(_option, OPTIONS.values()))
Changes = make_options(__name__, map(_option, OPTIONS.values()), shows_defaults=False)
_NOT_GIVEN: Any = Options()
_NO_CHANGES: Any = Changes()


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ChosenStrategy:
    """Strategy on the command line: a file, and options that override it."""

    strategy: Annotated[
        Path | None,
        Parameter(
            help="TOML file with the options below, durations in seconds: soak_s = 600, windows ="
            ' ["sat 00:00-24:00"]. Options override it.',
        ),
    ] = None
    options: Annotated[Options, Parameter(name="*")] = _NOT_GIVEN  # type: ignore[valid-type]

    def given(self) -> dict[str, Any]:
        """Convert the strategy to the form of the HTTP API.

        Raises:
            ConfigError: the file cannot be used, or an option has a wrong value.
        """
        found = {} if self.strategy is None else _from_file(self.strategy)
        for name in OPTIONS:
            value = getattr(self.options, name)
            if value is not None:
                found[name] = value.total_seconds() if isinstance(value, timedelta) else value
        if isinstance(found.get("not_before"), str):
            found["not_before"] = with_offset(found["not_before"])
        found = portable_options(found)
        warn_of_zones(*found.get("windows", ()), found.get("not_before", ""))
        return found


@Parameter(name="*")
@dataclass(frozen=True, slots=True)
class ChangedStrategy(ChosenStrategy):
    """The same for a rollout that has a strategy already."""

    options: Annotated[Changes, Parameter(name="*")] = _NO_CHANGES  # type: ignore[valid-type]


def warn_of_zones(*times: str) -> None:
    """Print hints about time zones that may not be the ones meant."""
    for hint in dict.fromkeys(map(zone_hint, times)):
        if hint:
            print_message(hint)


AS_IT_IS = ChosenStrategy()
UNCHANGED = ChangedStrategy()


def _from_file(path: Path) -> dict[str, Any]:
    found = read_toml(path, OPTIONS)
    if not found:
        print_message(f"warning: the strategy {path} is empty, so it sets no option")
    try:
        parse_options(found)
    except ConfigError as error:
        raise ConfigError(f"{path}: {error.args[0]}", hint=error.hint) from None
    return found
