"""Replaces or removes a column while two releases use its table. The idea is that of pgroll.

    expand    add the new column, and triggers that keep it in step with the old one
    fill      compute it for the existing rows, in batches
    finish    give it the old column's NOT NULL and indexes
    contract  drop the triggers and the old column

A revision only expands, and leaves a note in the database. Any process can take the other steps
from that note, and each of them can be repeated after a crash.
"""
