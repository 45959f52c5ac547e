"""Asks the program and its surroundings about health, versions and measured values."""
