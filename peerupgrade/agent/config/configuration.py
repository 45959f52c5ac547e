"""Reads settings from all sources. Options override the environment, which overrides a TOML file.

Some settings are alternatives, for example `installed` and `installed_command`. A source that gives
one of them overrides all of them in the lower sources.

cyclopts could read the same sources, but it would turn the number 1.10 in a TOML file into the
version "1.1", has no alternatives, and cannot read the sources again on SIGHUP.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, get_origin

from peerupgrade import settings
from peerupgrade.agent.config import settings as agent_settings
from peerupgrade.agent.config.command_line import split_command, without_quoted
from peerupgrade.agent.config.settings import AgentSettings, CheckSettings
from peerupgrade.agent.config.working_directory import located
from peerupgrade.base.reading import lists, texts
from peerupgrade.base.reading.declarations import Declaration
from peerupgrade.base.reading.missing import SeveralMissingError, check_none_missing
from peerupgrade.base.reading.sources import (
    HOST,
    checked,
    from_variables,
    host_name,
    items_of,
    pairs,
    unknown_variables,
    variable_name,
    variables,
)
from peerupgrade.base.reading.toml_file import read_toml
from peerupgrade.errors import ConfigError
from peerupgrade.settings import Settings

_log = logging.getLogger(__name__)

DEFAULT_FILE = "peerupgrade.toml"
FILE_OF_THE_UNIT = "/etc/peerupgrade/peerupgrade.toml"
_OF_THE_STORE = ("store", "cluster", "lock_servers", "lock_ttl_s", "min_replicas", "quarantine_s")
# Groups of settings in the order of `--help`, the most used ones first.
_GROUPS = (
    *(settings.NODE, settings.VERSION, settings.STORE),
    *(agent_settings.PROGRAM, agent_settings.HEALTH, agent_settings.UPGRADE),
    *(agent_settings.NOTIFICATIONS, settings.HTTP, settings.GOSSIP, settings.MEMBERSHIP),
    agent_settings.LOG,
)
DECLARED = {
    declared.name: declared
    for declared in sorted(
        (*settings.DECLARED.values(), *agent_settings.DECLARED.values()),
        key=lambda declared: _GROUPS.index(declared.group),
    )
}
# Settings whose names can also be labels. A misplaced secret would be published as a label, and a
# misplaced command would run at the wrong time.
_HARMLESS = frozenset(
    name
    for name, declared in DECLARED.items()
    if not (declared.secret or declared.hidden or name.endswith("_file"))
)
_VERSION_SOURCES = ("installed", "installed_command", "installed_package")
_PASSWORD = re.compile(r"://[^/@]*:[^/@]+@")


@dataclass(frozen=True, slots=True)
class Configuration:
    """An agent's settings, merged from the command line, the environment and the TOML file."""

    node: Mapping[str, Any]
    agent: AgentSettings

    def value(self, setting: str) -> Any:
        """Return a setting of the node or of the agent, or its default."""
        value = self.node.get(setting, getattr(self.agent, setting, DECLARED[setting].default))
        return (value or 0.0) if isinstance(value, float) else value  # never a negative zero

    def settings_with(self, installed: str) -> Settings:
        """Build the node's settings with this installed version, or raise `ConfigError`."""
        check_none_missing(self._missing_name())
        return Settings(**{**self.node, "installed": installed})

    def check_complete(self, *, steps_read_version: bool) -> None:
        """Raise a `ConfigError` that names all missing settings, and the first invalid one.

        With `steps_read_version`, built-in steps such as pip's provide the installed version.
        """
        if self.value("standalone"):
            raise ConfigError(
                "standalone is set, but only a node inside a Python program can stand alone",
                hint="remove it, or unset PEERUPGRADE_STANDALONE; an agent that is given no store"
                " starts one itself",
            )
        missing = self._missing_name()
        has_version = any(map(self.value, _VERSION_SOURCES)) or "changes" in self.node
        if not (has_version or steps_read_version):
            missing.append(unknown_version())
        try:
            Settings(**{"name": "any", **self.node, "installed": "0"})
        except SeveralMissingError as error:
            missing += error.missing
        except ConfigError as error:
            missing.append(error)
        check_none_missing(missing)

    def _missing_name(self) -> list[ConfigError]:
        if "name" in self.node or self.value("ephemeral") or self.value("observer"):
            return []
        hint = "give --name or PEERUPGRADE_NAME, or set `name` at the top of a TOML file"
        if not self.node and os.access(FILE_OF_THE_UNIT, os.F_OK):
            hint += f"; for the settings of the unit, add --config {FILE_OF_THE_UNIT}"
        return [ConfigError("the node has no name", hint=hint)]


