"""A deterministic simulator that upgrades clusters of real nodes while faults strike.

This is deterministic simulation testing: time is virtual, and one random seed decides every fault
and delay, so each failure can be reproduced.
"""
