"""Imports a large library for one endpoint without stalling the application's event loop."""

from __future__ import annotations

import sys
from importlib import import_module

from peerupgrade.adapters.threads import in_thread


async def import_in_thread(module: str) -> None:
    """Load a module in a thread, so that a following `import` statement finds it at once."""
    if module not in sys.modules:
        await in_thread(import_module, module)
