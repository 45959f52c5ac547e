"""Whether a member serves its clients, and if not, why.

Rollouts, decisions about the acting version and the status display all ask `service_of`, so they
cannot disagree about a member. That function sees only what the store knows. A node that was killed
still looks as it did, so callers also count the members that `core/liveness` finds unreachable.
"""

from __future__ import annotations

from enum import Enum

from peerupgrade.core.model.member import HealthState, Member, MembershipState
from peerupgrade.core.model.record import ClusterRecord
from peerupgrade.core.model.rollout import TurnState


class Service(Enum):
    """Whether a member serves its clients, or else the first reason why it does not.

    Each value completes a sentence that begins with the member's name.
    """

    AWAY = "is down"
    STANDBY = "is on standby"
    STARTING = "is starting"  # it was admitted, and does not operate yet
    SWITCHING = "has not confirmed the acting version"  # it serves, and its switch is under way
    UNHEALTHY = "is unhealthy"
    UNPROVEN = "is not known to be healthy yet"
    DRAINED = "is drained"
    SERVING = "serves"

    @property
    def is_confirmed(self) -> bool:
        """True if the node has reported that it behaves as the acting version.

        Its program may still be unhealthy, or get no work.
        """
        match self:
            case Service.AWAY | Service.STANDBY | Service.STARTING | Service.SWITCHING:
                return False
            case Service.UNHEALTHY | Service.UNPROVEN | Service.DRAINED | Service.SERVING:
                return True


def service_of(record: ClusterRecord, member: Member) -> Service:
    """Return whether a member serves its clients, or else why it does not.

    Unless the result is `SERVING`, the member counts against the limit on how many members may be
    down at the same time.
    """
    if member.membership is not MembershipState.SERVING:
        return Service.AWAY if member.membership is MembershipState.AWAY else Service.STANDBY
    if member.operating_revision < record.raised_revision:
        has_run = member.operating is not None or bool(member.failure)
        return Service.SWITCHING if has_run else Service.STARTING
    return program_service(member)


def program_service(member: Member) -> Service:
    """Return the condition of a member's program: serving, drained, unhealthy or not proven.

    A drained program gets no work because of an upgrade. "Not proven" means that it is not yet
    known to be healthy. Whether the member's node is up and has confirmed the acting version is not
    considered.
    """
    match member.health.state if member.health is not None else HealthState.HEALTHY:
        case HealthState.UNHEALTHY:
            return Service.UNHEALTHY
        case HealthState.UNKNOWN:
            return Service.UNPROVEN
        case HealthState.HEALTHY:
            return Service.DRAINED if is_drained(member) else Service.SERVING


def is_unconfirmed(record: ClusterRecord, member: Member) -> bool:
    """True unless the member is in service and has reported switching to the acting version.

    The store limits how many members may be down at once, and counts these members as down; see
    `is_down` in `_prelude.lua`.
    """
    return not service_of(record, member).is_confirmed


def is_impaired(record: ClusterRecord, member: Member) -> bool:
    """True if a member has confirmed the acting version, but its program cannot be relied on.

    Its health is then in doubt, or it is drained.
    """
    return service_of(record, member).is_confirmed and (is_in_doubt(member) or is_drained(member))


def is_unhealthy(member: Member) -> bool:
    """True if the program is known to be unhealthy."""
    return program_service(member) is Service.UNHEALTHY


def may_be_unhealthy(member: Member) -> bool:
    """True if the program is monitored, and is not known to be healthy."""
    return program_service(member) in (Service.UNHEALTHY, Service.UNPROVEN)


def is_in_doubt(member: Member) -> bool:
    """True if the program is not known to be healthy, or has failed its latest probe.

    It takes several failed probes to make a program unhealthy, which can be longer than a soak
    time. A rollout must not move on meanwhile, but one failed probe changes nothing else.
    """
    # mutant: R64 doubt
    return may_be_unhealthy(member) or (member.health is not None and bool(member.health.note))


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


def failure_text(member: Member) -> str:
    """Complete a sentence about a member whose program fails."""
    if fails_requests(member):
        return f"has failed {member.process.failed} of {member.process.answered} requests"
    return "is unhealthy" if is_unhealthy(member) else "has failed its verify step"


def serves_nobody(member: Member) -> bool:
    """True if the program is broken in a way that leaves it of no use to its clients.

    A program that has only failed a check, such as its error rate, may still serve most of them.
    """
    is_down = is_unhealthy(member) and not (member.health and member.health.by_checks)
    return is_down or is_drained(member) or fails_requests(member)


def holds_acting_version(member: Member) -> bool:
    """True if the member's program keeps the acting version from rising (R33).

    That is so if the member's settings require a healthy program before a rise, and the program is
    not known to be healthy.
    """
    return member.health is not None and member.health.required and may_be_unhealthy(member)


def is_drained(member: Member) -> bool:
    """True if work was withdrawn from the member for an upgrade, and not yet given back."""
    # mutant: turn undraining
    return member.turn_progress is not None and member.turn_progress.state is not TurnState.ENDED


def runnable_jobs(member: Member) -> tuple[str, ...]:
    """Return the master jobs that a member would run if it were master now."""
    if not member.process.jobs or member.process.is_closed or is_drained(member):
        return ()
    serves = member.membership is MembershipState.SERVING and member.operating is not None
    return member.process.jobs if serves else ()
