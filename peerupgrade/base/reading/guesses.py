"""Finds the setting that an unknown option, variable or key was probably meant to be."""

from __future__ import annotations

import re
from collections.abc import Collection


def means_store(name: str) -> bool:
    """Return True if a name calls the store by its product, as `--redis` and `valkey_url` do."""
    return re.search("redis|valkey", name, re.IGNORECASE) is not None


def closest_name(name: str, known: Collection[str], store: str, cutoff: float = 0.6) -> str:
    """Return the known name that was probably meant, or "" if none is similar enough.

    `store` is the name of the store's setting in this source, and `cutoff` is that of `difflib`.
    """
    from difflib import get_close_matches  # only needed after a mistake

    if store in known and means_store(name):
        return store
    return "".join(get_close_matches(name, known, n=1, cutoff=cutoff))
