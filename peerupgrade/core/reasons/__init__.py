"""Reasons why an upgrade has not finished, each with its evidence and remedy.

Each function creates one kind of reason. Which ones apply is decided elsewhere: for a raise in
`raising/blockers`, for a rollout and for a single node in `explain`.
"""

from __future__ import annotations

from collections.abc import Iterator

from peerupgrade.core.reasons.cluster_reasons import ClusterCode
from peerupgrade.core.reasons.codes import Code
from peerupgrade.core.reasons.data_reasons import DataCode
from peerupgrade.core.reasons.member_reasons import MemberCode
from peerupgrade.core.reasons.node_reasons import NodeCode
from peerupgrade.core.reasons.rollout_reasons import RolloutCode


def every_code() -> Iterator[Code]:
    """Return all kinds of reasons, in the order of the reference."""
    for kind in (MemberCode, ClusterCode, NodeCode, DataCode, RolloutCode):
        yield from kind
