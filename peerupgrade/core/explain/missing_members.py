"""Adds to the blockers of an upgrade which members are down or cut off, and how that is known."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from peerupgrade.core.gossip.view import GossipView
from peerupgrade.core.liveness.verdicts import Liveness, Verdict
from peerupgrade.core.messages.packets import Condition
from peerupgrade.core.model import advised
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import sort_naturally
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.model.ways import (
    Act,
    If,
    Way,
    Ways,
    exclude,
    fix,
    run,
    start,
)
from peerupgrade.core.reasons.codes import Blocker, Trait
from peerupgrade.core.reasons.member_reasons import outdated_peerupgrade, unreachable
from peerupgrade.core.reasons.node_reasons import cut_off
from peerupgrade.core.rollout.members import names_in_turn, stopped_unplanned

_REBOOT_MS = 300_000  # a machine that is started again in its upgrade is back within that time
_LET_LEAVE = fix('set on_stop = "leave" on them').to(
    "keep autoscaled hosts from causing such waits"
)


def with_missing_members(
    blockers: Iterable[Blocker],
    snapshot: Snapshot,
    liveness: Liveness,
    gossip: GossipView | None,
    now_ms: int,
) -> list[Blocker]:
    """Return the blockers, with one added for each member that is down or cut off.

    Such members are reported even if no upgrade is in progress. A member that is being upgraded may
    be rebooting, so it is reported only after a while. If one of the given blockers is about an
    unresponsive member, it is shown as beginning no earlier than when that member was last heard.
    """
    members, cut = snapshot.members, liveness.names(Verdict.CUT_OFF)
    shown = [cut_off(members[name]) for name in sort_naturally(cut)]
    named, dead = set(cut), liveness.names(Verdict.DOWN, Verdict.STOPPED)
    for blocker in blockers:
        name = blocker.subject
        if blocker.code is outdated_peerupgrade.code and liveness.of(name) is Verdict.DOWN:
            continue  # it is reported as missing, and its next start may bring another release
        if not blocker.code.has(Trait.UNRESPONSIVE) or liveness.is_alive(name):
            shown.append(_for_the_dead(blocker) if name in dead else blocker)
        elif name not in cut:  # its advice to start the node again would be wrong
            heard_ms = last_heard_ms(members[name], gossip, now_ms)
            late = replace(blocker, since_ms=max(blocker.since_ms, heard_ms))
            shown.append(_for_the_dead(late) if name in dead else late)
        if blocker.code.has(Trait.UNRESPONSIVE):
            named.add(name)
    in_turn = names_in_turn(snapshot) & members.keys()
    for name in sort_naturally((liveness.names(Verdict.DOWN) | in_turn) - named):
        member = members[name]
        since_ms = _gone_since_ms(member, liveness, gossip, now_ms)
        if name in in_turn:
            is_missed = since_ms > 0 and now_ms - since_ms >= _REBOOT_MS
        else:
            # Platforms kill and freeze containers all the time, and their leases clean up.
            is_missed = member.membership is MembershipState.SERVING and not member.ephemeral
        if is_missed:
            shown.append(unreachable(name, since_ms))
    absent = in_turn & (dead | cut)
    return [_without_interruptions(one, absent, in_turn) for one in shown] if absent else shown


def _without_interruptions(
    blocker: Blocker, absent: AbstractSet[str], in_turn: AbstractSet[str]
) -> Blocker:
    """Advise no command that ends a turn only if its node answers, such as a skip.

    `absent` names the members that have a turn, and do not reach the store.
    """
    if blocker.subject in absent:
        return blocker.without(Act.SKIP)
    if absent == in_turn and len(blocker.ways) > 1:
        ways = tuple(way for way in blocker.ways if way != run(advised.Abort(now=True)))
        return replace(blocker, ways=ways)
    return blocker


def _for_the_dead(blocker: Blocker) -> Blocker:
    """Advise no repair of what a dead member has last reported, and no step that needs its node."""
    if blocker.ways[0].act not in (Act.FIX, Act.LOOK) or blocker.is_outage:
        return blocker
    commands = (way for way in blocker.ways if not way.words)
    ways = dict.fromkeys((start(blocker.subject), exclude(blocker.subject), *commands))
    return replace(blocker, ways=tuple(ways))


def last_heard_ms(member: Member, gossip: GossipView | None, now_ms: int) -> int:
    """Return when the store or gossip last heard from a missing member; 0 if that is unknown."""
    by_gossip_ms = gossip.unreachable_since_ms(member.id, now_ms) if gossip is not None else 0
    return max(by_gossip_ms, member.seen_at_ms if member.check_in_ms else 0)


def _gone_since_ms(
    member: Member, liveness: Liveness, gossip: GossipView | None, now_ms: int
) -> int:
    """Return since when a member's node has been gone; 0 if it is not, or if that is unknown.

    A member without check-ins is known only to gossip, which soon forgets a node that was stopped
    cleanly. For such a node, the result is the time of its last report to the store.
    """
    if liveness.of(member.id) in (Verdict.DOWN, Verdict.STOPPED):
        return last_heard_ms(member, gossip, now_ms)
    if member.check_in_ms or not member.gossip or gossip is None or member.id == gossip.observer:
        return 0
    known = gossip.sightings.get(member.id)
    has_left = known is None or known.heartbeat.condition is Condition.LEFT
    return member.changed_at_ms if has_left else 0


def with_signs_of_life(
    blockers: Iterable[Blocker],
    snapshot: Snapshot | None,
    liveness: Liveness,
    gossip: GossipView | None,
) -> list[Blocker]:
    """Add to each blocker about a missing member when the store and gossip last heard from it.

    The blockers of a member that is known to run lose the advice to exclude it. Those of a stopped
    member get a caution, because an agent stops only a program that it runs itself. They also name
    the setting for hosts that never return.
    """
    stopped = stopped_unplanned(snapshot) if snapshot is not None else frozenset[str]()
    shown = (_with_signs(blocker, snapshot, liveness, gossip) for blocker in blockers)
    return [replace(one, ways=tuple(_with_setting(one.ways, stopped))) for one in shown]


def _with_setting(ways: Ways, stopped: AbstractSet[str]) -> Iterator[Way]:
    """Follow the advice to exclude a stopped member by the setting that makes it unnecessary."""
    for way in ways:
        is_of_stopped = way.act == Act.EXCLUDE and not stopped.isdisjoint(way.nodes)
        yield way
        if is_of_stopped:
            yield _LET_LEAVE


def _with_signs(
    blocker: Blocker, snapshot: Snapshot | None, liveness: Liveness, gossip: GossipView | None
) -> Blocker:
    name, is_about_member = blocker.subject, blocker.code.has(Trait.MEMBER)
    member = snapshot.members.get(name) if snapshot is not None else None
    runs = gossip is not None and gossip.is_alive(name)
    by_gossip = gossip.evidence(name) if gossip is not None else ""
    if snapshot is not None and snapshot.verified and member is not None and member.check_in_ms:
        if liveness.is_alive(name):
            runs |= member.membership is MembershipState.SERVING
        elif is_about_member:
            silent_s = max(0, snapshot.now_ms - member.seen_at_ms) / 1000
            last = f"last reached the store {silent_s:.0f} s ago"
            blocker = blocker.noting(f"it {last}", f"they {last}")
        if liveness.is_alive(name) or gossip is None or name not in gossip.sightings:
            by_gossip = ""
    if by_gossip and is_about_member:
        blocker = replace(blocker, evidence=f"{blocker.evidence}; {by_gossip}")
    if runs:
        return blocker.without(Act.EXCLUDE)
    if not liveness.is_alive(name) and {start(name), exclude(name)} <= set(blocker.ways):
        blocker = replace(blocker, ways=tuple(_with_fact(way, name) for way in blocker.ways))
    if member is not None and member.membership is MembershipState.AWAY:
        ways = (way.only(If.STOPPED) if way.condition == If.GONE else way for way in blocker.ways)
        return replace(blocker, ways=tuple(ways))
    return blocker


def _with_fact(way: Way, name: str) -> Way:
    """Say which remedy fits a host that has stopped, and which one a host that was replaced.

    A new host with the same name, as from an old image, is refused, and the store keeps no note of
    that. Starting it again would never help.
    """
    if way == start(name):
        return start(name, words="start {nodes} again if {their} state directory is intact")
    return way.to("let a new host use {their} name") if way == exclude(name) else way
