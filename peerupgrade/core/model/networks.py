"""Decides which nodes can gossip with each other.

Every machine, and every container, has a loopback interface of its own, so `127.0.0.1` does not say
where a node is. Each node therefore registers an id of its loopback interface. The nodes that
gossip on one such interface form one network, and all nodes with other addresses form another.

Nodes of different networks are never introduced to each other. That holds on one machine, too,
because a node that knew both networks would pass loopback addresses on to other machines.
`adapters/redis/lua/seeds.lua` repeats these rules.
"""

BETWEEN_MACHINES = "*"


def network_of(address: str, loopback: str) -> str:
    """Name the network of a gossip address, which is an IP address with a port.

    `loopback` is the id of the node's loopback interface. Without one, the
    network is "", which means unknown.
    """
    if not loopback or address.startswith(("127.", "[::1]")):
        return loopback
    return BETWEEN_MACHINES


def may_be_same(one: str, other: str) -> bool:
    """True unless two networks, or two ids of loopback interfaces, are known to differ."""
    return not one or not other or one == other
