"""The options of a rollout, such as how many nodes may be down, as types of the HTTP API.

They are generated from the declarations in `core.model.rollout_options`.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Any, TypeAlias

from msgspec import Meta, defstruct

from peerupgrade.base.reading.declarations import Declaration
from peerupgrade.core.model import rollout_options
from peerupgrade.errors import ConfigError

_BUDGET = (
    Annotated[int, Meta(ge=1, le=rollout_options.NODES_MAX)]
    | Annotated[str, Meta(extra_json_schema={"pattern": rollout_options.BUDGET})]
)


def _kind(declared: Declaration) -> Any:
    kind = _BUDGET if declared.name == "budget" else declared.kind
    return Annotated[kind | None, Meta(description=declared.description)]


def _struct(name: str, about: str, *, strict: bool) -> Any:
    fields = [
        (option, _kind(declared), None) for option, declared in rollout_options.OPTIONS.items()
    ]
    namespace = {"__doc__": about}
    return defstruct(
        name,
        fields,
        namespace=namespace,
        module=__name__,
        frozen=True,
        kw_only=True,
        forbid_unknown_fields=strict,
    )


if TYPE_CHECKING:
    StrategyOptions: TypeAlias = Any
    StrategyChanges: TypeAlias = Any
else:
    StrategyOptions = _struct("StrategyOptions", "Strategy of a rollout.", strict=False)
    StrategyChanges = _struct(
        "StrategyChanges",
        "Options of a rollout; options that are missing or null keep their value.",
        strict=True,
    )


def options_of(strategy: rollout_options.Strategy) -> StrategyOptions:
    """Convert the options of a rollout, such as its pace, to their API form."""
    values = rollout_options.to_options(strategy)
    share = values.pop("budget_percent")
    return StrategyOptions(**values | ({"budget": f"{share}%"} if share else {}))


def strategy_of(options: StrategyOptions) -> rollout_options.Strategy:
    """Convert the options of a rollout from their API form to the internal one.

    Values that cannot be parsed are ignored, because they come from newer releases.
    """
    strategy = rollout_options.ONE_BY_ONE
    for name, value in _given(options).items():
        with suppress(ConfigError):
            strategy = replace(strategy, **rollout_options.parse_options({name: value}))
    return strategy


def changes_in(options: StrategyChanges) -> rollout_options.Changes:
    """Parse the upgrade options that a request sets, such as how many nodes may be down at once.

    The result has only those options, by name.

    Raises:
        ConfigError: A value is invalid.
    """
    return rollout_options.parse_options(_given(options))


def _given(options: Any) -> dict[str, Any]:
    """Return the options of a rollout that are not None, as a dictionary by name."""
    values = {name: getattr(options, name, None) for name in rollout_options.OPTIONS}
    return {name: value for name, value in values.items() if value is not None}
