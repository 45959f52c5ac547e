"""Keeps the programs and the stored data of older releases of peerupgrade working.

The tables here map old names to new ones; the places where programs, operators and stored data
enter the system consult them. Only two other modules know old names, because they need the types
of their own layer: `api/old_names.py` and `core/model/old_names.py`.
"""
