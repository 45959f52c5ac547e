"""Since when a release has run undisturbed: the one rule behind every bake time (R50, R58, R69).

Theory of operation: four steps cannot be taken back. They are a raise, a new protocol level, the
end of a rollout and a contraction. Each step waits until all members have been ready for it for a
whole bake time, so each has its own start time in the store. Only this module decides how
disturbances affect that start time:

    an unhealthy program         No time counts until it is healthy again.
    a route or task that fails   No time counts until it recovers, or its failures expire (`work`).
    a crash loop                 The time counts from its latest crash.

The store cannot see why a process has vanished, so one crash proves nothing. Neither do many
crashes at once, as when a machine with all its workers is lost. What marks a crash loop is the
succession: a member that was started after a crash soon crashes, too.

Crashes and failed requests can have causes outside the release, so `bake end` overrules them. A
health check is the program's own word, and is not overruled. The crashes and failed requests of an
observer never count, because a command or a job may fail for reasons of its own.

A crash loop, or a member that fails most of all its requests, also stops a rollout before it has
reached the next node (`blamed_members`). One failing route or task does not.
"""

from __future__ import annotations

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from operator import attrgetter

from msgspec import Struct

from peerupgrade.core.model import groups
from peerupgrade.core.model.member import Crash, Member, MembershipState, crash_of
from peerupgrade.core.model.rollout_options import Strategy
from peerupgrade.core.model.service import fails_requests, holds_acting_version, is_unhealthy
from peerupgrade.core.model.snapshot import Snapshot, has_rollout, once_for_each
from peerupgrade.core.model.versions import Version
from peerupgrade.core.raising.work import failing_names, newly_failing_members

_bake_ms = attrgetter("bake_ms")


class Undisturbed(Struct, frozen=True):
    """Since when a release has run undisturbed, and what has last disturbed it.

    Attributes:
        since_ms: The time on the store's clock from which the bake time counts; None if no time
            counts now.
        setback: The disturbance that has cost time; "" if there is none.
    """

    since_ms: int | None
    setback: str = ""


def bake_ms(snapshot: Snapshot, strategy: Strategy | None = None) -> int:
    """Return the length of the bake time: the longest that a member or `strategy` asks for."""
    of_members = max(groups.grouped(snapshot, _bake_ms), default=0)
    return max(of_members, strategy.bake_ms if strategy is not None else 0)


def undisturbed(
    snapshot: Snapshot,
    release: Version,
    began_ms: int,
    *,
    was_ended: bool = False,
    ignored: AbstractSet[str] = frozenset(),
) -> Undisturbed:
    """Return since when a release has run undisturbed, if all members have had it since `began_ms`.

    `was_ended` says that an operator has ended the bake time. The members in `ignored` are those
    that a rollout has left out.
    """
    # Time in which a program is unhealthy is no evidence that its release works (R50).
    if unhealthy := unhealthy_programs(snapshot) - ignored:  # mutant: R50 unhealthy
        return Undisturbed(None, f"{groups.join_members(snapshot, unhealthy)} turned unhealthy")
    if was_ended:
        return Undisturbed(began_ms)
    # A release can pass all its probes, and still fail every call of a route or task (R69).
    if failing := failing_requests(snapshot, ignored):  # mutant: R69
        return Undisturbed(None, failing)
    crash = _repeated_crash(snapshot, release, bake_ms(snapshot))
    # A crashed member is replaced by a healthy one, so health alone would miss a crash loop (R58).
    if crash is not None and began_ms < crash.at_ms:  # mutant: R58
        setback = f"{crash.installed} keeps crashing, most recently on {crash.id}"
        return Undisturbed(crash.at_ms, setback)
    return Undisturbed(began_ms)


def due_beginning(
    snapshot: Snapshot,
    release: Version,
    began_ms: int | None,
    now_ms: int,
    *,
    was_ended: bool = False,
) -> Undisturbed:
    """Return the start of a bake time that the master should store in place of `began_ms`.

    `began_ms` is None if no bake time is running. A bake time begins only when all members are
    ready. After a crash it begins now, because the release may not have run at all since then.
    """
    found = undisturbed(snapshot, release, began_ms or 0, was_ended=was_ended)
    if found.since_ms is None:
        return found
    if began_ms is None:
        return Undisturbed(None if unready_members(snapshot) else now_ms)
    # A crash that seems to lie in the future is ignored, because the store's clock may have jumped
    # back. It would otherwise restart the bake time in every decision.
    has_crashed_since = began_ms < found.since_ms <= now_ms
    return Undisturbed(now_ms, found.setback) if has_crashed_since else Undisturbed(began_ms)


