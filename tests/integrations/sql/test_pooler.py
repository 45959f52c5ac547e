"""Behind PgBouncer in transaction mode, each transaction may get another session."""

import asyncio
import os
import subprocess
from contextlib import suppress
from uuid import uuid4

import pytest
import sqlalchemy as sa
from sqlalchemy.ext.asyncio import create_async_engine

from tests.support.ports import free_port
from tests.support.waiting import wait_until

PGBOUNCER = "/usr/sbin/pgbouncer"
SETTINGS = """
[databases]
postgres = host=127.0.0.1 port={direct} user=postgres connect_query='SET lock_timeout = 30000'
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
server_round_robin = 1
default_pool_size = {size}
query_wait_timeout = 30
"""


def upgrade_with_asyncpg(project, port):
    """Connect as the manual of SQLAlchemy recommends for PgBouncer."""
    options = {
        "statement_cache_size": 0,
        "prepared_statement_cache_size": 0,
        "prepared_statement_name_func": lambda: uuid4().hex,
    }
    url = project.engine.url.set(drivername="postgresql+asyncpg", port=port)
    engine = create_async_engine(url, poolclass=sa.NullPool, connect_args=options)
    project.given["connect"] = engine.sync_engine.connect
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        runner.run(sa.util.greenlet_spawn(project.upgrade))


@pytest.mark.skipif(not os.access(PGBOUNCER, os.X_OK), reason="apt install pgbouncer")
@pytest.mark.parametrize("dialect", ["postgresql"])
@pytest.mark.parametrize(
    ("size", "driver"),
    [(4, "psycopg"), (4, "asyncpg"), pytest.param(1, "psycopg", marks=pytest.mark.trial)],
)
def test_a_command_that_commits_in_between_ends_and_leaves_no_lock(project, tmp_path, size, driver):
    project.begin("integer NOT NULL UNIQUE")
    project.add("rename", "replace_column('account', 'euros', 'balance')", expand="2.0")
    url, port = project.engine.url, free_port()
    (tmp_path / "pool.ini").write_text(SETTINGS.format(direct=url.port, port=port, size=size))
    pooled = sa.create_engine(url.set(port=port), poolclass=sa.NullPool)

    def is_ready():
        with suppress(sa.exc.OperationalError), pooled.connect():
            return True

    user = ["--user", "postgres"] if os.geteuid() == 0 else []
    with subprocess.Popen([PGBOUNCER, "--quiet", *user, tmp_path / "pool.ini"]) as pooler:
        try:
            wait_until(is_ready)
            sessions = [pooled.connect() for _ in range(size)]
            for session in sessions:
                session.exec_driver_sql("SELECT 1")
            for session in sessions:
                session.close()
            project.given["connect"] = pooled.connect
            for _ in range(2):
                project.upgrade() if driver == "psycopg" else upgrade_with_asyncpg(project, port)
            assert project.sql("SELECT objid FROM pg_locks WHERE locktype = 'advisory'") == []
        finally:
            pooler.kill()
    assert project.sql("SELECT balance FROM account") == [(7,)]
