"""The vocabulary of the core: immutable values that describe a cluster and its members."""
