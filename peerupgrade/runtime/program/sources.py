"""Finds the file that defines a job or a hook; `core/model/sources.py` says what that is for."""

from __future__ import annotations

import hashlib
import inspect
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from peerupgrade.base.reading import bounded
from peerupgrade.base.wording.foreign_text import clean_text
from peerupgrade.core.model.sources import Source


def sources_of(name: str, function: Callable[..., Any]) -> tuple[Source, ...]:
    """Return the source of a function that is known as `name`, or nothing if it has no file."""
    defined = inspect.unwrap(getattr(function, "func", function))
    module = inspect.getmodule(defined)
    with suppress(OSError, TypeError):  # such as the program of `python -c`
        path = Path(inspect.getfile(defined if inspect.isroutine(defined) else type(defined)))
        digest = hashlib.blake2s(bounded.file_bytes(path), digest_size=6).hexdigest()
        # Every script is called `__main__`, so only the name of its file tells it from others.
        spec = getattr(module, "__spec__", None)
        return (Source(name, clean_text(spec.name if spec else path.stem), digest),)
    return ()
