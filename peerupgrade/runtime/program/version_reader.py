"""Parses versions by the version scheme that the node's settings name."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any

from peerupgrade.base.reading.texts import entries, plain, read_file, warn_once
from peerupgrade.core.messages.inputs import InstalledChanged
from peerupgrade.core.model.schemes import LIST, Scheme, are_compatible
from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError
from peerupgrade.settings import Settings

_log = logging.getLogger("peerupgrade")


def read_scheme(settings: Mapping[str, Any]) -> Scheme:
    """Return the scheme that `changes`, `version_scheme` and the file `version_list` describe.

    An unknown scheme or an unreadable list raises `ConfigError`.
    """
    if "changes" in settings:
        return Scheme(LIST, tuple(settings["changes"]), are_changes=True)
    name, path = settings.get("version_scheme", "pep440"), settings.get("version_list", "")
    listed = _listed(path) if name == LIST else ()
    try:
        return Scheme(name, listed)
    except ConfigError as error:
        where = f"{path}: " if name == LIST else ""
        raise ConfigError(f"{where}{error.args[0]}", hint=error.hint) from None


def _listed(path: str) -> tuple[str, ...]:
    if not path:
        raise ConfigError(
            "version_scheme is 'list', but version_list is missing",
            hint="give a file with all versions, one per line, oldest first",
        )
    lines = entries(read_file(path, "version_list"), f"version_list {path}")
    return tuple(plain(line.partition("#")[0]) for _, line in lines)


def supported(scheme: Scheme, installed: str, lowest: str) -> tuple[Version, Version]:
    """Parse a node's installed version and the oldest version that it supports.

    Return them in that order. If the project lists named changes in place of version numbers, the
    installed version defaults to the last change, and the oldest to the first.

    Raises:
        VersionError: A version is invalid, or the lowest is above the installed one.
    """
    if scheme.are_changes:
        oldest, newest = scheme.ends
        installed, lowest = installed or newest, oldest if lowest == "0" else lowest
    versions = scheme.parse_supported(installed, lowest)
    if warning := scheme.warning_about(versions[0].text):
        warn_once(warning)
    return versions


class VersionReader:
    """Parses a node's versions by the result of `read_scheme`, whose list of versions may grow."""

    def __init__(self, settings: Settings) -> None:
        self._settings: dict[str, Any] = {
            "version_scheme": settings.version_scheme,
            "version_list": settings.version_list,
        }
        if settings.has_changes:
            self._settings["changes"] = settings.changes
        self.scheme = self._read()

    def installed(self, installed: str, lowest: str) -> InstalledChanged:
        """Parse a newly installed version and the oldest version that it supports.

        Return the event that tells the node's decision logic about them. If the order of versions
        comes from a file, that file is read again first.

        Raises:
            ConfigError: The versions cannot be read, or contradict each other, or the list has
                changed other than at its end.
        """
        scheme = self._read()
        if not are_compatible(scheme.text, self.scheme.text):
            raise ConfigError(
                f"version_list {self._settings['version_list']} has changed other than at its end",
                hint="restore the earlier lines, and append new versions after them; or replace the"
                " oldest ones by their number, such as 400-dropped",
            )
        versions = supported(scheme, installed, lowest)
        self.scheme = scheme
        return InstalledChanged(*versions, scheme.text)

    def _read(self) -> Scheme:
        scheme = read_scheme(self._settings)
        if scheme.warning:
            _log.warning(scheme.warning)
        return scheme
