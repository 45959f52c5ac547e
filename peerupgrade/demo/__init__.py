"""The command `peerupgrade demo`, which upgrades a small local cluster under load."""
