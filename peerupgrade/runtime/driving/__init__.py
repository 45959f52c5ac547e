"""Performs the effects of a node's core, and reports what has happened."""
