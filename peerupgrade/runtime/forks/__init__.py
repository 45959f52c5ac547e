"""Connects a node with the processes that are forked from its own."""
