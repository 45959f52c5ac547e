"""Opens, checks and deletes what a node needs outside: its store, directory and sockets."""
