"""Replaces or removes a column while two releases use its table. The idea is that of pgroll.

    operations, expansion   add the new column and its triggers, and try them before the commit
    filling                 compute it for the existing rows, and add NOT NULL and the indexes
    comparison, dropping    look for lost values and for dependents, and drop the old column
    replicas                warn of standbys, and keep a drop from stopping a replication
    reverting               take all of that back in a downgrade

A revision only expands, and leaves a note in the database. Any process can take the other steps
from that note, and each of them can be repeated after a crash. The steps are the same for all
databases; `statements` says what they need from `postgresql` and `sqlite`.
"""
