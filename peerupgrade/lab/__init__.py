"""Puts peerupgrade itself to the test: the simulator, its invariants, demo and load test."""
