"""Rollouts: upgrades that the cluster drives itself, node by node.

Start with `transitions` for the master's side, `turn_table` for the side of a node, and `commands`
for the side of operators.

The upgrade of one node is its turn. The master orders a turn by writing a `Turn` into the cluster
record, so a `Turn` is also called an order. The node reports back with a `TurnProgress`. A turn is
abandoned if the node should return to service without finishing it. A release is rejected if its
rollout was aborted or rolled back, or if a downgrade has removed it.
"""
