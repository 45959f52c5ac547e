"""Comparable systems, measured in the same run."""

from __future__ import annotations

import asyncio

_LINE_TIMEOUT_S = 30.0


async def end(process: asyncio.subprocess.Process) -> None:
    """Kill a process if it still runs."""
    if process.returncode is None:
        process.kill()
    await process.wait()


async def next_line(process: asyncio.subprocess.Process, what: str) -> str:
    """Read the next line of output; `what` describes the process.

    Raises:
        RuntimeError: it has ended.
    """
    assert process.stdout is not None
    async with asyncio.timeout(_LINE_TIMEOUT_S):
        line = await process.stdout.readline()
    if not line:
        raise RuntimeError(f"a {what} has ended: see its message above")
    return line.decode()
