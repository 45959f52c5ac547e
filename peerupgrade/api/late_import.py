"""Imports a large library for one endpoint without stalling the application's event loop."""

from __future__ import annotations

import asyncio
import sys
from importlib import import_module


async def import_in_thread(module: str) -> None:
    """Load a module in a thread, so that a following `import` statement finds it at once."""
    if module not in sys.modules:
        await asyncio.to_thread(import_module, module)
