"""The blockers of an upgrade that concern the whole cluster or its store."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from peerupgrade.base.wording.sentences import counted
from peerupgrade.core.model import advised
from peerupgrade.core.model.holders import is_of_abort
from peerupgrade.core.model.holds import Freeze, Hold
from peerupgrade.core.model.member import Crash, Member
from peerupgrade.core.model.notes import read_older_joined
from peerupgrade.core.model.record import Bake, ClusterRecord
from peerupgrade.core.model.rules import rule_text
from peerupgrade.core.model.service import failure_text
from peerupgrade.core.model.snapshot import RefusedCommit, Snapshot
from peerupgrade.core.model.versions import Version
from peerupgrade.core.model.ways import (
    DEPLOY_FIX,
    ROLL_BACK,
    ROLL_OUT_FIX,
    SEE_OTHERS,
    If,
    Way,
    Ways,
    fix,
    install,
    run,
    start,
    wait,
)
from peerupgrade.core.reasons.codes import Blocker, Trait, reason

_SETBACKS_MAX = 3  # a bake time that has started over so often needs an operator


@reason("`peerupgrade release --owner NAME`", Trait.EXPECTED)
def hold(held: Hold) -> Blocker:
    """An operator, an abort or a downgrade holds the acting version."""
    release = release_remedy([held])
    ways = (ROLL_BACK, ROLL_OUT_FIX, release.only(If.TRUSTED)) if is_of_abort(held) else (release,)
    return Blocker(hold.code, "", held.at_ms, _hold_evidence(held), ways)


def is_blocker_of(held: Hold, blocker: Blocker) -> bool:
    """True if a blocker stands for this one of the holds."""
    return blocker.code is hold.code and blocker.evidence == _hold_evidence(held)


def _hold_evidence(held: Hold) -> str:
    return f"{held.by} holds the acting version: {held.reason}"


def release_remedy(holds: Iterable[Hold]) -> Way:
    """Return the commands that end these holds, whoever runs them."""
    owners = dict.fromkeys(held.by for held in holds)
    first, *others = (run(advised.Release(owner)) for owner in owners)
    return first.before(*others)


@reason("Wait, or `peerupgrade freeze remove`.", Trait.EXPECTED)
def frozen(freeze: Freeze) -> Blocker:
    """Upgrades are frozen."""
    evidence = f"{freeze.by} has frozen all upgrades in {freeze.period}: {freeze.reason}"
    ways = (wait("wait until it ends"), run(advised.Unfreeze(freeze.period)))
    return Blocker(frozen.code, "", freeze.begins_at_ms, evidence, ways, until_ms=freeze.ends_at_ms)


@reason("Wait, or `peerupgrade bake end`.", Trait.IN_PROGRESS)
def bake_time(record: ClusterRecord, version: Version, bake: Bake | None, now_ms: int) -> Blocker:
    """All members must run the next version for `bake_s` seconds before it is activated (R50).

    The acting version rises only after this bake time, so that a rollback stays possible. `bake` is
    None if that time has not begun yet.
    """
    upgrade = record.upgrade
    if bake is None:
        since_ms = upgrade.started_at_ms if upgrade is not None else 0
        ways: Ways = (wait("wait for them"),)
        evidence = f"the bake time of {version} begins when all members serve and are healthy"
    else:
        since_ms, ways = bake.began_at_ms, (wait(), run(advised.EndBake()).to("activate it now"))
        left_s = max(0, -(-(bake.ends_at_ms - now_ms) // 1000))
        evidence = (
            f"{version} becomes active in {left_s} s; until then, you can deploy the old release"
        )
    setback = upgrade.setback if upgrade is not None else None
    if setback is None:
        return Blocker(bake_time.code, "", since_ms, evidence, ways)
    ago_s = max(0, now_ms - setback.at_ms) // 1000
    evidence = (
        f"{setback.reason}, so the bake time started over {ago_s} s ago"
        f" ({counted(setback.times, 'time')} so far). Unless that happens again, {evidence}"
    )
    # `bake end` is no advice here, because it locks out the release that may be needed.
    is_stuck = setback.times >= _SETBACKS_MAX
    if older := read_older_joined(setback.reason):
        # Nothing speaks against the new release: some program was left out of its deploy.
        update = fix(f"deploy {version} to whatever still starts with {older}, such as a cron job")
        ways = (update,) if is_stuck else (wait(), update)
    elif is_stuck:
        ways = (ROLL_BACK, DEPLOY_FIX)
    else:
        ways = (wait(), ROLL_BACK.only(If.LASTS), DEPLOY_FIX)
    return Blocker(bake_time.code, "", since_ms, evidence, ways, is_overdue=is_stuck)


def bake_after_hold(bake: Bake) -> Blocker:
    """Return the blocker for a bake time that the hold of a downgrade keeps from running (R99)."""
    length_s = (bake.ends_at_ms - bake.began_at_ms) // 1000
    evidence = f"once the hold has ended, {bake.version} gets a whole bake time of {length_s} s"
    return Blocker(bake_time.code, "", bake.began_at_ms, evidence, (SEE_OTHERS,))


@reason("Start a worker, or roll back; or overrule it with `bake end`.", Trait.PASSING)
def no_worker(record: ClusterRecord, version: Version, jobs: str) -> Blocker:
    """Jobs are due, and no member takes them, so the bake time stands still (R99)."""
    noted_ms = record.bake_watch.at_ms if record.bake_watch is not None else 0
    return Blocker(
        no_worker.code,
        "",
        noted_ms,
        f"{jobs}, so the bake time of {version} stands still; {record.acting} can still return",
        (
            fix(f"start a worker with {version}, and read its log if it does not join"),
            ROLL_BACK,
            run(advised.EndBake()).only(If.TRUSTED),
        ),
    )


def work_awaited(bake: Bake, missing: str, now_ms: int, *, is_unready: bool) -> Blocker:
    """Return the blocker for a bake time that cannot end until the release is seen to work."""
    left_s = -(-(bake.ends_at_ms - now_ms) // 1000)
    when = f"in {left_s} s at the earliest, and only " if left_s > 0 else ""
    evidence = (
        f"{missing}, so {bake.version} becomes active {when}once it is seen to work; until then,"
        " you can deploy the old release"
    )
    cure = f"let {bake.version} serve a request or run a job"
    if is_unready:
        cure = f"read in the log of {bake.version} why that route answers with the status 503"
    ways: Ways = (fix(cure), run(advised.EndBake()).only(If.TRUSTED))
    # A quiet service may well need longer, but after a second bake time somebody should look.
    is_overdue = now_ms >= 2 * bake.ends_at_ms - bake.began_at_ms
    ways = ways if is_overdue else (wait(), *ways)
    return Blocker(bake_time.code, "", bake.began_at_ms, evidence, ways, is_overdue=is_overdue)


@reason("Roll back, or fix the cause; or overrule it with `bake end`.")
def requests_fail(record: ClusterRecord, version: Version, counts: str) -> Blocker:
    """A route, a task or most requests of a member fail, so no bake time runs (R69)."""
    return Blocker(
        requests_fail.code,
        "",
        record.upgrade.started_at_ms if record.upgrade is not None else 0,
        f"{counts}, so the bake time of {version} does not run; {record.acting} can still return",
        (
            ROLL_BACK,
            fix("fix what the application's log shows"),
            run(advised.EndBake()).only(If.TRUSTED),
        ),
    )


def requests_fail_on(member: Member) -> Blocker:
    """Return the blocker for a member that fails most requests, outside of any bake time."""
    evidence = f"{member.id} has {member.installed}, and {failure_text(member)}"
    ways = (fix("fix what the log of {nodes} shows", member.id), ROLL_BACK, ROLL_OUT_FIX)
    return Blocker(requests_fail.code, member.id, member.changed_at_ms, evidence, ways)


@reason("Wait.", Trait.IN_PROGRESS)
def anonymous_store(record: ClusterRecord, left_ms: int) -> Blocker:
    """The store does not notice its own failovers, so a raise waits for nodes that did (R63)."""
    return Blocker(
        anonymous_store.code,
        "",
        record.floor_at_ms,
        f"the store is anonymous, so the raise to {record.floor} waits another"
        f" {-(-left_ms // 1000)} s for nodes that it may have forgotten",
        (wait(),),
    )


@reason("Start a node with the acting version.")
def no_serving_member(record: ClusterRecord, crashes: Sequence[Crash] = ()) -> Blocker:
    """No member can serve."""
    if crashes:  # of a release that is not active
        last = crashes[-1]
        evidence = f"no member serves, and {last.installed} has crashed, most recently on {last.id}"
        back = f"deploy {record.acting} again, which can still return"
        ways = (install(record.acting, words=back), DEPLOY_FIX)
        return Blocker(no_serving_member.code, "", 0, evidence, ways)
    return Blocker(
        no_serving_member.code,
        "",
        record.raised_at_ms,
        f"no member serves, and shared data may be in the format of {record.data}",
        (start(words=f"start a node with a version that still supports {record.data}"),),
    )


def no_record() -> Blocker:
    """Return the blocker for a store that has no record of the cluster."""
    ways = (start(words="start a node"),)
    return Blocker(forming.code, "", 0, "the store has no record of this cluster", ways)


@reason("Start them.", Trait.EXPECTED)
def forming(record: ClusterRecord, present: int) -> Blocker:
    """A new cluster waits for its first nodes."""
    evidence = f"{present} of {record.bootstrap_expect} nodes have joined"
    ways = (start(words=f"start {record.bootstrap_expect - present} more"),)
    return Blocker(forming.code, "", record.created_at_ms, evidence, ways)


def empty_store(record: ClusterRecord, wait_s: int) -> Blocker:
    """Return the blocker for a new cluster that waits because its store was empty.

    The store may have lost an existing cluster, whose nodes get another `wait_s` seconds to restore
    it.
    """
    evidence = "the store was empty; a node of an earlier cluster may still report its state"
    ways = (wait(f"wait {wait_s} s"),)
    return Blocker(forming.code, "", record.created_at_ms, evidence, ways)


@reason("Wait for the quarantine to end.", Trait.EXPECTED)
def store_unverified(snapshot: Snapshot, wait_s: int) -> Blocker:
    """The store may have lost writes (R16).

    The members get another `wait_s` seconds to compare it with the state on their disks.
    """
    evidence = "the store restarted, failed over or was wiped, and may have lost writes"
    ways = (wait(f"wait {wait_s} s: the members compare it with their persisted state"),)
    return Blocker(store_unverified.code, "", snapshot.unverified_since_ms, evidence, ways)


def refusal_text(kind: str, rule: str) -> str:
    """Say that the store has refused a `kind` of decision of the master by `rule`."""
    return f"the store refuses the master's decision {kind!r} by its rule {rule}: {rule_text(rule)}"


@reason("Remove what the rule names, and report this bug.", Trait.PASSING)
def commit_refused(refused: RefusedCommit) -> Blocker:
    """The store refuses what the master has decided."""
    evidence = refusal_text(refused.kind, refused.rule)
    ways = (
        fix("remove what the rule names, and report this bug"),
        run(advised.Resign()).to("let another node decide"),
    )
    return Blocker(commit_refused.code, "", refused.since_ms, evidence, ways)
