"""What a release has stored: all keys of a store, and the state directories of its nodes."""

import asyncio
import json
import os
import subprocess
import sys
import tempfile
import zlib
from base64 import b64decode, b64encode
from pathlib import Path

from redis import Redis

from peerupgrade.adapters.embedded.server import EmbeddedServer

ROOT = Path(__file__).parents[2]
_READ = {
    "string": lambda store, key: store.get(key),
    "hash": lambda store, key: store.hgetall(key),
    "set": lambda store, key: store.smembers(key),
    "zset": lambda store, key: store.zrange(key, 0, -1, withscores=True),
    "stream": lambda store, key: store.xrange(key),
}
_WRITE = {
    "string": lambda store, key, value: store.set(key, value),
    "hash": lambda store, key, value: store.hset(key, mapping=dict(value)),
    "set": lambda store, key, value: store.sadd(key, *value),
    "zset": lambda store, key, value: store.zadd(key, dict(value)),
    "stream": lambda store, key, value: [
        store.xadd(key, dict(fields), id=entry) for entry, fields in value
    ],
}


def _client(url):
    """Return a client whose texts are bytes as they are."""
    return Redis.from_url(url, decode_responses=True, encoding="latin-1")


def _plain(value):
    """Return a value as JSON has it: mappings become lists of pairs."""
    if isinstance(value, dict):
        return sorted([name, _plain(one)] for name, one in value.items())
    return [_plain(one) for one in value] if isinstance(value, list | tuple | set) else value


def dump(url, directory):
    """Return everything in a store and in a directory."""
    with _client(url) as store:
        keys = {
            key: (kind := store.type(key), _plain(_READ[kind](store, key)))
            for key in sorted(store.scan_iter())
        }
    files = {
        str(path.relative_to(directory)): b64encode(zlib.compress(path.read_bytes())).decode()
        for path in sorted(directory.rglob("*"))
        if path.is_file()
    }
    return {"keys": keys, "files": files}


def restore(dumped, url, directory):
    """Put everything back into an empty store and directory."""
    with _client(url) as store:
        for key, (kind, value) in dumped["keys"].items():
            _WRITE[kind](store, key, value)
    restore_files(dumped, directory)


def restore_files(dumped, directory):
    """Put only the files back."""
    for name, data in dumped["files"].items():
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        path.write_bytes(zlib.decompress(b64decode(data)))


async def stored_by(packages):
    """Let the release whose packages are in a directory store all that it can."""
    with tempfile.TemporaryDirectory() as home:
        state = Path(home) / "state"
        async with EmbeddedServer(Path(home) / "store", tcp=True) as server:
            program = (sys.executable, "-P", "-m", "tests.releases.fill", server.url, str(state))
            path = os.pathsep.join((str(packages), str(ROOT)))
            environment = {
                **os.environ,
                "PYTHONPATH": path,
                "XDG_RUNTIME_DIR": home,
                "XDG_STATE_HOME": str(state / "home"),
            }
            await asyncio.to_thread(subprocess.run, program, env=environment, check=True)
            return dump(server.url, state)


if __name__ == "__main__":
    json.dump(asyncio.run(stored_by(sys.argv[1])), sys.stdout, indent=1)
