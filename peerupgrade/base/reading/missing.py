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
    """Raise the errors of all missing settings, if there are any, as one `ConfigError`."""
    if len(missing) == 1:
        raise missing[0]
    if missing:
        listing = " ".join(f"({number}) {problem}." for number, problem in enumerate(missing, 1))
        error = SeveralMissingError(f"{len(missing)} settings are missing or wrong. {listing}")
        error.missing = missing
        raise error
