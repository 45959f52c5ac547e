"""Settings that are read again while the agent runs (SIGHUP).

Some of them are applied at once. The others are named with what applies them, because a change that
has silently no effect is found on the worst day.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Any

from peerupgrade.agent.config.configuration import DECLARED, Configuration
from peerupgrade.reading import bounded
from peerupgrade.runtime.connections import place_of

_VERSIONS = frozenset(
    ("installed", "installed_command", "installed_package", "lowest_supported", "version_list")
)
DETAILS = frozenset(("labels", "address"))
TOKENS = frozenset(("token", "tokens"))
_ACCESS = "store (its password)"
_APPLIED = _VERSIONS | DETAILS | TOKENS | {_ACCESS}
# The cluster knows the member by these, or its program has been started with them.
_RESTART = frozenset(("name", "cluster", "state_dir", "run"))


class Reload:
    """The settings in force, compared with the files that they came from.

    Args:
        configuration: that the agent was started with.
        read: reads all sources again.
    """

    def __init__(self, configuration: Configuration, read: Callable[[], Configuration]) -> None:
        self._in_force = _values(configuration)
        self._read = read

    def changes(self) -> tuple[Configuration, frozenset[str]]:
        """Read the settings again; return them, and the names of those that are not in force.

        Raises:
            ConfigError: they cannot be read.
        """
        configuration = self._read()
        now = _values(configuration)
        changed = {name for name in now if now[name] != self._in_force[name]}
        if "store" in changed and place_of(now["store"]) == place_of(self._in_force["store"]):
            changed = (changed - {"store"}) | {_ACCESS}
        return configuration, frozenset(changed)

    def read_store(self) -> str:
        """Return the URL of the store as it is in the settings now; errors as for `changes`."""
        return str(self._read().node.get("store", ""))

    def applied(self, configuration: Configuration) -> None:
        """Note that the settings that can be applied at once have been."""
        now = _values(configuration)
        applied = _APPLIED & now.keys()
        if place_of(now["store"]) == place_of(self._in_force["store"]):
            applied |= {"store"}
        self._in_force |= {name: now[name] for name in applied}


def describe(changed: frozenset[str]) -> Iterator[str]:
    """Say what has become of changed settings, one sentence for each kind."""
    kinds: Mapping[str, frozenset[str]] = {
        "applied": changed & _APPLIED,
        "not in force until the agent is replaced, while its program goes on (SIGUSR2)": (
            changed - _APPLIED - _RESTART
        ),
        "not in force until the agent is restarted, together with its program": changed & _RESTART,
    }
    for what, names in kinds.items():
        if names:
            yield f"changed settings {what}: {', '.join(sorted(names))}"


def _values(configuration: Configuration) -> dict[str, Any]:
    """Return all settings by name; for the file of tokens, also its content."""
    found = {name: configuration.value(name) for name in DECLARED}
    with suppress(OSError):  # reported when it is used
        found["tokens"] = found["tokens"] and (found["tokens"], bounded.file_bytes(found["tokens"]))
    return found
