"""Looks at the application's databases, whatever its language, and never writes to them.

schema           what is known of a database at one moment
sqlite, servers  read that from SQLite, and from PostgreSQL or MySQL
locations        finds the databases, and tells whether they have data
stand_ins        protects those that only the shell names
column_types     whether a changed type still holds the old values
changes          the differences that hurt the old release
"""
