"""Rolling upgrades that finish by themselves: one acting version for the whole cluster.

For example:

    settings = Settings(name="a", cluster="shop", installed="2.0")
    async with Node(settings) as node:
        if node.is_active("2.0"):
            ...

PYTEST_DONT_REWRITE: without this word, pytest warns if Alembic has imported the package before it.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from peerupgrade.api.client import Client
    from peerupgrade.core.explain.node_status import NodeStatus
    from peerupgrade.core.explain.notifications import Notification
    from peerupgrade.core.model.checks import Check
    from peerupgrade.core.model.probing import Probing
    from peerupgrade.core.peers.peer import Peer
    from peerupgrade.errors import (
        ConfigError,
        ConflictError,
        DataError,
        DiskError,
        NodeError,
        NotFoundError,
        OutageError,
        PeerUpgradeError,
        ProgramError,
        RefusedError,
        StaleVersionError,
        SuspendedError,
        TimeLimitError,
        UnansweredGateError,
        UnavailableError,
        UnknownMemberError,
        VersionError,
    )
    from peerupgrade.runtime.collections.collection import Collection, Record, WriteBatch
    from peerupgrade.runtime.node import Node
    from peerupgrade.runtime.operators.operations import Operations
    from peerupgrade.runtime.program.hook_callbacks import StepContext
    from peerupgrade.runtime.program.peers import PeerUpdate
    from peerupgrade.runtime.program.turn_callbacks import BuiltInSteps, TurnContext
    from peerupgrade.settings import Settings

__version__ = "0.7.0.dev0"

__all__ = [
    "BuiltInSteps",
    "Check",
    "Client",
    "Collection",
    "ConfigError",
    "ConflictError",
    "DataError",
    "DiskError",
    "Node",
    "NodeError",
    "NodeStatus",
    "NotFoundError",
    "Notification",
    "Operations",
    "OutageError",
    "Peer",
    "PeerUpdate",
    "PeerUpgradeError",
    "Probing",
    "ProgramError",
    "Record",
    "RefusedError",
    "Settings",
    "StaleVersionError",
    "StepContext",
    "SuspendedError",
    "TimeLimitError",
    "TurnContext",
    "UnansweredGateError",
    "UnavailableError",
    "UnknownMemberError",
    "VersionError",
    "WriteBatch",
    "__version__",
]

_HOMES = {
    "BuiltInSteps": "peerupgrade.runtime.program.turn_callbacks",
    "Check": "peerupgrade.core.model.checks",
    "Client": "peerupgrade.api.client",
    "Collection": "peerupgrade.runtime.collections.collection",
    "Node": "peerupgrade.runtime.node",
    "NodeStatus": "peerupgrade.core.explain.node_status",
    "Notification": "peerupgrade.core.explain.notifications",
    "Operations": "peerupgrade.runtime.operators.operations",
    "Peer": "peerupgrade.core.peers.peer",
    "PeerUpdate": "peerupgrade.runtime.program.peers",
    "Probing": "peerupgrade.runtime.node",
    "Record": "peerupgrade.runtime.collections.collection",
    "Settings": "peerupgrade.settings",
    "StepContext": "peerupgrade.runtime.program.hook_callbacks",
    "TurnContext": "peerupgrade.runtime.program.turn_callbacks",
    "WriteBatch": "peerupgrade.runtime.collections.collection",
}


def __getattr__(name: str) -> Any:
    # Heavy dependencies are only imported when a name that needs them is used.
    if name == "testing":
        return import_module("peerupgrade.testing")
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_HOMES.get(name, "peerupgrade.errors")), name)
