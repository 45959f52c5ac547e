"""Samples of the states in which a release can leave a cluster, a database or an environment.

Each kind has a module `fill_KIND.py`, which runs with the packages of the release, and a file
`KIND.json.gz` in the directory of each kept release. That file maps the name of a state to its
sample: the keys of the store and the files as `stored.dump` returns them, and perhaps an SQL dump.
"""

import asyncio
import gzip
import json
import os
import re
import sqlite3
import subprocess
import sys
import tempfile
import zlib
from base64 import b64decode
from contextlib import ExitStack, asynccontextmanager, closing
from functools import cache
from pathlib import Path

import pytest
from redis import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer
from tests.releases.stored import ROOT, dump, restore
from tests.support.postgres import _binary, postgres
from tests.support.releases import RELEASES
from tests.support.waiting import until_in_thread

KINDS = ("states", "databases", "environments")
DIALECTS = ("sqlite", "postgresql")
KEPT, RESTARTED, LOST = "kept", "restarted", "lost"
_LOCK_MAX_MS = 60_000
_EMPTY = "SET client_min_messages = warning; DROP SCHEMA public CASCADE; CREATE SCHEMA public"


# --- opening --------------------------------------------------------------------------------------


@cache
def _samples(release, kind):
    path = release / f"{kind}.json.gz"
    return json.loads(gzip.decompress(path.read_bytes())) if path.exists() else {}


def sample_of(release, kind, name):
    """Return the sample of one state that a release has left, given its version."""
    return _samples(RELEASES[0].parent / release, kind)[name]


def left_by(kind, name, *in_ci):
    """Parametrize `release` with the version of each release that has a sample of a state.

    The cases are trials, except for those of the last release and of the releases `in_ci`. Name
    one release there for each form in which the state has been stored.
    """
    versions = [release.name for release in RELEASES if name in _samples(release, kind)]
    quick = {*in_ci, RELEASES[-1].name}
    assert quick <= set(versions), f"{name} has no sample of {quick - set(versions)}"
    cases = [pytest.param(one, marks=() if one in quick else pytest.mark.trial) for one in versions]
    return pytest.mark.parametrize("release", cases)


@asynccontextmanager
async def restored(sample, directory, store=KEPT):
    """Put a sample's files into `directory / "state"`, and yield the URL of a store with its keys.

    A `KEPT` store passes for the server process that the release has used, as after an ordinary
    upgrade of peerupgrade. A `RESTARTED` one does not, and a `LOST` one has no keys.
    """
    async with EmbeddedServer(directory / "server", tcp=True) as server:
        keys = json.dumps({} if store == LOST else sample["keys"])
        if store == KEPT:
            keys = keys.replace(sample["run_id"], _run_id(server.url))
        restore(sample | {"keys": json.loads(keys)}, server.url, directory / "state")
        yield server.url


def load_database(sample, url):
    """Fill the empty database with this URL for SQLAlchemy."""
    if url.startswith("sqlite"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as connection:
            connection.executescript(sample["sql"])
    else:
        _psql(url, sample["sql"])


def _psql(url, script):
    command = [_binary("psql"), "-qX", "-v", "ON_ERROR_STOP=1", _for_libpq(url)]
    subprocess.run(command, input=script, text=True, stdout=subprocess.DEVNULL, check=True)


def _for_libpq(url):
    return url.replace("+psycopg", "")


def _run_id(url):
    with Redis.from_url(url) as store:
        return str(store.info()["run_id"])


# --- making ---------------------------------------------------------------------------------------


def make_samples(packages, kind):
    """Let the release whose packages are in a directory leave every state of a kind.

    Return the content of the file for the samples.
    """
    names = _fill(packages, kind).split()
    with ExitStack() as stack:
        if kind == "databases":
            server = stack.enter_context(postgres())
            samples = {
                f"{name} in {dialect}": asyncio.run(_sample(packages, kind, name, url))
                for name in names
                for dialect, url in zip(DIALECTS, ("sqlite", server), strict=True)
            }
        else:
            samples = {name: asyncio.run(_sample(packages, kind, name)) for name in names}
    return gzip.compress(json.dumps(samples, indent=1).encode(), mtime=0)


def _fill(packages, kind, *arguments):
    return subprocess.run(
        [sys.executable, "-B", "-P", "-m", f"tests.releases.fill_{kind}", *arguments],
        env={**os.environ, "PYTHONPATH": os.pathsep.join((str(packages), str(ROOT)))},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    ).stdout


async def _sample(packages, kind, name, database=None):
    with tempfile.TemporaryDirectory() as home:
        state = Path(home) / "state"
        state.mkdir()
        if database == "sqlite":
            database = f"sqlite:///{home}/database"
        elif database:
            _psql(database, _EMPTY)
        async with EmbeddedServer(Path(home) / "store", tcp=True) as server:
            arguments = (name, server.url, str(state), *filter(None, [database]))
            await asyncio.to_thread(_fill, packages, kind, *arguments)
            # A dump has no expiry times, so the lock of a killed master would last for ever.
            await until_in_thread(lambda: not _has_locks(server.url))
            sample = dump(server.url, state) | {"run_id": _run_id(server.url), "url": server.url}
        sample |= {"sql": _dump_database(database)} if database else {}
        _refuse_paths(sample, home, packages, ROOT, sys.prefix)
        return sample


def _has_locks(url):
    with Redis.from_url(url) as store:
        return any(0 <= store.pttl(key) < _LOCK_MAX_MS for key in store.scan_iter())


def _dump_database(url):
    if url.startswith("sqlite"):
        with closing(sqlite3.connect(url.removeprefix("sqlite:///"))) as connection:
            return "\n".join(connection.iterdump())
    command = [_binary("pg_dump"), "--inserts", "--no-owner", "--no-privileges"]
    script = subprocess.check_output([*command, _for_libpq(url)], text=True)
    # Other versions of PostgreSQL may not know the settings and the commands for psql.
    return re.sub(r"(?m)^(--.*|\\.*|SET (?!check_function_bodies)\w+ = .*;)\n+", "", script)


def _refuse_paths(sample, *paths):
    """Fail if a sample names a directory of this machine."""
    files = [
        zlib.decompress(b64decode(data)).decode("latin-1") for data in sample["files"].values()
    ]
    text = (json.dumps(sample) + "".join(files)).replace("\\", "")
    found = [path for path in map(str, paths) if path in text]
    assert not found, f"the sample names {found}"
