"""Runs the program beside the node, and keeps it running while either of them is replaced."""
