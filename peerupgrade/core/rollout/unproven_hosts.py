"""Stops an upgrade at the first host that cannot show that it runs the new release (R101).

Theory of operation: the turn of such a host ends as usual, so it keeps serving. No further turn
begins, and after a short wait the rollout pauses. It is never rolled back for this reason, because
the fault lies with the host's restart step or probes, and says nothing about the release.
"""

from __future__ import annotations

from itertools import filterfalse

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.rollout import Rollout
from peerupgrade.core.model.rollout_kinds import RolloutKind
from peerupgrade.core.model.service import is_in_doubt
from peerupgrade.core.model.snapshot import RolloutSnapshot
from peerupgrade.core.raising.acting import Decision
from peerupgrade.core.raising.hearsay import unproven_names
from peerupgrade.core.reasons.evidence_reasons import unproven_text
from peerupgrade.core.rollout.decisions import paused_by
from peerupgrade.core.rollout.members import upgraded_names

# A restart step may return before the program has ended, and the agent looks only when it probes.
_RESTARTS_WITHIN_MS = 15_000


def unproven_hosts(snapshot: RolloutSnapshot) -> list[Member]:
    """List the upgraded members that stop the rollout. Rollbacks and tasks wait for none."""
    rollout = snapshot.record.rollout
    if rollout.kind is not RolloutKind.UPGRADE or not rollout.phase.goes_forward:
        return []
    names = unproven_names(snapshot)
    return groups.by_name(snapshot, names and names & upgraded_names(snapshot))


def evidence_due_at_ms(rollout: Rollout) -> int:
    """Return when the rollout stops waiting for the evidence of the hosts that it has upgraded."""
    return rollout.turn_ended_at_ms + _RESTARTS_WITHIN_MS


def pause_for_evidence(snapshot: RolloutSnapshot, now_ms: int) -> Decision | None:
    """Return the decision to pause at a host whose evidence is overdue; or None."""
    record, rollout = snapshot.record, snapshot.record.rollout
    if rollout.pause is not None or now_ms < evidence_due_at_ms(rollout):
        return None
    # A program that fails its probes may be restarting just now. If it is not, `failures` responds.
    for host in filterfalse(is_in_doubt, unproven_hosts(snapshot)):
        return paused_by(record, rollout, host.id, unproven_text(host, host.id), now_ms)
    return None
