"""Simulated machines: their disks, clocks and processes, and the network between them."""
