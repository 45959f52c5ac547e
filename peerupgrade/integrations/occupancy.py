"""Tells a migration command whether a member of a cluster may still be using its database.

Theory of operation: a removal or a copy of data is safe at once only if no old release is running.
The command runs outside the cluster, so it combines two facts. The database records which clusters
have used it, because their nodes write that when they start. The store knows who is a member now.

Only a clear answer counts as proof that the database is vacant. A store that is down, has lost the
cluster or has just restarted knows nothing about the members, which keep serving without it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing

from peerupgrade.adapters.redis.link import REPLY_MAX_S
from peerupgrade.adapters.redis.store import RedisStore
from peerupgrade.adapters.redis.url import parse_store_url
from peerupgrade.agent.config.configuration import read_store_settings
from peerupgrade.base.reading import sources
from peerupgrade.core.liveness.verdicts import ANSWER_MS, Verdict, judge
from peerupgrade.core.messages.replies import SnapshotRead
from peerupgrade.core.messages.requests import ReadSnapshot
from peerupgrade.core.model.names import names_in_prose
from peerupgrade.core.model.snapshot import Snapshot
from peerupgrade.errors import PeerUpgradeError, UnavailableError
from peerupgrade.runtime.node import Node, internals_of
from peerupgrade.runtime.resources.connections import store_links
from peerupgrade.settings import DECLARED, Settings


def generation_of(node: Node) -> str:
    """Return the word that tells a node's cluster from others of the same name; "" if unknown.

    A database should record it together with the name, because the store of a staging system or a
    laptop often has a cluster with the name of the one in production.
    """
    record = internals_of(node).membership.record
    return "" if record is None else record.generation


def why_in_use(
    clusters: Mapping[str, str], node: Node | None = None, *, may_be_unrecorded: bool = False
) -> str:
    """Return a clause that says why a member may be using a database; "" if none can be.

    The call blocks for up to a few seconds, and may be made from any thread.

    Args:
        clusters: The clusters that the database has recorded, each with its `generation_of`.
        node: The application's node, if the command has imported it. Its settings name the store,
            and it does not count as a user itself. Without it, the store is that of the variables
            or of the settings file.
        may_be_unrecorded: Whether the configured cluster may be using the database without having
            recorded that.
    """
    if not clusters and not may_be_unrecorded:
        return ""
    try:
        settings = _configured() if node is None else node.settings
    except PeerUpgradeError as error:
        return _unconfirmed(min(clusters), error.args[0]) if clusters else ""
    asked = dict(clusters)
    if may_be_unrecorded and settings.store and not settings.standalone:
        asked.setdefault(settings.cluster, "")
    own = settings.name if node is not None and node.is_running else ""
    for cluster, generation in sorted(asked.items()):
        try:
            snapshot = _read(settings, cluster)
            if living := _living(snapshot) - {own}:
                return f"the cluster {cluster!r} is running on {names_in_prose(living)}"
            is_unused = snapshot.record is None and cluster not in clusters
            doubt = "" if is_unused else _doubt(snapshot, generation)
        except PeerUpgradeError as error:
            doubt = error.args[0]
        # A standalone node often has a copy of the production database, but not its store.
        if doubt and not settings.standalone:
            return _unconfirmed(cluster, doubt)
    return ""


def is_standalone(node: Node | None = None) -> bool:
    """Return True if the application's node, or without it the variables, say `standalone`."""
    try:
        return (_configured() if node is None else node.settings).standalone
    except PeerUpgradeError:
        return False


def _unconfirmed(cluster: str, doubt: str) -> str:
    return f"the cluster {cluster!r} may be running ({doubt})"


def _configured() -> Settings:
    wanted = {"standalone": DECLARED["standalone"]}
    given = sources.from_variables(wanted, sources.variables(wanted)) | read_store_settings()
    return Settings(name="command", installed="0", **given)


def _living(snapshot: Snapshot) -> set[str]:
    """Return the members that may be serving. One that is merely silent may be cut off."""
    gone = judge(snapshot).names(Verdict.STOPPED)
    return {
        name
        for name, member in snapshot.members.items()
        if name not in gone and not member.has_lease_ended(snapshot.now_ms)
    }


def _doubt(snapshot: Snapshot, generation: str) -> str:
    """Say why the store's list of members proves nothing; "" if it can be trusted."""
    if snapshot.record is None:
        return "the store does not know it"
    if generation not in ("", snapshot.record.generation):
        return "the store has another cluster of that name"
    if not snapshot.verified or snapshot.now_ms < snapshot.quarantine_ends_ms:
        return "the store has restarted, and may have lost members"
    return ""


def _read(settings: Settings, cluster: str) -> Snapshot:
    if not settings.store:
        raise UnavailableError("PEERUPGRADE_STORE is not set, so its store cannot be asked")
    # The caller's thread may have a running event loop, as in Alembic's template `async`.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(lambda: asyncio.run(_call_roll(settings, cluster))).result()


async def _call_roll(settings: Settings, cluster: str) -> Snapshot:
    link, *_ = store_links(settings, parse_store_url(settings.store), REPLY_MAX_S)
    store = RedisStore(link, cluster, timeout_s=link.timeout_s, converts=False)

    async def read() -> Snapshot:
        reply = await store.call(ReadSnapshot(calls_roll=True))
        if not isinstance(reply, SnapshotRead):
            raise UnavailableError("its store does not answer")
        return reply.snapshot

    async with aclosing(store):
        snapshot = await read()
        # All leases end while the store hangs, so the members get a moment to renew theirs.
        if snapshot.members and not _living(snapshot):
            await asyncio.sleep(ANSWER_MS / 1000)
            snapshot = await read()
        return snapshot
