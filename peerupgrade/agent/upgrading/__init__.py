"""Runs the commands that the cluster asks an agent for.

These are the steps of a node's upgrade, tasks that every node runs in turn (such as a reboot), and
hooks, which run once for the cluster when the acting version rises.
"""
