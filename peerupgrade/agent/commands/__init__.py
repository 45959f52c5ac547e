"""Starts the commands of the settings, collects their output, and ends what they leave behind."""
