"""Implements a node's outside interfaces (`ports.py`) with real servers, files and sockets."""