def unhealthy_programs(snapshot: Snapshot) -> frozenset[str]:
    """Return the members whose program has to be healthy, and is known not to be."""
    return groups.names_where(snapshot, _fails_required_health)


def unready_members(snapshot: Snapshot) -> frozenset[str]:
    """Return the members that are away, or whose program is starting or unhealthy."""
    return groups.names_where(snapshot, _is_not_ready)


def failing_requests(snapshot: Snapshot, ignored: AbstractSet[str] = frozenset()) -> str:
    """Say which failing requests or jobs keep a bake time from running; "" if none do."""
    by_name = failing_names(snapshot, ignored)  # mutant: R69 name
    return by_name or failed_totals(snapshot, newly_failing_members(snapshot) - ignored)


def failed_totals(snapshot: Snapshot, names: AbstractSet[str]) -> str:
    """Say how many requests have failed on these members; "" if there are no members."""
    if not names:
        return ""
    reports = [snapshot.members[name].process for name in names]
    failed, answered = sum(one.failed for one in reports), sum(one.answered for one in reports)
    return f"{failed} of {answered} requests have failed on {groups.join_members(snapshot, names)}"


def disturbed_members(snapshot: Snapshot, oldest: Version) -> dict[str, str]:
    """Return the members that fail most requests, or keep crashing with `oldest` or newer.

    Each value says what was seen, in words that follow the member's name.
    """
    found = {}
    if snapshot.crashes and (within_ms := bake_ms(snapshot)):
        crash = _repeated_crash(snapshot, oldest, within_ms)
        if crash and crash.id in snapshot.members and snapshot.now_ms < crash.at_ms + within_ms:
            found[crash.id] = "keeps crashing"
    for member in groups.members_where(snapshot, fails_requests):
        seen = member.process
        found[member.id] = f"has failed {seen.failed} of {seen.answered} requests"
    return found


@once_for_each
def blamed_members(snapshot: Snapshot) -> Mapping[str, str]:
    """Return the disturbed members that were not disturbed before the present rollout.

    If most members were, the service as a whole has an outage, and nobody is blamed. The rollout
    may well be its fix.
    """
    if not has_rollout(snapshot):
        return {}
    rollout = snapshot.record.rollout
    before = rollout.failing_before
    # If most members failed before the rollout began, blaming its release would stop a hotfix.
    if before is None or 2 * len(before) > len(snapshot.members):  # mutant: R69 outage
        return {}
    # Probes alone would let a release that answers only errors reach every node (R69).
    disturbed = disturbed_members(snapshot, rollout.version)  # mutant: R69 rollout
    unblamed = rollout.skipped_set.union(before) if disturbed else ()
    return {name: seen for name, seen in disturbed.items() if name not in unblamed}


def _repeated_crash(snapshot: Snapshot, oldest: Version, within_ms: int) -> Crash | None:
    """Return the latest crash in a crash loop of the release `oldest` or a newer one; or None.

    That is the crash of a member that ran for less than `within_ms`, and was started after another
    member with its release had crashed.
    """
    # A member whose lease has ended counts as crashed right away. Its exclusion can take another
    # lease, and a raise must not slip through in that time.
    lapsed = groups.members_where(snapshot, _has_lapsed, snapshot.now_ms)  # mutant: R58 lapsed
    noted = (*snapshot.crashes, *(crash_of(member, snapshot.now_ms) for member in lapsed))
    crashes = [crash for crash in noted if crash is not None and crash.installed >= oldest]
    first_ms = min((crash.seen_at_ms for crash in crashes), default=0)
    # A single loss proves nothing, so the member must have joined after the first crash. And one
    # that has run for a whole bake time has proved the release, whatever ended it.
    repeated = [  # mutant: R58 once, R58 old
        crash
        for crash in crashes
        if crash.joined_at_ms > first_ms and crash.seen_at_ms < crash.joined_at_ms + within_ms
    ]
    return max(repeated, key=lambda crash: crash.at_ms, default=None)


def _has_lapsed(now_ms: int, member: Member) -> bool:
    return member.has_lease_ended(now_ms)


def _fails_required_health(member: Member) -> bool:
    return holds_acting_version(member) and is_unhealthy(member)


def _is_not_ready(member: Member) -> bool:
    return member.membership is MembershipState.AWAY or holds_acting_version(member)
