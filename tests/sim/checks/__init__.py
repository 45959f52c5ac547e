"""Invariants of the simulated world, checked after every event."""
