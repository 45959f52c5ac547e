"""The life of a node in a process: its start, its states, its thread and its end."""
