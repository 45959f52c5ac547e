"""The code of the application: callbacks, hooks, steps, checks and guarded operations."""
