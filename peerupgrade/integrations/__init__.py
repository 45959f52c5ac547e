"""Integrates nodes with frameworks: web servers, job queues and database migrations.

Each module needs its framework only, and nothing else imports these modules.
"""
