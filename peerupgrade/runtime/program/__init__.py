"""Runs the application's own code: its callbacks, migrations, upgrade steps and checks."""
