"""The members and their reachability: `members`, `topology`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from peerupgrade.api.structs.members import ExcludedMember, Member, Reachability, Topology
from peerupgrade.api.structs.status import DegradedMember
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.descriptions import author_text
from peerupgrade.cli.terminal.show import print_item, print_pairs, print_staleness, print_table
from peerupgrade.cli.terminal.values import age, plain, span
from peerupgrade.core.assessment.member_states import MemberState, shown_state

_GOSSIP_HEADINGS = ("GOSSIP", "LAST SEEN", "RTT MS", "GOSSIP ADDRESS")
_LAPSED_MAX = 3  # a platform may kill hundreds of containers in an hour


@command("members", responds="members")
async def members(*, target: Target = DEFAULT) -> None:
    """List the members and their state.

    STATE is the worst known state of a member, and how long it has lasted: suspected,
    unreachable ("failed" in JSON), standby, away, unhealthy or drained; otherwise serving.
    OPERATING is the version that the member behaves as. LOWEST is the oldest version
    that its software supports (the setting lowest_supported). RELEASE says how it is known that
    the program runs the installed release: the node is embedded in it, a version probe has asked
    it, the agent has seen it being started, or that is not checked. PROGRAM is the command in which
    an ephemeral node is embedded.

    If the store is unreachable, a note says so, and the data comes from gossip: the packets that
    nodes send to each other directly. A node that gossips but is not a member is "not registered".
    The gossip state "unknown" means that the member does not gossip with the answering node.

    Examples:
        peerupgrade members
        peerupgrade members -o json | jq -r '.members[].name'
    """
    client = connect(target)
    response = await client.members()
    if target.printed_json(client):
        return
    now_ms = response.now_ms
    print_staleness(response)
    builds = ("BUILD",) if any("build" in member.labels for member in response.members) else ()
    programs = ("PROGRAM",) if any(member.program for member in response.members) else ()
    print_table(
        (
            "NAME",
            "STATE",
            "INSTALLED",
            *builds,
            "OPERATING",
            "LOWEST",
            "ROLE",
            "ADDRESS",
            "RELEASE",
            *programs,
        ),
        (
            (
                member.name,
                state_text(member, now_ms),
                member.installed,
                *(member.labels.get("build", "") for _ in builds),
                member.operating,
                "any" if member.lowest_supported == "0" else member.lowest_supported,
                "master" if member.master else "",
                (member.address or "").removeprefix("http://"),
                member.release_evidence,
                *(member.program for _ in programs),
            )
            for member in response.members
        ),
    )
    if any(member.gossip_state for member in response.members):
        print()
        rows = ((member.name, *_reachability(member)) for member in response.members)
        print_table(("NAME", *_GOSSIP_HEADINGS), rows)
        print()
    for line in _exclusions(response.excluded, now_ms):
        print(line)
    for slot in response.slots:
        since = age(slot.at_ms, now_ms)
        print(f"{author_text(slot.by)} may take {plain(slot.name)} down, for {since}")


def _exclusions(excluded: Sequence[ExcludedMember], now_ms: int | None) -> Iterator[str]:
    """Yield a line for each excluded member; many whose lease has ended share one line."""
    lapsed = [gone for gone in excluded if gone.by_lease]
    if len(lapsed) > _LAPSED_MAX:
        excluded = [gone for gone in excluded if not gone.by_lease]
        last = max(lapsed, key=lambda gone: gone.at_ms or 0)
        yield (
            f"{len(lapsed)} nodes were excluded because their leases had ended, most recently"
            f" {plain(last.name)}, {age(last.at_ms, now_ms)} ago; --json lists them"
        )
    for gone in excluded:
        ago = age(gone.at_ms, now_ms)
        yield f"{plain(gone.name)} was excluded {ago} ago by {plain(gone.by)}: {plain(gone.reason)}"


def state_text(member: Member | DegradedMember, now_ms: int | None) -> str:
    """Describe the state of a member and, unless it is "serving", how long it has lasted."""
    if isinstance(member, Member) and member.registered is False:
        return "not registered"
    state = plain(shown_state(member.state))
    if state == MemberState.SERVING:
        return state
    since = f" for {age(member.state_since_ms, now_ms)}" if member.state_since_ms else ""
    if state != MemberState.UNHEALTHY:
        return f"{state}{since}"
    restarts = member.health.restarts if member.health is not None else 0
    restarted = f", restarts: {restarts}" if restarts else ""
    return f"{state}{since}{restarted}{', drained' if member.drained else ''}"


@command("topology", responds="topology")
async def topology(*, target: Target = DEFAULT) -> None:
    """Show the nodes by zone, with their reachability and latency.

    All values come from the packets that the answering node exchanges directly with other nodes
    (gossip), and need no store. LAST SEEN is the time since the last packet of a node, RTT MS the
    round-trip time to it.

    Examples:
        peerupgrade topology
        peerupgrade topology -o json | jq '.zones[].nodes[] | {name, rtt_ms}'
    """
    client = connect(target)
    response = await client.topology()
    if target.printed_json(client):
        return
    for zone in response.zones:
        print_item(f"zone {plain(zone.name)}", ())
        print_table(
            ("NAME", "INSTALLED", "OPERATING", *_GOSSIP_HEADINGS),
            (
                (node.name, node.installed, node.operating, *_reachability(node))
                for node in zone.nodes
            ),
        )
    for node in (node for zone in response.zones for node in zone.nodes):
        if node.reported_by:
            state = shown_state(plain(node.gossip_state))
            print(f"{plain(node.reported_by)} reported {plain(node.name)} {state}")
    print_pairs(_traffic(response))


def _reachability(node: Reachability) -> tuple[object, ...]:
    """Return the table cells about a node: reachability, last contact, round trip and address."""
    return (
        node.gossip_state and shown_state(node.gossip_state),
        None if node.last_contact_s is None else span(node.last_contact_s),
        None if node.rtt_ms is None else f"{node.rtt_ms:.1f}",
        node.gossip_address,
    )


def _traffic(response: Topology) -> Iterator[tuple[str, str]]:
    traffic = response.traffic
    yield "node", f"{plain(response.answered_by)}, gossips at {plain(response.gossip_address)}"
    yield "sent", f"{plain(traffic.sent)} packets, {plain(traffic.sent_bytes)} bytes"
    yield "received", f"{plain(traffic.received)} packets"
    yield "refused", _by_reason(traffic.refused)
    yield "unsent", _by_reason(traffic.unsent)


def _by_reason(counts: Mapping[str, int] | None) -> str:
    if counts is None:
        return "-"
    return ", ".join(f"{count} {plain(reason)}" for reason, count in counts.items()) or "none"
