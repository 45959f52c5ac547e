"""Reasons why an upgrade has not finished, each with its evidence and remedy.

Each kind of reason is one function with `@reason`; a plain function describes another case of such
a kind. Which reasons apply is decided elsewhere: for a raise in `raising/blockers`, for a rollout
and for a single node in `explain`.
"""

from __future__ import annotations

from typing import Any

from peerupgrade.core.reasons import (
    cluster_reasons,
    data_reasons,
    evidence_reasons,
    member_reasons,
    migration_reasons,
    node_reasons,
    rollout_reasons,
)
from peerupgrade.core.reasons.codes import Code, Reason


def every_code() -> dict[Code, Reason[..., Any]]:
    """Return all kinds of blockers by their code, in the order of the guide's table."""
    modules = (
        member_reasons,
        evidence_reasons,
        cluster_reasons,
        node_reasons,
        data_reasons,
        migration_reasons,
        rollout_reasons,
    )
    names = (value for module in modules for value in vars(module).values())
    return {value.code: value for value in names if isinstance(value, Reason)}
