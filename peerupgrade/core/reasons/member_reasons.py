"""The blockers of an upgrade that concern one member: its versions, its reports, its program."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from peerupgrade.core.model import advised
from peerupgrade.core.model.levels import OLDEST_PEER
from peerupgrade.core.model.member import HealthState, Member, StoppedNode, health_text
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.notes import is_queued_job
from peerupgrade.core.model.record import ClusterRecord, FormedRecord, Repartition
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    ROLL_BACK,
    ROLL_OUT_FIX,
    If,
    Way,
    Ways,
    exclude,
    fix,
    install,
    look,
    run,
    start,
    wait,
)
from peerupgrade.core.reasons.codes import Blocker, Code, Trait, reason


def missing(code: Code, name: str, since_ms: int, predicate: str, plural: str) -> Blocker:
    """Return a blocker about a member that is not responding, and may be gone for good.

    Its text is the name followed by `predicate`, or several names followed by `plural`.
    """
    ways = (start(name), exclude(name))
    return Blocker(code, name, since_ms, f"{name} {predicate}", ways, plural=f"{{nodes}} {plural}")


def _has_not(code: Code, name: str, since_ms: int, done: str) -> Blocker:
    return missing(code, name, since_ms, f"has not {done}", f"have not {done}")


@reason("Upgrade it, or exclude it.", Trait.MEMBER | Trait.IN_ROLLOUT | Trait.EXPECTED)
def older_version(
    member: Member, highest: Version, since_ms: int, *, went_back: bool = False
) -> Blocker:
    """A member still has an older release.

    `highest` is the newest version that any member has. `went_back` says that this member got its
    release from a downgrade that has not reached all others.
    """
    name, state = member.id, f"{member.installed} installed, but the newest version is {highest}"
    ways: Ways = (install(highest, name), exclude(name))
    if member.ephemeral:
        deploy = "let the platform finish its deploy, which must include workers and cron jobs"
        ways = (install(highest, name, words=deploy),)
    elif went_back:
        ways = (run(advised.RollBack(member.installed)), run(advised.RollOut(highest)))
    evidence, plural = f"{name} has {state}", f"{{nodes}} have {state}"
    return Blocker(older_version.code, name, since_ms, evidence, ways, plural=plural)


@reason("Follow its own reason: `peerupgrade why --node NAME`.", Trait.IN_ROLLOUT | Trait.PASSING)
def suspended(name: str, evidence: str, way: Way, since_ms: int) -> Blocker:
    """The node has suspended itself."""
    return Blocker(suspended.code, name, since_ms, evidence, (way,))


def below_acting(record: ClusterRecord, member: Member) -> Blocker:
    """Return the blocker for a member whose release is older than the acting version."""
    words = f"install {record.acting} or newer on {{nodes}}"
    if member.ephemeral:
        words = f"let the platform replace {{nodes}} by a container with {record.acting} or newer"
    return Blocker(
        suspended.code,
        member.id,
        member.changed_at_ms,
        f"{member.id} does not operate: it has {member.installed} installed, and the cluster acts"
        f" at {record.acting}",
        (install(record.acting, member.id, words=words), exclude(member.id)),
        # Unlike other suspensions, this one ends only with another release or acting version.
        is_overdue=not member.ephemeral and record.downgrade is None,
    )


@reason(f"Upgrade peerupgrade on it to {OLDEST_PEER} first.", Trait.MEMBER)
def outdated_peerupgrade(member: Member, master: str) -> Blocker:
    """The member's release of peerupgrade is too old to run beside this one (R36)."""
    release = f"peerupgrade {member.release}" if member.release else "an unknown peerupgrade"
    why = f"{release}, and nothing is upgraded beside a release before {OLDEST_PEER}"
    if member.id == master:
        why += "; it is the master, so nodes with a newer peerupgrade wait, and look unreachable"
    return Blocker(
        outdated_peerupgrade.code,
        member.id,
        member.joined_at_ms,
        f"{member.id} runs {why}",
        (upgrade_peerupgrade(member.id),),
        plural=f"{{nodes}} run {why}",
    )


def upgrade_peerupgrade(*names: str) -> Way:
    """Return the remedy for members whose peerupgrade is too old to run beside this release."""
    return fix(f"upgrade peerupgrade on {{nodes}} to {OLDEST_PEER} first", *names)


