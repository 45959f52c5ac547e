"""Everything that this release does for programs and data of older ones.

The tables here map old names to new ones; the places where programs, operators and stored data
enter the system consult them. Only two other modules know old names, because they need the types
of their own layer: `api/old_names.py` and `core/model/old_names.py`.
"""
