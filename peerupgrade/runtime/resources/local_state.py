"""Deletes a local cluster: one whose nodes and embedded store are all in one directory.

The nodes of a cluster with an external store are never touched. Their saved state is what brings a
store back that has lost writes, and without it they would be refused under their own names.
"""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from peerupgrade.adapters.disk import WORKER_LOCK, has_persisted_state, read_state
from peerupgrade.adapters.embedded.directory import try_lock
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.errors import ConfigError, DataError, RefusedError

_STORE_ENDS_S = 5.0  # an embedded store ends a moment after its last node
_POLL_S = 0.05
_SERVER_LOCK = "lock"


@contextmanager
def stopped_local_cluster(directory: Path) -> Iterator[list[str]]:
    """Lock the directory of a stopped local cluster, and yield the names of its nodes.

    A local cluster is one whose nodes all ran on this machine, with a store that they started
    themselves. None of the nodes can start until the block ends.

    Raises:
        RefusedError: A node runs, or may belong to a cluster in an external store.
        ConfigError: The directory cannot be read.
    """
    with ExitStack() as stack:

        def lock(path: Path) -> bool:
            fd = os.open(path, os.O_RDONLY)
            stack.callback(os.close, fd)
            return try_lock(fd)

        def lock_node(place: Path) -> bool:
            worker = place / WORKER_LOCK
            return lock(place) and (not worker.is_file() or lock(worker))

        try:
            # A `state_dir` can name any of these directories, even that of the cluster itself.
            places = _directories(directory)
            stores = [place / _SERVER_LOCK for place in places if (place / _SERVER_LOCK).is_file()]
            nodes = [place for place in places if has_persisted_state(place)]
            for node in nodes:
                _check_local(node, has_embedded_store=bool(stores))
            running = [place.name for place in places if not lock_node(place)]
            if running:
                raise RefusedError(
                    f"cluster {directory.name!r} still runs on {names_in_prose(running)}",
                    hint="stop its nodes first",
                )
            deadline_s = time.monotonic() + _STORE_ENDS_S
            for store in stores:
                while not lock(store):
                    if time.monotonic() > deadline_s:
                        raise RefusedError(
                            f"the embedded store in {store.parent} still runs",
                            hint="stop the nodes that use it first",
                        )
                    time.sleep(_POLL_S)
        except OSError as error:
            raise _unusable(error, "read") from error
        yield [node.name for node in nodes]


def delete_cluster(directory: Path) -> None:
    """Delete a cluster inside a `stopped_local_cluster` block, or raise `ConfigError`."""
    try:
        for entry in directory.iterdir():
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            else:
                entry.unlink()
        if not directory.is_symlink():
            directory.rmdir()
    except OSError as error:
        raise _unusable(error, "deleted") from error


def _directories(top: Path) -> list[Path]:
    """List a directory and those below it, each once. Links are listed, but not searched."""
    paths = (top, *top.rglob("*"))
    return sorted({path.resolve(): path for path in paths if path.is_dir()}.values())


def _check_local(node: Path, *, has_embedded_store: bool) -> None:
    try:
        store = read_state(node).store  # "" if the saved state does not say
    except DataError:
        store = ""
    if "://" in store or not (store or has_embedded_store):
        where = f"the external store {store}" if store else "a store that is not in its directory"
        raise RefusedError(
            f"node {node.name!r} has used {where}, so nothing was deleted",
            hint="to start over there, give the nodes a new name for their cluster (--cluster)",
        )


def _unusable(error: OSError, verb: str) -> ConfigError:
    message = f"{error.filename} cannot be {verb} ({error.strerror})"
    return ConfigError(message, hint="run the command as the user who runs the nodes")
