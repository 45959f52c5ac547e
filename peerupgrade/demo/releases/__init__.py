"""Releases of the demo's service."""
