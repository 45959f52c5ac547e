"""Tells others what happens: people, other programs and the service manager."""
