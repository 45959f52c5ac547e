"""The log of the agent, and the output of its program and commands."""
