"""Lets the ordinary tests of an application use its own node, with any test runner."""

from __future__ import annotations

from contextlib import AbstractContextManager
from dataclasses import replace

from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConfigError, VersionError
from peerupgrade.runtime.life.standalone import Standalone
from peerupgrade.runtime.node import Node, internals_of


def stand_alone(node: Node) -> None:
    """Give the setting `standalone` to a node that the application has already created.

    A node that runs in a thread leaves its cluster, and is started again.

    Raises:
        ConfigError: The node runs in the application's event loop.
    """
    if node.settings.standalone:
        return
    was_running = node.is_running
    node.stop_thread()
    node.settings = replace(node.settings, standalone=True)
    if was_running:
        node.start_in_thread()


def acting_at(node: Node, version: str) -> AbstractContextManager[None]:
    """Close the gates of all versions after `version` during a `with` block.

    This applies to all threads and tasks. Guards yield that version, and collections write its
    format. No callback or hook is run, and an operation that has begun keeps its version.

    Args:
        node: A standalone node, which need not be started.
        version: A version, or the name of a change. "0" stands before the first change.

    Raises:
        VersionError: There is no such version, or the installed release does not support it.
        ConfigError: The node is not standalone.
    """
    wanted, standalone = node.scheme.parse(version), internals_of(node).mode
    if not isinstance(standalone, Standalone):
        raise ConfigError(
            "acting_at needs a standalone node, because any other one follows its cluster",
            hint="call peerupgrade.testing.stand_alone(node) first, or give it standalone=True",
        )
    if not standalone.lowest <= wanted <= standalone.installed:
        raise VersionError(
            f"this release cannot act at {wanted}",
            hint=f"give a version from {standalone.lowest} to {standalone.installed}",
        )
    return _Pin(standalone, wanted)


class _Pin(AbstractContextManager[None]):
    # `contextmanager` would also make a decorator, which has no effect on an `async def` test.

    def __init__(self, standalone: Standalone, version: Version) -> None:
        self._standalone, self._version = standalone, version
        self._outer: list[Version | None] = []

    def __enter__(self) -> None:
        self._outer.append(self._standalone.pinned)
        self._standalone.pinned = self._version

    def __exit__(self, *_error: object) -> None:
        self._standalone.pinned = self._outer.pop()
