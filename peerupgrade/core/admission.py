"""The rule that decides from a node's versions whether it may join the cluster.

The store, plans and forecasts all follow it. `adapters/redis/lua/admit.lua` implements the same
rule inside Redis; the contract tests compare the two.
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
    """The membership that a node gets, or None if it is refused, and the rule against serving."""

    rule: str
    membership: MembershipState | None


def decide_admission(
    record: ClusterRecord | None,
    installed: Version,
    lowest: Version,
    *,
    is_member: bool,
    lacks_format: bool = False,
) -> Admission:
    """Decide from its installed and lowest supported version whether a node may join and serve.

    `record` is None if the first node has yet to create it. A node that `is_member` already is
    never refused, but must wait on standby if its new versions do not fit. `lacks_format` is the
    result of `reason_to_refuse` in `core/data/readers.py`.
    """
    rule = _violated_rule(record, installed, lowest)
    # The release could otherwise replace the last one that can read these documents (R88).
    if lacks_format and not rule:  # mutant: R88 admission
        rule = Rule.FORMAT_MISSING
    if not rule:
        return Admission(rule, MembershipState.SERVING)
    # R31: the versions of a member are always recorded, so it is not refused like a new node.
    stands_by = is_member or rule in WAITING_RULES  # mutant: R31, R25
    # As a member, the previous release makes the master withdraw the raise, and can be that master
    # itself (R59). But in a probation, the next version is in use already.
    if rule == Rule.INSTALLED_BELOW_FLOOR and record is not None:  # mutant: R59
        stands_by |= record.probation is None
    return Admission(rule, MembershipState.STANDBY if stands_by else None)


def violated_level_rule(level: int, lowest: int, highest: int) -> str:
    """Return the rule that refuses a release of peerupgrade as incompatible; "" if none does.

    The protocol between nodes has numbered levels, and the release speaks those from `lowest` to
    `highest`. It must speak the cluster's `level` and also the one before, which members may still
    use (R36).
    """
    # The release could become master, and would ignore the parts of the record that it does not
    # know.
    if highest < level:  # mutant: R36
        return Rule.LEVEL_TOO_LOW
    # Members switch to a new level one by one, so some may still use the level before.
    return Rule.LEVEL_TOO_HIGH if lowest > max(LOWEST_LEVEL, level - 1) else ""  # mutant: R36b


def _violated_rule(record: ClusterRecord | None, installed: Version, lowest: Version) -> str:
    if not has_formed(record):
        return Rule.FORMING
    # The cluster already behaves as a version that this release does not know.
    if installed < record.acting:  # mutant: R4
        return Rule.INSTALLED_BELOW_ACTING
    if installed < record.floor:
        return Rule.INSTALLED_BELOW_FLOOR
    if lowest > record.acting:
        return Rule.LOWEST_ABOVE_ACTING
    if lowest > record.data:  # mutant: R14
        return Rule.LOWEST_ABOVE_DATA  # it could not read the oldest documents (R14)
    if record.downgraded_from is not None and installed < record.downgraded_from:  # mutant: R13d
        # Other members may still operate at the newer version (R13), or convert its data (R89).
        return Rule.DOWNGRADE_UNCONFIRMED
    return ""
