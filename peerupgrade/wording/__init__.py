"""Helps to put things into words: enums that describe themselves, and texts without secrets."""
