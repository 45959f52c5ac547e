"""Runs the application's own code: its callbacks, hooks, upgrade steps and checks."""
