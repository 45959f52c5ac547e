"""Uses Redis or Valkey as the cluster's store, for the master's lock, and for broadcasts."""
