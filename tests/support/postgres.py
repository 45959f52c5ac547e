"""A PostgreSQL server of the tests."""

import contextlib
import os
import pwd
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.support.ports import free_port
from tests.support.waiting import wait_until


def _binary(name):
    """Return the path of a program; Debian does not put them on the PATH."""
    newest = sorted(Path("/usr/lib/postgresql").glob(f"*/bin/{name}"))[-1:]
    return str(newest[0]) if newest else shutil.which(name)


IS_INSTALLED = _binary("initdb") is not None


@contextlib.contextmanager
def postgres():
    """Run a server, and yield the URL of its database. It refuses to run as root."""
    identity = {}
    if os.geteuid() == 0:
        user = pwd.getpwnam("postgres")
        identity = {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}
    directory = Path(tempfile.mkdtemp(prefix="peerupgrade-postgres-"))
    if identity:
        os.chown(directory, identity["user"], identity["group"])
    data, port = directory / "data", free_port()
    try:
        subprocess.run(
            [_binary("initdb"), "--no-sync", "-A", "trust", "-U", "postgres", "-D", str(data)],
            cwd=directory,
            stdout=subprocess.DEVNULL,
            check=True,
            **identity,
        )
        options = {
            "listen_addresses": "127.0.0.1",
            "port": port,
            "unix_socket_directories": "",
            "fsync": "off",  # the machine does not crash
            "log_min_messages": "fatal",
            "log_min_error_statement": "fatal",
        }
        server = subprocess.Popen(
            [_binary("postgres"), "-D", str(data), *_arguments(options)],
            cwd=directory,
            stderr=subprocess.DEVNULL,
            **identity,
        )
        try:
            wait_until(lambda: _is_ready(port))
            yield f"postgresql+psycopg://postgres@127.0.0.1:{port}/postgres"
        finally:
            server.send_signal(signal.SIGQUIT)  # at once
            server.wait()
    finally:
        shutil.rmtree(directory)


def _arguments(options):
    return [word for name, value in options.items() for word in ("-c", f"{name}={value}")]


def _is_ready(port):
    check = [_binary("pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(port)]
    return subprocess.run(check, check=False).returncode == 0
