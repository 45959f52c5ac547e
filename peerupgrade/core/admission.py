"""Admission by version: one rule for the store, plans and forecasts.

`adapters/redis/lua/admit.lua` implements the same rule inside Redis; the contract suite compares
the two.
"""

from __future__ import annotations

from msgspec import Struct

from peerupgrade.core.model.levels import LOWEST_LEVEL
from peerupgrade.core.model.member import MembershipState
from peerupgrade.core.model.record import ClusterRecord, has_formed
from peerupgrade.core.model.rules import Rule
from peerupgrade.core.model.versions import Version

# These rules stop applying by themselves, so even a new node waits on standby.
WAITING_RULES = (Rule.FORMING, Rule.DOWNGRADE_UNCONFIRMED)


class Admission(Struct, frozen=True):
    """Result of a request for admission.

    Attributes:
        rule: that prevents the node from serving; "" if none does.
        membership: its membership state; None: it is not admitted.
    """

    rule: str
    membership: MembershipState | None


def decide_admission(
    record: ClusterRecord | None, installed: Version, lowest: Version, *, is_member: bool
) -> Admission:
    """Decide about admission by the versions alone.

    Args:
        record: of the cluster; None: the first node creates it.
        installed: version on the node.
        lowest: the lowest version that it supports.
        is_member: whether it is registered already, with other versions.
    """
    rule = _violated_rule(record, installed, lowest)
    if not rule:
        return Admission(rule, MembershipState.SERVING)
    # R31: the versions of a member are always recorded, so it is not refused like a new node.
    stands_by = is_member or rule in WAITING_RULES  # mutant: R31, R25
    return Admission(rule, MembershipState.STANDBY if stands_by else None)


def violated_level_rule(level: int, lowest: int, highest: int) -> str:
    """Return the rule that keeps a release out (R36); "" if none does.

    Args:
        level: of the cluster; members may still use the one before it.
        lowest: lowest level that the release speaks.
        highest: highest level that it speaks.
    """
    if highest < level:  # mutant: R36
        return Rule.LEVEL_TOO_LOW
    return Rule.LEVEL_TOO_HIGH if lowest > max(LOWEST_LEVEL, level - 1) else ""  # mutant: R36b


def _violated_rule(record: ClusterRecord | None, installed: Version, lowest: Version) -> str:
    if not has_formed(record):
        return Rule.FORMING
    if installed < record.acting:  # mutant: R4
        return Rule.INSTALLED_BELOW_ACTING
    if installed < record.floor:
        return Rule.INSTALLED_BELOW_FLOOR
    if lowest > record.acting:
        return Rule.LOWEST_ABOVE_ACTING
    if lowest > record.data:  # mutant: R14
        return Rule.LOWEST_ABOVE_DATA  # R14
    if record.downgraded_from is not None and installed < record.downgraded_from:  # mutant: R13d
        return Rule.DOWNGRADE_UNCONFIRMED  # R13
    return ""
