"""Finds the member that should be master, because it has master jobs that this master lacks.

Members are ranked by the number of their jobs, and then by their release. The role only ever moves
to a higher rank, so two nodes with different jobs do not pass it back and forth. An upgrade comes
first: the role does not move to a member that would have to give it up for a hook or a rollout.
"""

from __future__ import annotations

from peerupgrade.core.data.progress import due_hooks, members_with_hooks
from peerupgrade.core.liveness.verdicts import Liveness
from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Member
from peerupgrade.core.model.service import runnable_jobs
from peerupgrade.core.model.snapshot import Snapshot, is_formed
from peerupgrade.core.model.versions import Version
from peerupgrade.core.rollout.order import next_members


def successor_for_jobs(snapshot: Snapshot, now_ms: int, liveness: Liveness) -> str:
    """Return the member to which the master should hand its role; "" if it should keep it."""
    offers = groups.grouped(snapshot, _offer)
    if not offers or not is_formed(snapshot) or not snapshot.verified:
        return ""
    master = snapshot.members.get(snapshot.record.master)
    own = _offer(master) if master is not None else None
    better = [offer for offer in offers if own is None or (offer > own and offer[2] != own[2])]
    if not better:
        return ""
    going_down = {member.id for member in next_members(snapshot, now_ms, liveness)}
    if snapshot.record.rollout is not None:
        going_down |= {turn.node for turn in snapshot.record.rollout.turns}
    hooks = due_hooks(snapshot)
    able = set(members_with_hooks(snapshot, hooks)) if hooks else set()
    for offer in sorted(better, reverse=True):
        names = (offers[offer] & able if able else offers[offer]) - going_down
        if alive := sorted(filter(liveness.is_alive, names)):
            return alive[snapshot.record.epoch % len(alive)]  # another one, if the last has failed
    return ""


def _offer(member: Member) -> tuple[int, Version, tuple[str, ...]] | None:
    """Return the rank of a member, followed by its jobs; None if it could run none now."""
    jobs = runnable_jobs(member)
    return (len(jobs), member.installed, jobs) if jobs else None
