"""Wraps a function of a module for as long as any node needs that."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from types import ModuleType
from typing import Any

from peerupgrade.adapters.posix import after_fork
from peerupgrade.adapters.threads import unpatched


class Patch:
    """Is in effect during its `with` blocks, which may overlap in any order and in any thread.

    `around` is called with the original function and the arguments.
    """

    def __init__(self, module: ModuleType, name: str, around: Callable[..., Any]) -> None:
        self._module, self._name, self._around = module, name, around
        self._blocks = 0
        self._make_lock()
        after_fork(self._make_lock)

    def _make_lock(self) -> None:
        self._lock = unpatched("_thread", "RLock")()

    def __enter__(self) -> None:
        with self._lock:
            if not self._blocks:
                original = getattr(self._module, self._name)
                self._wrapper = wraps(original)(lambda *a, **k: self._around(original, *a, **k))
                setattr(self._module, self._name, self._wrapper)
            self._blocks += 1

    def __exit__(self, *_error: object) -> None:
        with self._lock:
            self._blocks -= 1
            # If the program has replaced the function meanwhile, its choice stays.
            if not self._blocks and getattr(self._module, self._name) is self._wrapper:
                setattr(self._module, self._name, self._wrapper.__wrapped__)
