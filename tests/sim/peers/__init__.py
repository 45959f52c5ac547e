"""Simulates a service whose nodes call each other, and run a job on the master (S59-S61)."""
