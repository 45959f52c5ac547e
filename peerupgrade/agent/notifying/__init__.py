"""Sends notifications to people and programs, and reports the agent's state to systemd."""
