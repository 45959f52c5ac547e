"""Lets the errors of a middleware count for the bake time, although it runs outside of ours."""

from __future__ import annotations

from peerupgrade.runtime.program.named_counts import SERVER_ERROR
from peerupgrade.runtime.program.work import Work

HELD = "peerupgrade.count"  # the key under which a request carries its `HeldCount`


class HeldCount:
    """Takes the place of `Work` for one request, until the outer middlewares have finished with it.

    Otherwise an error after our middleware would add a failure to a success, and never be the
    majority.
    """

    def __init__(self, work: Work, method: str, path: str) -> None:
        self._work, self._method, self._path = work, method, path
        self._inner: tuple[str | None, int, bool, int] | None = None

    def count_request(
        self,
        _method: str,
        route: str | None,
        _path: str,
        status: int,
        *,
        is_work: bool = True,
        calls: int = 1,
    ) -> None:
        """Note the answer that our middleware has seen."""
        self._inner = route, status, is_work, calls

    def finish(self, *, has_failed: bool) -> None:
        """Count the request. One that has not reached our middleware counts only if it failed."""
        if self._inner is not None or has_failed:
            route, status, is_work, calls = self._inner or (None, SERVER_ERROR, False, 1)
            if has_failed:
                status, calls = SERVER_ERROR, 1
            self._work.count_request(
                self._method, route, self._path, status, is_work=is_work, calls=calls
            )
