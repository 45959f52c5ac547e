"""What the store knows about whether a member serves its clients.

Several of these facts can hold at once. `core/liveness/conditions.py` makes one condition of them
and of the verdict on the member's node, because a node that was killed still looks as it did here.
"""

from __future__ import annotations

from peerupgrade.core.model.member import (
    HealthState,
    Member,
    MembershipState,
    fails_probes,
    is_healthy,
)
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnState, TurnStep
from peerupgrade.core.model.versions import Version


def is_unconfirmed(record: ClusterRecord, member: Member) -> bool:
    """True unless the member is in service and has reported switching to the acting version.

    The store limits how many members may be down at once, and counts these members as down; see
    `is_down` in `_prelude.lua`.
    """
    is_in_service = member.membership is MembershipState.SERVING
    return not is_in_service or member.operating_revision < record.raised_revision


def has_operated(member: Member) -> bool:
    """True if the member is in service and past its start, so that it serves even unconfirmed."""
    has_run = member.operating is not None or bool(member.failure)
    return has_run and member.membership is MembershipState.SERVING


def is_unhealthy(member: Member) -> bool:
    """True if the program is known to be unhealthy."""
    return member.health is not None and member.health.state is HealthState.UNHEALTHY


def is_in_doubt(member: Member) -> bool:
    """True if the program is not known to be healthy, or has failed its latest probe.

    It takes several failed probes to make a program unhealthy, which can be longer than a soak
    time. A rollout must not move on meanwhile, but one failed probe changes nothing else.
    """
    # mutant: R64 doubt
    return not is_healthy(member.health) or bool(member.health and member.health.note)


def is_broken(member: Member) -> bool:
    """True if the program is unhealthy or gets no work, so that stopping it costs nothing."""
    return is_unhealthy(member) or is_drained(member)


def fails_requests(member: Member) -> bool:
    """True if most requests to the member fail (R69). Those of an observer never count."""
    return member.process.failed > 0 and not member.observes


def has_failed_verify(member: Member) -> bool:
    """True if the member still has a release whose verify step has failed on it."""
    progress = member.turn_progress
    if progress is None or not progress.verify_failure:
        return False
    return member.installed.is_same_build(progress.version)  # else it was replaced by hand


def is_failing(member: Member) -> bool:
    """True if the program fails its probes, its checks, its verify step or most requests."""
    return is_unhealthy(member) or fails_requests(member) or has_failed_verify(member)


def fails_with(release: Version, member: Member) -> bool:
    """True if this release has not started on the member, or its program fails there."""
    turn = member.turn_progress
    if turn and turn.version == release and turn.state is TurnState.FAILED:
        return turn.step in (TurnStep.RESTART, TurnStep.VERIFY, TurnStep.RETURN)
    return member.installed == release and is_failing(member)


def fails_after_return_to(release: Version, member: Member) -> bool:
    """True if a rollback or a downgrade has given the member this release, and it fails there."""
    turn = member.turn_progress
    went_back = turn and turn.version == release and (turn.is_restoring or turn.before > release)
    return bool(went_back) and fails_with(release, member)


def failure_text(member: Member) -> str:
    """Complete a sentence about a member whose program fails."""
    if fails_requests(member):
        return f"has failed {member.process.failed} of {member.process.answered} requests"
    if is_unhealthy(member):
        return "is unhealthy"
    return f"has failed its {'verify step' if has_failed_verify(member) else 'latest probe'}"


def serves_nobody(member: Member) -> bool:
    """True if the program is broken in a way that leaves it of no use to its clients.

    A program that has only failed a check, such as its error rate, may still serve most of them.
    """
    return fails_probes(member.health) or is_drained(member) or fails_requests(member)


def holds_acting_version(member: Member) -> bool:
    """True if a raise needs this member's program healthy, and that is not known to be so (R33)."""
    return member.health is not None and member.health.required and not is_healthy(member.health)


def is_drained(member: Member) -> bool:
    """True if work was withdrawn from the member for an upgrade, and not yet given back."""
    # A failed undrain step counts, too, or the next node could go down beside this one.
    # mutant: turn undraining
    return member.turn_progress is not None and member.turn_progress.state is not TurnState.ENDED


def is_draining(member: Member) -> bool:
    """True at the drain step. The member serves until that is complete, even if the step fails."""
    return member.turn_progress is not None and member.turn_progress.step is TurnStep.DRAIN


def runnable_jobs(member: Member) -> tuple[str, ...]:
    """Return the master jobs that a member would run now if it had their locks."""
    if not member.process.jobs or member.process.is_closed or is_drained(member):
        return ()
    serves = member.membership is MembershipState.SERVING and member.operating is not None
    return member.process.jobs if serves else ()
