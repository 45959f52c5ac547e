"""The parts behind `integrations.alembic` and its plugin. Programs import none of them.

labels, footprint, history    what the revisions say
ledger, fence, lock, pooler   what the database records, and who may change it
steps, autogenerate           what Alembic's commands do differently
columns/                      `replace_column` and `remove_column`
models                        what the ORM maps
backfills, contractions       the work that is left to the nodes
database, ahead               when a node does that work
"""