def unknown_version() -> ConfigError:
    """Return the error for a configuration that does not say how to find the installed version."""
    return ConfigError(
        "the installed version is unknown",
        hint="give --installed VERSION, --installed-command CMD, --installed-package NAME or"
        " --steps that can read it",
    )


def read_configuration(options: Mapping[str, Any], file: str | None) -> Configuration:
    """Merge the TOML file, the environment and the command's `options`, or raise `ConfigError`.

    The default `file` is `PEERUPGRADE_CONFIG`, or else `peerupgrade.toml` if that exists.
    """
    chosen = _from_file_and_environment(file, options)
    _turn_off(chosen, [name for name, value in options.items() if _is_turned_off(name, value)])
    _merge(chosen, _from_options(options))
    for name in ("store", "token"):
        _read_secret(chosen, name)
    if chosen.get("changes") == () and _has_version_numbers(chosen):
        del chosen["changes"]  # a file may spell out the empty default beside version numbers
    if "name" in chosen:
        chosen["name"] = chosen["name"].replace(HOST, host_name())
    return Configuration(
        node={name: value for name, value in chosen.items() if name in settings.DECLARED},
        agent=AgentSettings(
            **{name: value for name, value in chosen.items() if name in agent_settings.DECLARED}
        ),
    )


def read_store_settings(file: str | None = None) -> dict[str, Any]:
    """Like `read_configuration`, but only for the store's settings and the files they name."""
    chosen = _from_file_and_environment(file, {})
    _read_secret(chosen, "store")
    return {name: chosen[name] for name in _OF_THE_STORE if name in chosen}


def _from_file_and_environment(file: str | None, options: Mapping[str, Any]) -> dict[str, Any]:
    chosen: dict[str, Any] = {}
    in_file, in_variables = _from_file(file), _from_environment()
    everything = {**in_file, **in_variables, **options}
    for source in (in_file, settings.without_inherited_stay(in_variables, everything)):
        _merge(chosen, source)
    return chosen


def _has_version_numbers(chosen: Mapping[str, Any]) -> bool:
    sources = (*_VERSION_SOURCES, "steps")
    return any(map(chosen.get, sources)) and chosen.get("installed") != settings.BEFORE_CHANGES


def _read_secret(chosen: dict[str, Any], name: str) -> None:
    if path := chosen.get(f"{name}_file"):
        chosen[name] = texts.read_value(located(path), f"{name}_file")


def _merge(chosen: dict[str, Any], source: Mapping[str, Any]) -> None:
    for first in dict.fromkeys(one.instead_of for one in DECLARED.values() if one.instead_of):
        names = [first, *(name for name, one in DECLARED.items() if one.instead_of == first)]
        given = [name for name in names if name in source]
        if len(given) > 1:
            hint = "give only one of them"
            raise ConfigError(f"{' and '.join(given)} are alternatives", hint=hint)
        for name in names if given else ():  # one alternative replaces all earlier ones
            chosen.pop(name, None)
    chosen |= source


def _is_empty(name: str, option: Any) -> bool:
    """True if an option counts as not given, because it is empty and that has no meaning."""
    return not DECLARED[name].is_given("".join(option) if isinstance(option, tuple) else option)


def _is_turned_off(name: str, option: Any) -> bool:
    """True if an empty option turns off a setting, whose default must be empty for that."""
    return _is_empty(name, option) and DECLARED[name].default in ("", (), {})


