"""The list of peers: the other nodes of the cluster, for programs that call each other."""
