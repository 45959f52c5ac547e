"""The parts behind `integrations.alembic` and its plugin. Programs import none of them.

labels, history               what the revisions say
ledger, fence, lock, pooler   what the database records, and who may change it
transactions, table_locks     how the application is kept from waiting
queries, alerts               SQL as text, and warnings that are always shown
sqlstates, privileges         what the errors of the database mean
steps, autogenerate           what Alembic's commands do differently
columns/                      `replace_column` and `remove_column`
overlap, fills, users, tables what must not run beside a release, and whether one is running
overtaking                    what must not run before a due contraction
copies, removals              what a postponed removal would lose, or drop along with it
models                        what the ORM maps
backfills, backfill_record    what the nodes fill
contractions, old_columns     what the nodes remove
database, contractor, ahead   when a node does that work
mere_command                  which processes apply no revision
"""
