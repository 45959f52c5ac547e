"""Reachability of the nodes: `topology`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from peerupgrade.api.structs.members import Reachability, Topology
from peerupgrade.cli.declare import command
from peerupgrade.cli.options.target import DEFAULT, Target, connect
from peerupgrade.cli.terminal.show import (
    plain,
    print_item,
    print_pairs,
    print_table,
    span,
)

HEADINGS = ("GOSSIP", "LAST SEEN", "RTT MS", "GOSSIP ADDRESS")


@command("topology", responds="topology")
async def topology(*, target: Target = DEFAULT) -> None:
    """Show the nodes by zone, with their reachability and latency.

    All values come from the gossip of the answering node and need no store. LAST SEEN
    is the time since the last packet of a node, RTT MS the round-trip time to it.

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
            ("NAME", "INSTALLED", "OPERATING", *HEADINGS),
            (
                (node.name, node.installed, node.operating, *reachability(node))
                for node in zone.nodes
            ),
        )
    for node in (node for zone in response.zones for node in zone.nodes):
        if node.reported_by:
            print(
                f"{plain(node.reported_by)} reported {plain(node.name)} {plain(node.gossip_state)}"
            )
    print_pairs(_traffic(response))


def reachability(node: Reachability) -> tuple[object, ...]:
    """Make the cells under `HEADINGS`."""
    return (
        node.gossip_state,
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
