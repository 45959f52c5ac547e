"""The events and lines of output that a node keeps, even before its HTTP interface is loaded."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeEvent:
    """Something that happened on a node, as listed in its event stream.

    `revision` is the number of the newest change to the cluster's state that the node knew then.
    `event` and `detail` are for programs, and `sentence` says the same to people.
    """

    at_ms: int
    node: str
    event: str
    detail: str
    revision: int
    sentence: str = ""


@dataclass(frozen=True, slots=True)
class OutputLine:
    """A line printed by the agent's program, or by a command of an upgrade step.

    Attributes:
        id: The time of the line in microseconds since 1970, made unique and ascending.
        source: `program`, or the name of the setting whose command printed the line.
        text: The line, with secrets masked.
    """

    id: int
    source: str
    text: str
