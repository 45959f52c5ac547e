"""Runs the commands that the cluster asks for: the steps of a rollout, tasks and hooks."""
