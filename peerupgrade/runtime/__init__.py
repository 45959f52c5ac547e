"""Runs a node in asyncio: connects the core's rules to servers, the disk and the application."""
