"""The code of `scripts/reference`, which generates the reference pages and the list of commands."""
