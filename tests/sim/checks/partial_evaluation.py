"""Checks that a node skips only those parts of its work that would have done nothing.

After each input, `NodeCore` evaluates only the parts whose declared dependencies (`depends_on`)
have changed. The simulator evaluates the skipped parts, too. If one of them has an effect or
changes its state, its declaration is incomplete.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import fields
from functools import cache
from operator import attrgetter
from typing import Any

from peerupgrade.core.node import NodeCore, Part
from tests.sim.checks.judging import ViolationError

# For each part, the objects that it can change without returning an effect.
_STATE_OF: Mapping[str, Callable[[NodeCore], tuple[Any, ...]]] = {
    "duties": lambda node: (
        *(node.mastership, node.master.quarantine),
        *(node.preparation, node.node_upgrade, node.converter),
        *((node.judgement,) if node.checks else ()),
    ),
    "gossip": lambda node: (node.gossip, node.heartbeat) if node.gossip else (),
}


@cache
def _reader(kind: Any) -> Callable[[object], object]:
    """Return a function that reads all fields of an instance of the dataclass `kind`."""
    return attrgetter(*(field.name for field in fields(kind)))


def evaluate_anyway(node: NodeCore, part: Part, now: float) -> None:
    """Evaluate a part that the node has left out; raise `ViolationError` if that does anything."""
    components = [
        (_reader(component.__class__), component) for component in _STATE_OF[part.name](node)
    ]
    before = [read(component) for read, component in components]
    effects = part.evaluate(node, now)
    if effects or before != [read(component) for read, component in components]:
        missed = ", ".join(map(str, effects)) or "a change of its state"
        raise ViolationError(
            f"the part {part.name!r} of {node.config.id} depends on more than it declares,"
            f" and has missed {missed}"
        )
