"""Load test: many real nodes on a store, and how long they take to switch to a new version."""