def _turn_off(chosen: dict[str, Any], names: Iterable[str]) -> None:
    """Remove the settings that empty command-line options turn off, with a warning for each.

    `names` are the settings to turn off. They are removed in place from `chosen`, which has the
    values from the file and the environment. The warning is needed because an empty option may come
    from an unset shell variable.
    """
    for name in names:
        for overridden in (name, f"{name}_file"):
            if chosen.pop(overridden, None):
                texts.warn_once(
                    f"{option_name(name)} is empty, which turns off {overridden} of the file or"
                    " the environment"
                )


# --- sources --------------------------------------------------------------------------------------


def _from_file(file: str | None) -> dict[str, Any]:
    asked = file or texts.visible_variable("PEERUPGRADE_CONFIG")
    path = Path(located(texts.whole_path("the path of the settings", asked or DEFAULT_FILE)))
    if not asked and not path.exists():
        return {}
    table = read_toml(path, DECLARED, in_tables=CheckSettings.__struct_fields__, harmless=_HARMLESS)
    if isinstance(table.get("steps"), dict):
        table["steps"] = _step_words(table["steps"], f"steps in {path}")
    return {
        name: checked(DECLARED[name], value, f"{name} in {path}")
        for name, value in table.items()
        if DECLARED[name].is_given(value)
    }


def _step_words(tables: Mapping[str, Any], where: str) -> list[str]:
    """Convert the tables `[steps.NAME]` to the command line's form, `NAME.OPTION=VALUE`."""
    words = []
    for name, options in tables.items():
        if not isinstance(options, dict):
            raise ConfigError(f"{where} has {name} = {options!r}", hint=f"give [steps.{name}]")
        words += [name, *(f"{name}.{option}={value}" for option, value in options.items())]
    return words


def option_name(setting: str) -> str:
    """Return the name that a setting has on the command line."""
    return f"--{setting.replace('_', '-')}"


def _from_environment() -> dict[str, Any]:
    """Read the settings from the `PEERUPGRADE_*` environment variables."""
    return from_variables(DECLARED, variables(DECLARED), _split)


def _split(declared: Declaration, variable: str, text: str) -> list[str]:
    if _has_items(declared.name):
        return items_of(declared, variable, text)
    # Commands contain spaces, so a list of them is quoted as in a shell.
    for number, word in enumerate(without_quoted(text).split(), 1):
        if re.search(r"[,;]([\w.-]+=|$)", word):
            raise lists.two_readings(variable, number, "KEY=", "spaces")
    return split_command(variable, text)


def _from_options(options: Mapping[str, Any]) -> dict[str, Any]:
    values = {}
    for name, value in options.items():
        if _is_empty(name, value):
            continue
        option = option_name(name)
        declared, given = DECLARED[name], value
        if _has_items(name):
            given = tuple(item for word in value for item in items_of(declared, option, word))
        if get_origin(declared.plain) is Mapping:
            given = pairs(given, option, hidden=declared.hidden)
        values[name] = checked(declared, given, option)
    return values


def _has_items(name: str) -> bool:
    """True if a setting is a list whose items are separated by commas, unlike a command."""
    return get_origin(DECLARED[name].plain) in (tuple, Mapping) and not name.endswith("_commands")


# --- warnings -------------------------------------------------------------------------------------


def warnings(options: Mapping[str, Any]) -> Iterator[str]:
    """Yield warnings about suspicious variables and options, such as typos or visible passwords."""
    known = {
        variable_name(name): declared
        for name, declared in DECLARED.items()
        if not declared.is_table
    }
    for variable in sorted(os.environ.keys() & known):
        value = texts.variable(variable)
        if not known[variable].is_given(value):
            yield f"{variable} is empty and counts as not given"
        elif value.strip() != os.environ[variable].strip():
            yield f"{variable} has quotes around its value, which are ignored"
    for name, given in options.items():
        if _is_empty(name, given) and not _is_turned_off(name, given):
            yield f"{option_name(name)} cannot be empty, so it counts as not given"
    for variable, hint in unknown_variables(known):
        yield f"{variable} is not a setting and has no effect: {hint}"
    for name in ("store", "lock_servers"):
        given = options.get(name, ())
        if any(map(_PASSWORD.search, (given,) if isinstance(given, str) else given)):
            yield (
                f"the password in {option_name(name)} is visible to every user of this"
                f" machine: give it as {variable_name(name)} instead"
            )
