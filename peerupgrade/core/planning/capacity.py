"""The nodes of a plan: their order, their zones and the capacity that remains."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable

from msgspec import Struct

from peerupgrade.core.liveness.conditions import MemberCondition, condition_of
from peerupgrade.core.model.member import Member, MembershipState
from peerupgrade.core.model.names import names_in_prose, sort_naturally
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.core.planning.request import PlanRequest
from peerupgrade.core.rollout.forecast import After, Batch
from peerupgrade.core.rollout.members import takes_part, turn_order


class PlannedNode(Struct, frozen=True):
    """One member in the plan of an upgrade.

    Attributes:
        hands_over: Whether it passes the role of master to another node before it is taken down.
        slot_by: Who holds its slot; "" if nobody does.
    """

    member: Member
    condition: MemberCondition
    is_master: bool
    hands_over: bool
    slot_by: str

    @property
    def is_reachable(self) -> bool:
        """False if the member is missing, although it has not said that it goes away."""
        return not self.condition.is_missing or self.member.membership is MembershipState.AWAY

    @property
    def serves(self) -> bool:
        """True if the member counts as capacity."""
        return self.condition is MemberCondition.SERVING


class Zone(Struct, frozen=True):
    """The capacity of a zone in a plan: its members, how many serve, and how many may be down."""

    name: str
    members: int
    serving: int
    down_max: int


def planned_nodes(snapshot: Snapshot, request: PlanRequest) -> list[PlannedNode]:
    """Describe every member that takes part in a planned rollout, in the order of its turns."""
    record, others = snapshot.record, len(snapshot.members) > 1
    master, nodes = record.master if record is not None else "", []
    for member in filter(takes_part, snapshot.members.values()):
        condition = condition_of(record, member, request.liveness, snapshot.now_ms)
        is_master, slot = member.id == master, snapshot.slots.get(member.id)
        owner = slot.by if slot else ""
        nodes.append(PlannedNode(member, condition, is_master, is_master and others, owner))
    return sorted(nodes, key=lambda node: turn_order(node.member, master, request.strategy))


def overlapping(nodes: Iterable[PlannedNode], batches: Iterable[Batch]) -> list[list[PlannedNode]]:
    """Group the nodes of a planned rollout that may be down at the same time.

    `batches` are the sets of nodes that the rollout takes down together, in order. Successive
    batches can overlap, and so form one group, unless a batch waits for all earlier ones.
    """
    by_name, groups = {node.member.id: node for node in nodes}, list[list[PlannedNode]]()
    for batch in batches:
        if not groups or batch.after is not After.PLACE:
            groups.append([])
        groups[-1] += (by_name[name] for name in batch.members)
    return groups


def zone_summaries(
    nodes: Collection[PlannedNode], groups: Iterable[list[PlannedNode]], budget: int
) -> tuple[Zone, ...]:
    """Count per zone the members, the serving ones, and the most down in one of the `groups`."""
    members = Counter(node.member.zone for node in nodes)
    serving, down = Counter(node.member.zone for node in nodes if node.serves), Counter[str]()
    for group in groups:
        for zone, count in Counter(node.member.zone for node in group).items():
            down[zone] = max(down[zone], min(budget, count))
    return tuple(
        Zone(name, members[name], serving[name], down[name]) for name in sort_naturally(members)
    )


def capacity_warnings(
    nodes: Collection[PlannedNode], groups: Iterable[list[PlannedNode]], budget: int
) -> tuple[str, ...]:
    """Warn if no node would serve, or if several would be down and fewer than half be left.

    `groups` is the result of `overlapping`.
    """
    losses = ([node.member.id for node in group if node.serves][:budget] for group in groups)
    serving, down = sum(node.serves for node in nodes), max(losses, key=len, default=[])
    left = serving - len(down)
    if not down or (left and (len(down) == 1 or left * 2 >= serving)):
        return ()
    serve = f"only {left} of {serving} nodes would serve" if left else "no node would serve"
    return (f"{serve} while {names_in_prose(down)} {'is' if len(down) == 1 else 'are'} down",)
