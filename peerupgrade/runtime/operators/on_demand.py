"""Loads the code that only operators need: the HTTP server, the planner and the explanations.

An embedded node starts with every process of its application, and most of these are never asked
anything. So this code, with aiohttp, is imported when it is first used. The rules that a node needs
as a member or as master are never loaded late, because by then an upgrade of the application may
have replaced the files. For the same reason, nothing is loaded from the files of another release.

This is the only module through which `Node` reaches that code. An import contract checks that.
"""

from __future__ import annotations

import sys
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING

import peerupgrade
from peerupgrade.errors import UnavailableError

if TYPE_CHECKING:
    from peerupgrade.api.server import HttpServer
    from peerupgrade.runtime.operators.notifier import Notifier
    from peerupgrade.runtime.operators.operations import Operations


def operations_class() -> type[Operations]:
    """Import the operators' class; raise `UnavailableError` if the installation has changed."""
    _load("peerupgrade.runtime.operators.operations")
    from peerupgrade.runtime.operators.operations import Operations

    return Operations


def notifier_class() -> type[Notifier]:
    """Import the notifier's class; raise `UnavailableError` if the installation has changed."""
    _load("peerupgrade.runtime.operators.notifier")
    from peerupgrade.runtime.operators.notifier import Notifier

    return Notifier


def server_class() -> type[HttpServer]:
    """Import the HTTP server's class; raise `UnavailableError` if the installation has changed.

    The first call takes a few tenths of a second, so an application makes it in a thread.
    """
    _load("peerupgrade.runtime.operators.operations")
    _load("peerupgrade.api.server")
    from peerupgrade.api.server import HttpServer

    return HttpServer


def _load(name: str) -> None:
    if name in sys.modules:
        return
    hint = "restart the program, and ask another node until then"
    if _is_replaced():
        raise UnavailableError(
            f"this process runs peerupgrade {peerupgrade.__version__}, but another release has been"
            " installed since it started, so it cannot load the code that answers operators",
            hint=hint,
        )
    try:
        import_module(name)
    except ImportError as error:
        raise UnavailableError(
            f"the code that answers operators cannot be loaded ({error}); the program's files may"
            " have been removed or replaced since it started, or peerupgrade was installed with"
            " --no-deps",
            hint=hint,
        ) from error


def _is_replaced() -> bool:
    """Return True if the package's files now belong to another release than the running one."""
    from importlib.metadata import distributions  # slow to import, and rarely needed

    # A bundled or vendored package has no metadata beside it; the import shows whether it works.
    beside = [str(Path(peerupgrade.__file__ or "").parent.parent)]
    try:
        installed = {found.version for found in distributions(name="peerupgrade", path=beside)}
    except FileNotFoundError:  # pip is installing a release, or was interrupted
        return True
    return bool(installed) and peerupgrade.__version__ not in installed
