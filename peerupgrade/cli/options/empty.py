"""Refuses empty arguments that would let a default choose what a command destroys.

An empty argument usually comes from an unset shell variable. Other commands treat it as not given,
and scripts rely on that. But `data delete notes "$KEY"` would then delete every parked record.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from peerupgrade.errors import ConfigError

_DESTROYING = (
    *("start-over", "exclude", "rollback", "downgrade start"),
    *("data delete", "data skip", "data skip-migration", "data run-migration"),
)
# Options that select something, each with the options that make its default unnecessary.
_SELECTING = {
    "--config": (),
    "--cluster": ("--server",),
    "--node": ("--server", "--store", "--cluster"),
    "--server": ("--node", "--store"),
    "--store": ("--node", "--server"),
}


def check_not_empty(words: Sequence[str], option: str | None, value: str) -> None:
    """Check one value of the command line `words`; `option` is None for a positional argument.

    Raises:
        ConfigError: The value is empty, and its default would choose what is destroyed.
    """
    if option in _SELECTING:
        is_missing = not value.strip() and _given(words).isdisjoint(_SELECTING[option])
    else:  # the key of a record may consist of blanks
        is_missing = not value and option in (None, "--key")
    if is_missing and any(" ".join(words[:count]) in _DESTROYING for count in (1, 2)):
        raise ConfigError(
            f"{option or 'an argument'} is empty, so nothing was changed",
            hint="check for an unset shell variable; to use a default, leave the argument out",
        )


def _given(words: Sequence[str]) -> set[str]:
    """Return the words that a value follows, as in `--node n1` or `--node=n1`."""
    parts = (part for word in words for part in word.split("=", 1))
    return {option for option, value in pairwise(parts) if value.strip()}
