"""Reads what people and other programs have written: files, variables and declared settings."""
