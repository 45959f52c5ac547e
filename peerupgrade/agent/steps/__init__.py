"""Ready-to-use steps of a node upgrade: `pip`, `systemd`, and those of other Python packages.

Each is an entry point in the group `peerupgrade.steps`: a factory that takes the options from the
settings as a mapping of strings, and returns an object with some of the methods of `BuiltInSteps`.
A factory raises `ConfigError` for options that it cannot use.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from importlib.metadata import EntryPoint, entry_points
from typing import Any, TypeAlias

from peerupgrade.errors import ConfigError
from peerupgrade.runtime.program.calling import call_step
from peerupgrade.runtime.program.turn_callbacks import (
    IsStepDone,
    RunStep,
    TurnContext,
    with_timeout,
)

GROUP = "peerupgrade.steps"
PREPARE = "prepare"
REPLACE = "replace"  # a restart that also ends the agent, so only a task needs it
STEPS = (PREPARE, "drain", "install", "restart", "verify", "undrain")
_CHECKING_STEPS = ("systemd", "kubernetes")  # their prepare steps only read a unit or a template

Loaded: TypeAlias = Mapping[str, Any]  # name of the entry point -> object from its factory
TurnSteps: TypeAlias = dict[str, tuple[RunStep, IsStepDone | None]]
ReadVersion: TypeAlias = Callable[[], Awaitable[str] | str]


def load_steps(words: Sequence[str]) -> Loaded:
    """Load the steps in words like `NAME` or `NAME.OPTION=VALUE`, or raise `ConfigError`."""
    options: dict[str, dict[str, str]] = {}
    for word in words:
        key, equals, value = word.partition("=")
        name, dot, option = key.partition(".")
        if not name or bool(dot) != bool(equals) or bool(dot) != bool(option):
            raise ConfigError(f"steps has {word!r}", hint="give NAME or NAME.OPTION=VALUE")
        of_name = options.setdefault(name, {})
        if option:
            of_name[option] = value
    return {name: _load(name, given) for name, given in options.items()}


def _load(name: str, options: Mapping[str, str]) -> object:
    entries: dict[str, EntryPoint] = {entry.name: entry for entry in entry_points(group=GROUP)}
    if name not in entries:
        raise ConfigError(
            f"there are no built-in steps {name!r}",
            hint=f"available: {', '.join(sorted(entries)) or 'none, so reinstall peerupgrade'}",
        )
    try:
        factory: Callable[[Mapping[str, str]], object] = entries[name].load()
    except (ImportError, AttributeError) as error:
        where = entries[name].value
        raise ConfigError(f"steps {name!r} cannot be loaded from {where}: {error}") from error
    return factory(options)


def check_options(
    name: str, options: Mapping[str, str], needed: Sequence[str], others: Sequence[str] = ()
) -> None:
    """Raise `ConfigError` if the steps `name` lack a `needed` option, or have an unknown one."""
    for option in options:
        if option not in (*needed, *others):
            known = ", ".join((*needed, *others))
            raise ConfigError(
                f"steps {name!r} have no option {option!r}", hint=f"available: {known}"
            )
    for option in needed:
        if not options.get(option):
            raise ConfigError(f"steps {name!r} need {option!r}", hint=f"give {name}.{option}=VALUE")


def with_commands(loaded: Loaded, commands: TurnSteps, timeout_s: float) -> TurnSteps:
    """Merge the result of `load_steps` with that of `step_commands`, which takes precedence.

    Each built-in step gets `timeout_s`. If two provide the same step, this raises `ConfigError`.
    """
    merged: TurnSteps = {}
    if preparing := [name for name, steps in loaded.items() if _has(steps, PREPARE)]:
        run: RunStep = partial(_prepare_all, [loaded[name].prepare for name in preparing])
        where = f"{PREPARE} of steps {' and '.join(map(repr, preparing))}"
        merged[PREPARE] = (with_timeout(run, where, timeout_s), None)
    if PREPARE in commands:
        merged[PREPARE] = commands[PREPARE]
    for step in STEPS[1:]:
        name = _name_with(loaded, step, f"{step}_command")
        if step in commands:
            merged[step] = commands[step]
        elif name is not None:
            run = with_timeout(getattr(loaded[name], step), f"{step} of steps {name!r}", timeout_s)
            is_replaced = step == "restart" and getattr(loaded[name], "replaces_agent", False)
            merged[REPLACE if is_replaced else step] = (run, getattr(loaded[name], "is_done", None))
    return merged


async def _prepare_all(steps: Sequence[RunStep], context: TurnContext) -> str:
    notes = [await call_step(step, context) for step in steps]
    return "; ".join(filter(None, notes))


def may_fetch_releases(loaded: Loaded, prepare_command: str) -> bool:
    """True if there is a prepare step that may do more than the agent's own checks do."""
    return bool(prepare_command) or any(
        _has(steps, PREPARE) and name not in _CHECKING_STEPS for name, steps in loaded.items()
    )


def is_restart_certain(loaded: Loaded, restart_command: str) -> bool:
    """True if the restart step is known to stop and start the program, and not to reload it."""
    return "systemd" in loaded and not restart_command


def version_reader(loaded: Loaded) -> ReadVersion | None:
    """Return the steps' reader of the installed version, if any; two raise `ConfigError`."""
    name = _name_with(loaded, "installed", "installed_command")
    return None if name is None else getattr(loaded[name], "installed")  # noqa: B009


def _has(steps: object, method: str) -> bool:
    return getattr(steps, method, None) is not None


def _name_with(loaded: Loaded, method: str, setting: str) -> str | None:
    names = [name for name, steps in loaded.items() if _has(steps, method)]
    if len(names) > 1:
        raise ConfigError(
            f"steps {' and '.join(names)} both have {method!r}",
            hint=f"remove one of them, or give {setting}",
        )
    return names[0] if names else None
