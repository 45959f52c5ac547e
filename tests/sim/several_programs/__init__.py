"""Clusters that several programs share, such as a web server and a worker."""
