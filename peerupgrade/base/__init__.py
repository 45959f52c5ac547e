"""Helpers that know nothing about upgrades: reading input, wording messages, and telemetry."""
