"""Runs a load test until it ends or is interrupted, and shows its progress on standard error."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack

from rich.console import Console
from rich.progress import Progress, SpinnerColumn, TimeElapsedColumn

from peerupgrade.base.wording.secrecy import masked
from peerupgrade.cli.terminal.interruption import run_until_signal
from peerupgrade.errors import UnavailableError

INTERRUPTED = "a signal has interrupted it"
_REPEAT_S = 15.0


def run_with_progress(
    test: Callable[[Callable[[str, float], None], AsyncExitStack], Awaitable[None]],
    show: Callable[[str], None],
    *,
    in_pipes: bool = True,
) -> None:
    """Run a test with a progress bar or, outside a terminal, with a line for each step.

    However the test ends, `show` is called with the cause of an early end, or "". The cleanup comes
    afterwards, because it waits for hosts and servers, and a pipeline may kill the command by then.
    """
    console, began_s = Console(stderr=True), time.monotonic()
    columns = (SpinnerColumn(), *Progress.get_default_columns()[:2], TimeElapsedColumn())
    bar = Progress(*columns, console=console, transient=True, disable=not console.is_terminal)
    task = bar.add_task("connecting", total=1.0)
    repetition: asyncio.TimerHandle | None = None

    def progress(doing: str, share: float) -> None:
        nonlocal repetition
        bar.update(task, description=doing, completed=share)
        if in_pipes and not console.is_terminal:
            print(f"{time.monotonic() - began_s:4.0f} s {share:4.0%}  {doing}", file=sys.stderr)
            if repetition is not None:
                repetition.cancel()
            repetition = asyncio.get_running_loop().call_later(_REPEAT_S, progress, doing, share)

    async def run() -> None:
        async with AsyncExitStack() as cleanup:
            cause = INTERRUPTED
            try:
                with bar:
                    await test(progress, cleanup)
                cause = ""
            except Exception as error:
                cause = masked(str(error))
                raise
            finally:
                if repetition is not None:
                    repetition.cancel()
                show(cause)
                sys.stdout.flush()

    try:
        run_until_signal(run())
    except RuntimeError as error:
        raise UnavailableError(
            f"the load test has failed: {error}", hint="try fewer nodes, or more processes"
        ) from error
