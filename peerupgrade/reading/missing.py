"""Reports all missing settings in one error, so that nobody has to find them one by one."""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.errors import ConfigError


class SeveralMissingError(ConfigError):
    """When: several settings are missing. State after: unchanged. What to do: give each of them.

    Attributes:
        missing: One error for each setting.
    """

    missing: Sequence[ConfigError] = ()


def check_none_missing(missing: Sequence[ConfigError]) -> None:
    """Raise one error for all settings that are missing, if there are any.

    Raises:
        ConfigError: It is the given one if there is only one.
    """
    if len(missing) == 1:
        raise missing[0]
    if missing:
        parts = " ".join(f"({number}) {one}." for number, one in enumerate(missing, 1))
        error = SeveralMissingError(f"{len(missing)} settings are missing or wrong. {parts}")
        error.missing = missing
        raise error
