"""Finds the hosts on which a rollout would not notice that its release is broken.

Theory of operation: a rollout judges a release by what its hosts report. A host that restarts its
program and cannot see the result reports success for every release, so a broken one would replace
the working one everywhere. An upgrade of such a host is therefore refused before it begins.
Rollbacks and tasks never are, because they may be what ends an outage.

Each reason for which a host can be blind is one row of `CAUSES`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import NamedTuple

from peerupgrade.core.model.evidence import sees_only_redirects
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import Refusal, fix
from peerupgrade.core.reasons.evidence_reasons import AVOID_REDIRECT


class Cause(NamedTuple):
    """One reason for which a host is blind.

    Attributes:
        problem: Completes the sentence "Nothing could show that 2.0 works on n1, because ...".
        remedy: What to change in the settings of the host's agent.
    """

    applies_to: Callable[[Member], bool]
    problem: str
    remedy: str


def _has_no_probe(member: Member) -> bool:
    return member.relies_on_probes and member.health is None


def _probes_miss(member: Member) -> bool:
    return member.process.probes_miss


CAUSES = (
    Cause(
        _has_no_probe,
        "the program is restarted without a probe or a verify step",
        "set health_url, health_address, health_command or verify_command",
    ),
    Cause(sees_only_redirects, "the probes get only a redirect to another origin", AVOID_REDIRECT),
    Cause(
        _probes_miss,
        "no probe reaches a new release before it takes over the sockets of run_listen",
        "set health_url or health_address to a port of run_listen, or name its Unix socket in"
        " health_command",
    ),
)


def blind_refusal(members: Collection[Member], version: Version) -> Refusal | None:
    """Return the error for an upgrade of these members; None unless some of them are blind."""
    for cause in CAUSES:
        if names := [member.id for member in members if cause.applies_to(member)]:
            return Refusal(
                f"nothing could show that {version} works on {names_in_prose(names)}, because"
                f" {cause.problem}",
                Rule.BLIND,
                fix(f"{cause.remedy}; then restart the agent of {{nodes}}", *names),
            )
    return None
