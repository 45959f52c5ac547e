"""Test an upgrade before it happens: whole nodes in one process, in virtual time.

    async def test_old_nodes_read_what_new_ones_write(cluster):
        await cluster.start("n1", "1.0")
        await cluster.start("n2", "1.0")
        await cluster.install("n1", "2.0")
        assert cluster.nodes["n1"].operating == "1.0"

`cluster` is a pytest fixture that comes with the package; such a test needs no other plug-in, no
server and no waiting. `rolling` tries random orders of upgrades, crashes and operations by itself.

The ordinary tests of an application need no cluster: see `stand_alone` and `acting_at`.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from peerupgrade.testing.environments import Installed
    from peerupgrade.testing.local_cluster import Cluster, Release
    from peerupgrade.testing.standalone import acting_at, stand_alone
    from peerupgrade.testing.upgrades import rolling
    from peerupgrade.testing.virtual_time import VirtualTimeLoop

__all__ = [
    "Cluster",
    "Installed",
    "Release",
    "VirtualTimeLoop",
    "acting_at",
    "rolling",
    "stand_alone",
]

_HOMES = {
    "Cluster": "local_cluster",
    "Installed": "environments",
    "Release": "local_cluster",
    "VirtualTimeLoop": "virtual_time",
    "acting_at": "standalone",
    "rolling": "upgrades",
    "stand_alone": "standalone",
}


def __getattr__(name: str) -> Any:
    # pytest imports this package in every project, for the plug-in.
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)
