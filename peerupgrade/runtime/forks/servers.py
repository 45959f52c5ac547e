"""Tells which part this process plays in a server that has worker processes."""

from __future__ import annotations

import logging
import os
import signal
import sys
from collections.abc import Callable
from concurrent.futures import Future
from pathlib import Path
from typing import Any

from peerupgrade.base.wording.foreign_text import clean_text
from peerupgrade.errors import ConfigError, RefusedError
from peerupgrade.tricks.peeking import target_module

LAZY_APPS = "start uWSGI with --lazy-apps (lazy-apps = true)"
_COMMAND_CHARS_MAX = 60


def is_gunicorn() -> bool:
    """Return True in the master and the workers of gunicorn."""
    is_named = os.environ.get("SERVER_SOFTWARE", "").startswith("gunicorn")
    return is_named and "gunicorn.arbiter" in sys.modules  # any subprocess inherits the variable


def is_worker() -> bool:
    """Return True in a worker of gunicorn, uWSGI, or a server that uses `multiprocessing`."""
    if is_gunicorn():
        # Its processes reopen their logs on this signal, but the master installs its handlers only
        # after it has preloaded the application.
        return signal.getsignal(signal.SIGUSR1) != signal.SIG_DFL
    if uwsgi := _uwsgi():
        return bool(uwsgi.worker_id())
    multiprocessing = sys.modules.get("multiprocessing")
    return multiprocessing is not None and multiprocessing.parent_process() is not None


def is_pool_child() -> bool:
    """Return True in a worker of `multiprocessing.Pool` or `ProcessPoolExecutor`."""
    current_process = getattr(sys.modules.get("multiprocessing"), "current_process", None)
    if current_process is None:
        return False
    process = current_process()
    return "PoolWorker" in process.name or target_module(process) == "concurrent.futures.process"


def command_name() -> str:
    """Return the name of this process's script or module. Its arguments might have secrets."""
    script = Path(sys.argv[0] if sys.argv else "")
    name = script.parent.name if script.stem == "__main__" else script.name
    if name in ("", "-", "-c", "-m"):
        name = Path(sys.executable or "python").name
    return clean_text(name)[:_COMMAND_CHARS_MAX]


def _uwsgi() -> Any:
    """Return the module that uWSGI builds into its interpreter, or None under other servers."""
    module = sys.modules.get("uwsgi")
    return module if hasattr(module, "worker_id") else None


def is_before_uwsgi_fork() -> bool:
    """Return True while uWSGI loads the application in the process that it will fork.

    No thread may run there. uWSGI forks without the interpreter's lock, so if a thread has that
    lock at the moment, the worker waits for it for ever.
    """
    uwsgi = _uwsgi()
    if uwsgi is None or uwsgi.worker_id():
        return False
    return bool(uwsgi.masterpid() == os.getpid() if uwsgi.masterpid() else uwsgi.numproc > 1)


def check_uwsgi(*, ephemeral: bool) -> None:
    """Raise `ConfigError` in the modes of uWSGI in which a node cannot run in a thread."""
    uwsgi = _uwsgi()
    if uwsgi is not None and not uwsgi.has_threads:
        raise ConfigError(
            "uWSGI does not let threads run, so the node would lose touch with its cluster",
            hint="start uWSGI with --enable-threads (enable-threads = true)",
        )
    if is_before_uwsgi_fork() and uwsgi.numproc > 1 and not ephemeral:
        raise ConfigError(
            "uWSGI loads the application before it forks its workers, so all of them would be the"
            " same member",
            hint=f"{LAZY_APPS} and use worker_settings, or make the node ephemeral",
        )


def start_in_uwsgi_workers(begin: Callable[[], Future[None] | None]) -> None:
    """Let each new worker call `begin`, because uWSGI does not run Python's handlers for forks.

    `begin` must not wait for the start that it returns: the worker ignores signals meanwhile.
    """
    uwsgi = _uwsgi()
    earlier = getattr(uwsgi, "post_fork_hook", lambda: None)

    def after_fork() -> None:
        earlier()
        if (start := begin()) is not None:
            start.add_done_callback(_report_failed_start)

    uwsgi.post_fork_hook = after_fork


def _report_failed_start(start: Future[None]) -> None:
    uwsgi, error = _uwsgi(), start.exception()
    if error is not None:
        logging.getLogger("peerupgrade").error("The node of this worker cannot start: %s", error)
    # A refused release must not look healthy to its platform.
    if isinstance(error, RefusedError) and uwsgi.opt.get("need-app"):
        os.kill(uwsgi.masterpid() or os.getpid(), signal.SIGINT)
        os._exit(1)
