"""Names an unguarded request for the counts of the bake time, in all web frameworks."""

from __future__ import annotations

from collections.abc import Collection, Container

# Django sets this key in the scope of an unguarded request, for an ASGI middleware around it.
NO_WORK = "peerupgrade.no_work"


def unguarded_route(template: str | None, path: str, unguarded: Container[str]) -> str | None:
    """Return the name under which an unguarded request is counted; None if it has none.

    A path that the author has listed holds no secret. It also tells a readiness probe from a
    liveness probe, if one route serves both.
    """
    return path if isinstance(unguarded, Collection) and path in unguarded else template
