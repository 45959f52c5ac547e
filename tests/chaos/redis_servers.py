"""Servers that are killed: a Redis Cluster whose slots move, and a pair that Sentinels watch."""

import asyncio
import os
import secrets
import subprocess
from contextlib import suppress

from redis.asyncio import Redis

from peerupgrade.adapters.embedded.binary import find_server
from tests.support.ports import free_port

_NODE_TIMEOUT_MS = 1500
_CONFIG = """
port {port}
bind 127.0.0.1
dir {home}
requirepass {password}
masterauth {password}
appendonly yes
save ""
repl-diskless-sync-delay 0
logfile log
"""
_CLUSTER_CONFIG = f"""
cluster-port {{bus}}
cluster-enabled yes
cluster-node-timeout {_NODE_TIMEOUT_MS}
cluster-replica-validity-factor 0
cluster-require-full-coverage no
"""
_SENTINELS = 3
_SENTINEL_CONFIG = """
port {port}
bind 127.0.0.1
dir {home}
sentinel monitor main 127.0.0.1 {primary} 2
sentinel auth-pass main {password}
requirepass {password}
sentinel down-after-milliseconds main 1000
sentinel failover-timeout main 10000
logfile log
"""


class _Servers:
    """Servers with one password."""

    config = _CONFIG

    def __init__(self, directory):
        self.directory = directory
        self._password, self._servers = secrets.token_hex(8), {}

    async def __aexit__(self, *_):
        for server, _ in self._servers.values():
            server.kill()
            server.wait()

    async def cli(self, *words):
        """Run `redis-cli`, and return what it prints."""
        process = await asyncio.create_subprocess_exec(
            "redis-cli",
            *map(str, words),
            env={**os.environ, "REDISCLI_AUTH": self._password},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        return (await process.communicate())[0].decode()

    async def _start_new(self):
        port, bus = free_port(), free_port()
        self._servers[port] = (None, bus)
        await self.start(port)
        return port

    async def start(self, port):
        """Start a server, again or for the first time, and wait until it answers."""
        _, bus = self._servers[port]
        home = self.directory / str(port)
        home.mkdir(parents=True, exist_ok=True)
        config = self.config.format(port=port, bus=bus, home=home, password=self._password)
        server = subprocess.Popen(
            [find_server().path, "-"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL
        )
        server.stdin.write(config.encode())
        server.stdin.close()
        self._servers[port] = (server, bus)
        while "PONG" not in await self.cli("-p", port, "ping"):
            await asyncio.sleep(0.05)

    async def _restart(self, port, rng):
        """Kill a server, and start it again after a while."""
        server, _ = self._servers[port]
        server.kill()
        server.wait()
        await asyncio.sleep(rng.uniform(2, 5))
        await self.start(port)

    async def _until_replicated(self, port):
        while "master_link_status:down" in await self.cli("-p", port, "info", "replication"):
            await asyncio.sleep(0.1)


class RedisCluster(_Servers):
    """Primaries, each with a replica; `redis-cli` manages them, as operators do."""

    config = _CONFIG + _CLUSTER_CONFIG

    def __init__(self, directory, primaries=3):
        super().__init__(directory)
        self._primaries = primaries

    @property
    def url(self):
        hosts = ",".join(f"127.0.0.1:{port}" for port in self._servers)
        return f"redis+cluster://:{self._password}@{hosts}"

    @property
    def faults(self):
        """What can befall the servers; each happens at least once."""
        return [self.fail_over, self.move_slots, self.add_primary]

    async def __aenter__(self):
        ports = [await self._start_new() for _ in range(2 * self._primaries)]
        hosts = [f"127.0.0.1:{port}" for port in ports]
        await self.cli("--cluster", "create", *hosts, "--cluster-replicas", 1, "--cluster-yes")
        await self._until_healthy()
        return self

    async def _until_healthy(self):
        """Wait until all servers agree that every slot is served."""
        for port in self._servers:
            while "cluster_state:ok" not in await self.cli("-p", port, "cluster", "info"):
                await asyncio.sleep(0.1)

    async def _primary_ids(self):
        """Return id -> port of the primaries with slots."""
        found = {}
        for line in (await self.cli("-p", next(iter(self._servers)), "cluster", "nodes")).split(
            "\n"
        ):
            words = line.split()
            if len(words) > 8 and "master" in words[2] and "fail" not in words[2]:
                found[words[0]] = int(words[1].partition("@")[0].rpartition(":")[2])
        return found

    # --- faults -----------------------------------------------------------------------------------

    async def fail_over(self, rng):
        """Kill a primary, and start it again after a while: its replica has taken its place."""
        port = rng.choice(sorted((await self._primary_ids()).values()))
        await self._restart(port, rng)
        await self._until_healthy()
        await self._until_replicated(port)
        return f"killed {port}"

    async def move_slots(self, rng):
        """Move slots from one primary to another, with their keys."""
        while len(primaries := sorted(await self._primary_ids())) < 2:  # they still vote
            await asyncio.sleep(0.5)
        source, target = rng.sample(primaries, 2)
        count = rng.randint(200, 1500)
        await self.cli(
            *("--cluster", "reshard", f"127.0.0.1:{next(iter(self._servers))}"),
            *("--cluster-from", source, "--cluster-to", target),
            *("--cluster-slots", count, "--cluster-yes"),
        )
        return f"moved {count} slots"

    async def add_primary(self, _rng):
        """Add an empty primary, and give it its share of the slots."""
        known = f"127.0.0.1:{next(iter(self._servers))}"
        port = await self._start_new()
        await self.cli("--cluster", "add-node", f"127.0.0.1:{port}", known)
        with suppress(TimeoutError):
            async with asyncio.timeout(120):
                await self._until_healthy()
        await self.cli("--cluster", "rebalance", known, "--cluster-use-empty-masters")
        return f"added {port}"


class WatchedPair(_Servers):
    """A primary and its replica, watched by three Sentinels."""

    def __init__(self, directory):
        super().__init__(directory)
        self._sentinels = {}  # port -> process

    @property
    def url(self):
        hosts = ",".join(f"127.0.0.1:{port}" for port in self._sentinels)
        return f"redis+sentinel://:{self._password}@{hosts}/main"

    @property
    def faults(self):
        """What can befall the servers; each happens at least once."""
        return [self.fail_over, self.switch_over]

    async def __aenter__(self):
        primary, replica = [await self._start_new() for _ in range(2)]
        await self.cli("-p", replica, "replicaof", "127.0.0.1", primary)
        await self._until_replicated(replica)
        for _ in range(_SENTINELS):
            port = free_port()
            home = self.directory / f"sentinel-{port}"
            home.mkdir()
            config = home / "sentinel.conf"
            config.write_text(
                _SENTINEL_CONFIG.format(
                    port=port, home=home, primary=primary, password=self._password
                )
            )
            self._sentinels[port] = subprocess.Popen(
                [find_server().path, config, "--sentinel"], stdout=subprocess.DEVNULL
            )
        await self._until_watched()
        return self

    async def __aexit__(self, *_):
        for sentinel in self._sentinels.values():
            sentinel.kill()
            sentinel.wait()
        await super().__aexit__()

    async def _ask_sentinel(self, *words):
        return await self.cli("-p", next(iter(self._sentinels)), *words)

    async def _until_watched(self):
        """Wait until all Sentinels know each other and the replica."""
        for port in self._sentinels:
            while True:
                known = (await self.cli("-p", port, "sentinel", "master", "main")).split("\n")
                found = dict(zip(known[::2], known[1::2], strict=False))
                others = found.get("num-other-sentinels")
                if (found.get("num-slaves"), others) == ("1", str(_SENTINELS - 1)):
                    break
                await asyncio.sleep(0.1)

    async def _primary(self):
        answer = await self._ask_sentinel("sentinel", "get-master-addr-by-name", "main")
        return int(answer.split("\n")[1])

    async def client(self):
        """Return a client of the primary that knows nothing of peerupgrade."""
        return Redis(host="127.0.0.1", port=await self._primary(), password=self._password)

    async def _until_replaced(self, port):
        """Wait until the Sentinels have promoted the other server."""
        while await self._primary() == port:
            await asyncio.sleep(0.1)

    async def _until_paired(self):
        """Wait until one server follows the other. Hasty Sentinels may swap them a second time."""
        while True:
            (port,) = self._servers.keys() - {await self._primary()}
            if "master_link_status:up" in await self.cli("-p", port, "info", "replication"):
                return
            await asyncio.sleep(0.1)

    # --- faults -----------------------------------------------------------------------------------

    async def fail_over(self, rng):
        """Kill the primary, and start it again after a while."""
        port = await self._primary()
        await self._restart(port, rng)
        await self._until_replaced(port)
        await self._until_paired()
        return f"killed {port}"

    async def lose_primary(self):
        """Kill the primary, and start it again only once the Sentinels have replaced it."""
        port = await self._primary()
        server, _ = self._servers[port]
        server.kill()
        server.wait()
        await self._until_replaced(port)
        await self.start(port)
        await self._until_paired()
        return f"killed {port}"

    async def switch_over(self, _rng):
        """Let the Sentinels replace a primary that works."""
        port = await self._primary()
        while "OK" not in await self._ask_sentinel("sentinel", "failover", "main"):
            await asyncio.sleep(0.5)  # the last one has just ended
        await self._until_replaced(port)
        await self._until_paired()
        return f"replaced {port}"
