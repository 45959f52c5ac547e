"""Simulates releases that add and delete formats of shared data, and downgrades from them."""
