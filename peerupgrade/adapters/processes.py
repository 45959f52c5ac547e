"""Starts child processes, and lets them end with their parent."""

from __future__ import annotations

import ctypes
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Sequence
from functools import cache
from importlib.util import module_from_spec
from pathlib import Path
from typing import Any

from peerupgrade.adapters.threads import has_green_threads


def die_with_parent(
    parent: int, number: signal.Signals = signal.SIGTERM
) -> Callable[[], None] | None:
    """Return a `preexec_fn` that signals the child when `parent` dies; None except on Linux.

    Code between fork and exec can deadlock on a lock that another thread held at the fork. The
    returned function needs no lock: the C library is already loaded, and it only makes two system
    calls.
    """
    if sys.platform != "linux":
        return None
    libc = ctypes.CDLL(None)
    pr_set_pdeathsig = 1

    def request() -> None:
        libc.prctl(pr_set_pdeathsig, int(number))
        if os.getppid() != parent:  # the parent died between the fork and the request
            os._exit(1)

    return request


def start_process(command: Sequence[str | Path], **options: Any) -> subprocess.Popen[bytes]:
    """Do what `subprocess.Popen` does, in any thread; gevent's own works only in the main one."""
    module = _plain_subprocess() if has_green_threads() else subprocess
    process: subprocess.Popen[bytes] = module.Popen(command, **options)
    return process


@cache
def _plain_subprocess() -> Any:
    """Load `subprocess` once more. gevent removes what the original `Popen` needs from it."""
    spec: Any = subprocess.__spec__
    module: Any = module_from_spec(spec)
    spec.loader.exec_module(module)
    module.TimeoutExpired = subprocess.TimeoutExpired
    return module
