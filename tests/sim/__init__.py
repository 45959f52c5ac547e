"""A deterministic simulator that upgrades clusters of real nodes while faults strike.

This is deterministic simulation testing: time is virtual, and one random seed decides every fault
and delay, so each failure can be reproduced.

The simulator has a few terms of its own:

- A *world* is one simulated cluster with its machines, network and servers (`world.py`).
- A *story* is a generated sequence of commands and faults in a world of its own, with the outcome
  that it expects. Each seed plays several stories (`seed_run.py`).
- A *crash point* is the moment just before or after an action of a node (`crashpoints.py`). A
  *trap* is a fault that waits there for the next node.
- A *kept seed* is one that a test replays because it once found a bug. An added or reordered random
  draw would change what that seed does, so new features draw from generators of their own.
- A release is usually given as an index into `World.versions`.

Names such as S7 and R18 are the invariants and rules in the guide's rules.md.
"""
