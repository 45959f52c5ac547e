"""The members: `members`."""

from __future__ import annotations

from peerupgrade.api.structs.members import Member
from peerupgrade.api.structs.status import DegradedMember
from peerupgrade.cli.declare import command
from peerupgrade.cli.inspect.topology import HEADINGS, reachability
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import age, plain, print_staleness, print_table


@command("members", responds="members")
async def members(*, target: Target = DEFAULT) -> None:
    """List the members and their state.

    STATE is the worst known state of a member, and how long it has lasted: suspected
    or failed (unreachable), standby, away, unhealthy or drained; otherwise serving.

    If the store is unreachable, the data comes from gossip, with a note. A node
    that gossips but is not a member is "not registered". The gossip state "unknown"
    means that the member does not gossip with the answering node.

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
    print_table(
        ("NAME", "STATE", "INSTALLED", "OPERATING", "LOWEST", "ROLE", "ADDRESS"),
        (
            (
                member.name,
                state_text(member, now_ms),
                member.installed,
                member.operating,
                member.lowest_supported,
                "master" if member.master else "",
                (member.address or "").removeprefix("http://"),
            )
            for member in response.members
        ),
    )
    if any(member.gossip_state for member in response.members):
        print()
        rows = ((member.name, *reachability(member)) for member in response.members)
        print_table(("NAME", *HEADINGS), rows)
        print()
    for one in response.excluded:
        ago = age(one.at_ms, now_ms)
        print(f"{plain(one.name)} was excluded {ago} ago by {plain(one.by)}: {plain(one.reason)}")
    for slot in response.slots:
        since = age(slot.at_ms, now_ms)
        print(f"{plain(slot.by)} may take {plain(slot.name)} down, for {since}")


def state_text(member: Member | DegradedMember, now_ms: int | None) -> str:
    """Describe the state of a member, and its duration unless it serves."""
    if isinstance(member, Member) and member.registered is False:
        return "not registered"
    state = plain(member.state)
    if state == "serving":
        return state
    since = f" for {age(member.state_since_ms, now_ms)}" if member.state_since_ms else ""
    if state != "unhealthy":
        return f"{state}{since}"
    restarts = member.health.restarts if member.health is not None else 0
    restarted = f", restarts: {restarts}" if restarts else ""
    return f"{state}{since}{restarted}{', drained' if member.drained else ''}"