@reason("Install the version that comes in between.", Trait.MEMBER)
def too_new(record: FormedRecord, member: Member) -> Blocker:
    """The installed version cannot work at the acting version."""
    rollout = record.rollout  # it would only install its release again
    is_rolled_out = rollout and rollout.phase.goes_forward and rollout.version == member.installed
    words = f"install a version on {{nodes}} that still supports {min(record.acting, record.data)}"
    return Blocker(
        too_new.code,
        member.id,
        member.changed_at_ms,
        f"{member.id} supports {member.lowest} and newer; the cluster acts at {record.acting} and"
        f" its data is at {record.data}",
        (ROLL_BACK,) if is_rolled_out else (install(record.acting, member.id, words=words),),
    )


@reason("Upgrade that member.", Trait.MEMBER)
def lowest_supported(member: Member, target: Version) -> Blocker:
    """A member does not support the version that the cluster would rise to."""
    evidence = f"{member.id} supports {member.lowest} and newer, the next version is {target}"
    ways = (
        install(member.lowest, words=f"install {member.lowest} or newer on every node"),
        install(target, member.id),
    )
    return Blocker(lowest_supported.code, member.id, member.changed_at_ms, evidence, ways)


@reason("Start it again.", Trait.MEMBER | Trait.PASSING)
def away(member: Member, acting: Version | None = None) -> Blocker:
    """A member has reported that it does not serve (R19, R26).

    If `acting` is given and the member's release is older, the remedy is to start the member with a
    newer release.
    """
    name, since_ms = member.id, member.changed_at_ms
    one = "is away: it is a member that does not serve"
    blocker = missing(
        away.code, name, since_ms, one, "are away: they are members that do not serve"
    )
    if acting is None or member.installed >= acting:
        return blocker
    way = install(acting, name, words=f"start {{nodes}} with {acting} or newer")
    blocker = blocker.noting(f"its release {member.installed} can no longer join")
    return replace(blocker, ways=(way, exclude(name)))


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
        (
            wait(),
            start(node.id),
            run(advised.Exclude(reason="retired"), node.id).only(If.STOPPED),
        ),
        plural=f"{{nodes}} were stopped with {node.installed} installed, and are expected back; the"
        f" cluster waits for them for another {left_s} s",
    )


