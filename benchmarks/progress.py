"""Shows that a benchmark is still running, even while it blocks its event loop."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

from benchmarks.frame import Benchmark, Run, note

EVERY_S = 10.0


@contextmanager
def shown(benchmark: Benchmark, run: Run) -> Iterator[None]:
    """Print what the run is doing, at regular intervals."""
    ended, began_s = threading.Event(), time.monotonic()

    def show() -> None:
        while not ended.wait(EVERY_S):
            passed_s = time.monotonic() - began_s
            note(f"{passed_s:.0f} s: {run.doing}; {len(run.figures)} figures are saved")

    note(f"{benchmark.name} takes {benchmark.lasts} at its default size")
    thread = threading.Thread(target=show)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()
