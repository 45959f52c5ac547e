"""Helpers for messages: enums with descriptions, sentence building, and masking of secrets."""
