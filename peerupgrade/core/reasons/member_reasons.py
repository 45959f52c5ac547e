"""The blockers of an upgrade that concern one member: its versions, its reports, its program."""

from __future__ import annotations

from collections.abc import Sequence

from peerupgrade.core.model.member import (
    HealthState,
    Member,
    StoppedNode,
    health_text,
)
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, Repartition
from peerupgrade.core.model.versions import Version
from peerupgrade.core.reasons.codes import Blocker, Code, Offer, Trait, reason

ABORT_ROLLBACK = "upgrade abort --rollback"


def _missing(code: Code, name: str, since_ms: int, predicate: str) -> Blocker:
    """Return a blocker about a member that is not responding, and may be gone for good.

    Its text is the name followed by `predicate`. The remedy is to start or exclude the member.
    """
    evidence = f"{name} {predicate}"
    return Blocker(code, name, since_ms, evidence, f"start {name} again", may_be_gone=True)


@reason("Upgrade it, or exclude it.", Trait.MEMBER | Trait.IN_ROLLOUT | Trait.EXPECTED)
def older_version(
    member: Member,
    highest: Version,
    since_ms: int,
    not_rolled_back: Sequence[str] = (),
    *,
    was_downgraded: bool = False,
    removal: str = "",
    holders: str = "",
) -> Blocker:
    """A member still has an older release.

    `highest` is the newest version that any member has. The remedy depends on the cause. After a
    rollback, `not_rolled_back` names the members that were left at the newer release.
    `was_downgraded` says that this member got its release from a downgrade that has not reached all
    others. If the newest version was given up, `removal` is the command that removes it from the
    `holders`.
    """
    action = f"install {highest} on {member.id}"
    if removal:
        action = (
            f"{highest} was given up; to remove it from {holders}: peerupgrade {removal}; or roll"
            " out a release that works: peerupgrade upgrade start VERSION"
        )
    if not_rolled_back:
        action = (
            "roll out a release that works: peerupgrade upgrade start VERSION; the last rollback"
            f" has left out {names_in_prose(not_rolled_back)}"
        )
    if was_downgraded and not removal:
        action = (
            f"install one version everywhere: peerupgrade rollback {member.installed}; or:"
            f" peerupgrade upgrade start {highest}"
        )
    if member.ephemeral and not removal:
        action = "let the platform finish its deploy, which must include workers and cron jobs"
    return Blocker(
        older_version.code,
        member.id,
        since_ms,
        f"{member.id} has {member.installed} installed, but the newest version is {highest}",
        action,
        may_be_gone=not (not_rolled_back or was_downgraded or removal),
        offers=Offer.ROLLBACK if removal == ABORT_ROLLBACK and not member.ephemeral else Offer.NONE,
    )


@reason("Follow its own reason: `peerupgrade why --node NAME`.", Trait.IN_ROLLOUT | Trait.PASSING)
def suspended(name: str, evidence: str, remedy: str, since_ms: int) -> Blocker:
    """The node has suspended itself."""
    return Blocker(suspended.code, name, since_ms, evidence, remedy)


def below_acting(record: ClusterRecord, member: Member) -> Blocker:
    """Return the blocker for a member whose release is older than the acting version."""
    action = f"install {record.acting} or newer on {member.id}"
    if member.ephemeral:
        action = f"let the platform replace it by a container with {record.acting} or newer"
    return Blocker(
        suspended.code,
        member.id,
        member.changed_at_ms,
        f"{member.id} does not operate: it has {member.installed} installed, and the cluster acts"
        f" at {record.acting}",
        action,
        may_be_gone=True,
    )


@reason("Install the version that comes in between.", Trait.MEMBER)
def too_new(record: FormedRecord, member: Member) -> Blocker:
    """The installed version cannot work at the acting version."""
    oldest = min(record.acting, record.data)
    return Blocker(
        too_new.code,
        member.id,
        member.changed_at_ms,
        f"{member.id} supports {member.lowest} and newer; the cluster acts at {record.acting} and"
        f" its data is at {record.data}",
        f"install a version on {member.id} that still supports {oldest}",
    )


