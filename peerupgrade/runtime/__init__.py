"""Runs a node in asyncio: connects its decision logic to servers, the disk and the program."""
