"""Makes a test of an upgrade fail if the program names a version that the test never reaches.

It also fails with the error of a master job, which a node would only log.
"""

from __future__ import annotations

from typing import Any

from peerupgrade.core.model.versions import Version
from peerupgrade.errors import ConflictError, StaleVersionError, SuspendedError, UnavailableError
from peerupgrade.runtime.node import Node, internals_of

# A program that follows the rules meets these during an upgrade, and repeats the operation.
ORDINARY = (ConflictError, StaleVersionError, SuspendedError, UnavailableError)


class NotReachedError(AssertionError):
    """A gate, format or hook was not tested. No order of events changes that."""


class Reach:
    """Watches the nodes of a test whose newest version is `newest`."""

    def __init__(self, newest: str) -> None:
        self._newest = newest
        self._asked: dict[Node, set[str]] = {}
        self._job_errors: list[BaseException] = []

    def watch(self, node: Node) -> None:
        """Note the gates of a node. The program might catch an error from the gate itself."""
        asked = self._asked[node] = set()
        internals_of(node).application.master_jobs.on_error = self._job_errors.append

        def is_active(version: str, **options: Any) -> bool:
            answer = Node.is_active(node, version, **options)
            asked.add(version)
            return answer

        if not node.settings.has_changes:  # a name that is not listed is an error anyway
            node.is_active = is_active  # type: ignore[method-assign]

    def check(self) -> None:
        """Raise a job's error, or `NotReachedError` for a version above the newest one."""
        for error in self._job_errors:
            if not isinstance(error, ORDINARY):
                raise error
        for node, asked in self._asked.items():
            if node.settings.has_changes:
                continue
            application, parse = internals_of(node).application, node.scheme.parse
            named: list[tuple[Version, str]] = [(parse(version), "a gate") for version in asked]
            for name, formats in application.formats.items():
                named += [(version, f"a format of {name!r}") for version in formats.versions]
            for phase, versions in application.hooks.versions.items():
                named += [(version, f"a {phase} hook") for version in versions]
            for version, what in sorted(named, reverse=True)[:1]:
                if version > parse(self._newest):
                    raise NotReachedError(
                        f"{what} names the version {version}, but the test ends at {self._newest}."
                        f' Give rolling the real versions, as in versions=("OLD", "{version}")'
                    )