@reason("Upgrade that member.", Trait.MEMBER)
def lowest_supported(member: Member, target: Version) -> Blocker:
    """A member does not support the version that the cluster would rise to."""
    return Blocker(
        lowest_supported.code,
        member.id,
        member.changed_at_ms,
        f"{member.id} supports {member.lowest} and newer, the next version is {target}",
        f"install {member.lowest} or newer on every node, or an older version on {member.id}",
    )


@reason("Start it again.", Trait.MEMBER | Trait.PASSING)
def away(member: Member, acting: Version | None = None) -> Blocker:
    """A member has reported that it does not serve (R19, R26).

    If `acting` is given and the member's release is older, the remedy is to start the member with a
    newer release.
    """
    predicate = "is away: it is a member that does not serve"
    if acting is None or member.installed >= acting:
        return _missing(away.code, member.id, member.changed_at_ms, predicate)
    evidence = f"{member.id} {predicate}, and its release {member.installed} can no longer join"
    remedy = f"start {member.id} with {acting} or newer"
    return Blocker(away.code, member.id, member.changed_at_ms, evidence, remedy, may_be_gone=True)


@reason("Wait, start it again, or exclude it.", Trait.IN_PROGRESS)
def expected_back(node: StoppedNode, now_ms: int) -> Blocker:
    """A node was stopped with another release less than five minutes ago, and may return (R70)."""
    left_s = -(-(node.expected_until_ms - now_ms) // 1000)
    return Blocker(
        expected_back.code,
        node.id,
        node.at_ms,
        f"{node.id} was stopped with {node.installed} installed, and is expected back; the cluster"
        f" waits for it for another {left_s} s",
        f"wait, or start {node.id} again; or, if its program has stopped, too, and will not"
        f" return with {node.installed}: peerupgrade exclude {node.id} --reason retired",
    )


@reason(
    "Restart it, or exclude it.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def unresponsive(record: ClusterRecord, member: Member) -> Blocker:
    """A member is down, or has not acknowledged the new floor (R19). Screens say `unreachable`.

    All members must know that the floor was lifted before the acting version rises.
    """
    predicate = f"has not acknowledged that {record.floor} is next"
    return _missing(unresponsive.code, member.id, record.floor_at_ms, predicate)


def not_informed(change: Repartition, member: Member) -> Blocker:
    """Return the blocker for a member yet to acknowledge a new number of data partitions."""
    predicate = f"has not acknowledged that the shared data gets {change.to} partitions"
    return _missing(unresponsive.code, member.id, change.at_ms, predicate)


@reason(
    "Wait; restart it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_withdrawn(record: ClusterRecord, member: Member) -> Blocker:
    """A member may still show the provisional behaviour of a version that was taken back (R37).

    The probation was cancelled, and this member has not confirmed that it has turned the behaviour
    off.
    """
    predicate = f"has not confirmed that the provisional behaviour of {record.floor} is over"
    return _missing(not_withdrawn.code, member.id, 0, predicate)  # the time is not recorded


def unreachable(name: str, since_ms: int) -> Blocker:
    """Return the blocker for a member that is down."""
    return _missing(unresponsive.code, name, since_ms, "is unreachable")


@reason(
    "Wait; restart it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_confirmed(record: ClusterRecord, member: Member) -> Blocker:
    """A member does not operate at the acting version yet (R13)."""
    # A node that returns from its upgrade without a restart is admitted again, but does not join.
    admitted_ms = member.changed_at_ms if member.operating is None else member.joined_at_ms
    return Blocker(
        not_confirmed.code,
        member.id,
        max(record.raised_at_ms, admitted_ms),
        f"{member.id} has not confirmed that it operates at {record.acting}",
        f"check {member.id}: start it again",
        may_be_gone=True,
    )


@reason(
    "Wait for its end; name requests that last long in `unguarded`.",
    Trait.MEMBER | Trait.PASSING,
)
def still_running(record: ClusterRecord, member: Member, since_ms: int) -> Blocker:
    """An operation that began at the previous version has not ended (R15)."""
    operation = member.obstacle_detail
    return Blocker(
        still_running.code,
        member.id,
        since_ms,
        f"{operation}, holds back the switch to {record.acting}",
        "wait for its end. If requests like it last long, name their path in `unguarded`, and guard"
        " each message that they send",
    )


@reason("Upgrade the remaining nodes, or undo the revision.", Trait.MEMBER)
def contracted_early(record: ClusterRecord, member: Member) -> Blocker:
    """Something was removed from a database by hand, before the cluster was ready for it."""
    revision = member.obstacle_detail
    return Blocker(
        contracted_early.code,
        member.id,
        0,
        f"the contraction {revision} was applied before its time: the cluster acts at"
        f" {record.acting}, and programs may miss what it has removed",
        "upgrade the remaining nodes now, or undo it with: alembic downgrade",
    )


@reason("Wait; it holds no upgrade back.", Trait.IN_PROGRESS)
def contraction_due(member: Member) -> Blocker:
    """A database keeps old columns or tables for a while."""
    action = "wait; to keep the old data longer: peerupgrade hold"
    return Blocker(contraction_due.code, "", 0, member.obstacle_detail, action)


@reason("Wait, or look at the application's log.", Trait.MEMBER)
def still_starting(member: Member) -> Blocker:
    """The `before` hooks have run for an application that is still in its startup (R68)."""
    return Blocker(
        still_starting.code,
        member.id,
        member.joined_at_ms,
        f"the application of {member.id} has not finished its startup",
        "wait, or look at its log. If it waits for the new version, let it call node.wait_settled",
        advises_waiting=True,
    )


@reason("Fix what it names; it is tried again.")
def contraction_stuck(member: Member) -> Blocker:
    """Old columns or tables cannot be removed, for example because a model still maps them."""
    action = "fix the cause; it is tried again, and holds no upgrade back"
    return Blocker(contraction_stuck.code, "", member.changed_at_ms, member.obstacle_detail, action)


@reason("Fix the callback; it is tried again.", Trait.MEMBER)
def callback_failed(name: str, acting: Version | None, failure: str, since_ms: int) -> Blocker:
    """A callback of a member failed, so it could not switch."""
    return Blocker(
        callback_failed.code,
        name,
        since_ms,
        f"{name} could not switch to {acting}: {failure}",
        f"fix what its callback reports on {name}; the node tries again by itself",
    )


@reason(
    "Wait; restart or exclude it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_attached(member: Member, since_ms: int, waiting: Sequence[str] = ()) -> Blocker:
    """A member has not sent its saved state to a store that may have lost writes (R16)."""
    predicate = "has not reported its persisted state since the store changed"
    if waiting:
        predicate += f", so {names_in_prose(waiting)} cannot serve"
    return _missing(not_attached.code, member.id, since_ms, predicate)


@reason(
    "Read the output that is shown; install a working release.",
    Trait.MEMBER | Trait.PASSING,
)
def program_unhealthy(member: Member) -> Blocker:
    """The program of a member does not run, or is not healthy (R33)."""
    assert member.health is not None
    remedy = f"fix the program or its release on {member.id}"
    turn = member.turn_progress
    is_starting, offers = member.health.state is HealthState.UNKNOWN, Offer.NONE
    if is_starting:
        remedy = f"wait: a program counts as started after it has run for a while; or {remedy}"
    elif turn is not None and turn.before < turn.version == member.installed:
        is_active = member.operating == member.installed
        goal = "the version before" if is_active else "the last good release"
        remedy += (
            f"; or return to {goal}: peerupgrade {'rollback' if is_active else ABORT_ROLLBACK}"
        )
        offers = Offer.NONE if is_active else Offer.ROLLBACK
    elif member.operating is not None and member.operating < member.installed:
        remedy += (
            "; if only its probe is wrong, correct or remove that, and restart the node; to go"
            f" back: peerupgrade hold --reason rollback, install {member.operating} on all nodes"
            " again, and then: peerupgrade release"
        )
    return Blocker(
        program_unhealthy.code,
        member.id,
        member.health_since_ms or member.changed_at_ms,
        f"the program of {member.id} {health_text(member.health)}",
        remedy,
        advises_waiting=is_starting,
        offers=offers,
    )