@reason(
    "Restart it, or exclude it.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def unresponsive(record: ClusterRecord, member: Member) -> Blocker:
    """A member is down, or has not acknowledged the new floor (R19). Screens say `unreachable`.

    All members must know that the floor was lifted before the acting version rises.
    """
    done = f"acknowledged that {record.floor} is next"
    return _has_not(unresponsive.code, member.id, record.floor_at_ms, done)


def not_informed(change: Repartition, member: Member) -> Blocker:
    """Return the blocker for a member yet to acknowledge a new number of data partitions."""
    done = f"acknowledged that the shared data gets {change.to} partitions"
    return _has_not(unresponsive.code, member.id, change.at_ms, done)


@reason(
    "Wait; restart it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_withdrawn(record: ClusterRecord, member: Member) -> Blocker:
    """A member may still show the provisional behaviour of a version that was taken back (R37).

    The probation was cancelled, and this member has not confirmed that it has turned the behaviour
    off.
    """
    done = f"confirmed that the provisional behaviour of {record.floor} is over"
    return _has_not(not_withdrawn.code, member.id, 0, done)  # the time is not recorded


def unreachable(name: str, since_ms: int) -> Blocker:
    """Return the blocker for a member that is down."""
    return missing(unresponsive.code, name, since_ms, "is unreachable", "are unreachable")


@reason(
    "Wait; restart it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_confirmed(record: ClusterRecord, member: Member) -> Blocker:
    """A member does not operate at the acting version yet (R13)."""
    # A node that returns from its upgrade without a restart is admitted again, but does not join.
    admitted_ms = member.changed_at_ms if member.operating is None else member.joined_at_ms
    one = f"has not confirmed that it operates at {record.acting}"
    several = f"have not confirmed that they operate at {record.acting}"
    blocker = missing(
        not_confirmed.code, member.id, max(record.raised_at_ms, admitted_ms), one, several
    )
    return replace(
        blocker,
        ways=(start(member.id, words="check {nodes}: start {them} again"), exclude(member.id)),
    )


@reason(
    "Wait for its end; name requests that last long in `unguarded`, and split long jobs.",
    Trait.MEMBER | Trait.PASSING,
)
def still_running(record: ClusterRecord, member: Member, since_ms: int) -> Blocker:
    """An operation that began at the previous version has not ended (R15)."""
    operation = member.obstacle_detail
    evidence = f"{operation}, holds back the switch to {record.acting}"
    cure = "name the path of such requests in `unguarded`, and guard each of their messages"
    if is_queued_job(operation):
        evidence += "; new jobs already behave as that version"
        cure = "stop that job or its worker, and split such jobs into shorter ones"
    ways = (wait("wait for its end"), fix(cure).only(If.LASTS))
    return Blocker(still_running.code, member.id, since_ms, evidence, ways)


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
        (fix("upgrade the remaining nodes now"), fix("undo it with: alembic downgrade")),
    )


@reason("Wait; it holds no upgrade back.", Trait.IN_PROGRESS)
def contraction_due(member: Member) -> Blocker:
    """A database keeps old columns or tables for a while."""
    ways = (wait(), run(advised.Hold("checking")).to("keep the old data longer"))
    return Blocker(contraction_due.code, "", 0, member.obstacle_detail, ways)


@reason("Wait, or look at the application's log.", Trait.MEMBER)
def still_starting(hooks_ended_ms: int, member: Member) -> Blocker:
    """The `before` hooks have run for an application that is still in its startup (R68)."""
    evidence = f"the application of {member.id} has not finished its startup"
    ways = (
        wait(),
        look("look at its log. If it waits for the new version, let it call node.wait_settled"),
    )
    since_ms = max(member.joined_at_ms, hooks_ended_ms)  # until then, it has waited for the cluster
    return Blocker(still_starting.code, member.id, since_ms, evidence, ways)


@reason("Fix what it names; it is tried again.")
def contraction_stuck(member: Member) -> Blocker:
    """Old columns or tables cannot be removed, for example because a model still maps them."""
    ways = (fix("fix the cause; it is tried again, and holds no upgrade back"),)
    return Blocker(contraction_stuck.code, "", member.changed_at_ms, member.obstacle_detail, ways)


@reason("Fix the callback; it is tried again.", Trait.MEMBER)
def callback_failed(name: str, acting: Version | None, failure: str, since_ms: int) -> Blocker:
    """A callback of a member failed, so it could not switch."""
    return Blocker(
        callback_failed.code,
        name,
        since_ms,
        f"{name} could not switch to {acting}: {failure}",
        (
            fix(
                "fix what {their} callback reports on {nodes}; the node tries again by itself", name
            ),
        ),
        plural=f"{{nodes}} could not switch to {acting}: {failure}",
    )


@reason(
    "Wait; restart or exclude it if this lasts.",
    Trait.MEMBER | Trait.UNRESPONSIVE | Trait.PASSING,
)
def not_attached(member: Member, since_ms: int, waiting: Sequence[str] = ()) -> Blocker:
    """A member has not sent its saved state to a store that may have lost writes (R16)."""
    done = "reported a persisted state since the store changed"
    if waiting:
        done += f", so {names_in_prose(waiting)} cannot serve"
    return _has_not(not_attached.code, member.id, since_ms, done)


@reason(
    "Read the output that is shown; install a working release.",
    Trait.MEMBER | Trait.PASSING | Trait.FAILURE,
)
def program_unhealthy(member: Member) -> Blocker:
    """The program of a member does not run, or is not healthy (R33)."""
    assert member.health is not None
    name, turn = member.id, member.turn_progress
    is_new = member.operating is not None and member.operating < member.installed
    ways: Ways = (fix("fix the program or its release on {nodes}", name),)
    if is_new or (turn is not None and turn.before < turn.version == member.installed):
        ways += (ROLL_BACK,)
    ways += (ROLL_OUT_FIX,)
    if is_new:
        ways += (
            fix("if only the probe is wrong, correct or remove it, and restart {nodes}", name),
        )
    if member.health.state is HealthState.UNKNOWN:
        ways = (wait("wait: a program counts as started after it has run for a while"), *ways)
    return Blocker(
        program_unhealthy.code,
        name,
        member.health_since_ms or member.changed_at_ms,
        f"the program of {name} {health_text(member.health)}",
        ways,
        plural=f"on {{nodes}}, the program {health_text(member.health)}",
    )
