"""What a revision says: its label, which consists of `release` and `phase`, and its footprint."""

from __future__ import annotations

import ast
from difflib import get_close_matches
from pathlib import Path
from typing import TYPE_CHECKING

from peerupgrade.base.reading import bounded
from peerupgrade.base.reading.footprint import Footprint, read_footprint
from peerupgrade.errors import ConfigError

if TYPE_CHECKING:  # this module is imported while Alembic is still being imported
    from alembic.script import Script

EXPAND, CONTRACT = "expand", "contract"


def _values(script: Script) -> tuple[object, str]:
    """Return `release` and `phase`, or "" for a variable that means something else."""
    release, phase = (getattr(script.module, name, "") for name in ("release", "phase"))
    is_version = isinstance(release, str | int | float | tuple)
    if isinstance(phase, tuple) and len(phase) == 1:  # a stray comma
        phase = f"{phase[0]},"
    return release if is_version else "", phase if isinstance(phase, str) else ""


def is_labelled(script: Script) -> bool:
    """Return True if a revision has a complete and correct label."""
    release, phase = _values(script)
    return isinstance(release, str) and bool(release) and phase in (EXPAND, CONTRACT)


def has_phase(script: Script) -> bool:
    """Return True if a revision has one of our phases, perhaps misspelt."""
    phase = _values(script)[1].strip().lower()
    return bool(get_close_matches(phase, (EXPAND, "expansion", CONTRACT), cutoff=0.8))


def has_release(script: Script) -> bool:
    """Return True if a revision's `release` could be a version."""
    return _values(script)[0] != ""


def label(script: Script) -> tuple[str, str]:
    """Return a revision's release and phase, or two empty strings, in a project that has labels.

    Raises:
        ConfigError: The revision has only one of the two, which would let a contraction run at
            once.
    """
    release, phase = _values(script)
    if is_labelled(script):
        return str(release), phase
    if (isinstance(release, str) and release) or phase in (EXPAND, CONTRACT):
        raise wrong_label(script)
    return "", ""


def wrong_label(script: Script) -> ConfigError:
    """Return the error for a revision whose label is incomplete or misspelt."""
    release, phase = _values(script)
    return ConfigError(
        f"revision {script.revision} has release {release!r} and phase {phase!r}",
        hint=f"give both as strings, and {EXPAND!r} or {CONTRACT!r} as the phase; rename a"
        " variable that means something else",
    )


def footprint_of(script: Script) -> Footprint:
    """Return what a revision's `upgrade` does, as far as its source tells."""
    try:
        tree = ast.parse(bounded.file_bytes(Path(script.path)))
    except (OSError, SyntaxError, ValueError):  # only its bytecode is deployed
        return Footprint(is_complete=False)
    return read_footprint(tree, vars(script.module))
