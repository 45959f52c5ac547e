"""The settings of the agent: how they are declared, read, and read again while it runs."""
