"""The HTTP API of a node: one declaration per endpoint, from which everything else is made."""
