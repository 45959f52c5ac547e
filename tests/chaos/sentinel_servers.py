"""The store that the guide recommends: three machines, each with a server and a Sentinel.

Their settings are read from the guide, so that a run tests what users are told.
"""

import asyncio
import os
import re
import signal
import subprocess
from collections import Counter
from contextlib import suppress
from importlib.resources import files

from redis.asyncio import Redis
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import RedisError

from peerupgrade.adapters.embedded.binary import find_server
from peerupgrade.adapters.processes import die_with_parent
from tests.chaos.servers import PASSWORD

SERVICE = "main"
_MACHINES, _QUORUM = 3, 2
_PORT, _SENTINEL_PORT = 6379, 26379
_OF_SERVERS = (
    *("appendonly", "appendfsync", "maxmemory-policy"),
    *("min-replicas-to-write", "min-replicas-max-lag"),
)
_OF_SENTINELS = ("down-after-milliseconds", "failover-timeout")
_TIMEOUT_S = 15.0
_SETTLES_WITHIN_S = 120.0  # Sentinels that split their vote wait for twice the failover-timeout
_LOOK_AGAIN_S = 0.05


def recommended():
    """Return the lines of configuration that the guide gives for servers, and for Sentinels."""
    guide = (files("peerupgrade") / "guide/store.md").read_text()

    def value(name, pattern):
        found = re.search(pattern, guide, re.MULTILINE)
        assert found, f"guide/store.md recommends no value for {name}"
        return found[1]

    servers = [f"{name} " + value(name, rf"^{name} (\S+)") for name in _OF_SERVERS]
    sentinels = [
        f"sentinel {name} {SERVICE} " + value(name, rf"{name} (?:\w+ )?(\d+)")
        for name in _OF_SENTINELS
    ]
    return servers, sentinels


async def until(is_so):
    """Wait until the servers answer that it is so, and return that answer."""
    async with asyncio.timeout(_SETTLES_WITHIN_S):
        while True:
            with suppress(RedisError):
                if answer := await is_so():
                    return answer
            await asyncio.sleep(_LOOK_AGAIN_S)


class _Process:
    """A server or a Sentinel. The run asks it through a Unix socket, which no partition cuts."""

    def __init__(self, network, machine, home, config, *options):
        self.machine, self._network, self._home, self._options = machine, network, home, options
        home.mkdir()
        common = [f"bind {machine.address}", f"dir {home}", "logfile log", "unixsocket socket"]
        (home / "conf").write_text("\n".join([*common, f"requirepass {PASSWORD}", *config, ""]))

    def start(self):
        with self._network.on(self.machine):
            self._process = subprocess.Popen(
                [find_server().path, self._home / "conf", *self._options],
                start_new_session=True,  # a Ctrl-C is for whoever runs this
                preexec_fn=die_with_parent(os.getpid(), signal.SIGKILL),  # noqa: PLW1509
            )

    def kill(self):
        self._process.kill()
        self._process.wait()

    def client(self):
        return Redis(
            unix_socket_path=str(self._home / "socket"),
            password=PASSWORD,
            socket_timeout=_TIMEOUT_S,
            decode_responses=True,
            retry=Retry(NoBackoff(), 0),
            protocol=2,
        )

    async def ask(self, *command):
        async with self.client() as client:
            return await client.execute_command(*command)


class SentinelServers:
    """All servers and Sentinels; an async context manager.

    Attributes:
        store: The primary, as of the last `until_writable`.
    """

    def __init__(self, directory, network):
        machines = [network.add_machine() for _ in range(_MACHINES)]
        first = f"{machines[0].address} {_PORT}"
        of_servers, of_sentinels = recommended()
        of_servers += [f"port {_PORT}", f"masterauth {PASSWORD}", "repl-diskless-sync-delay 0"]
        watching = [
            f"port {_SENTINEL_PORT}",
            f"sentinel monitor {SERVICE} {first} {_QUORUM}",
            f"sentinel auth-pass {SERVICE} {PASSWORD}",
            *of_sentinels,
        ]
        self.servers, self._sentinels = [], []
        for number, machine in enumerate(machines):
            config = [*of_servers, f"replicaof {first}"] if number else of_servers
            self.servers.append(_Process(network, machine, directory / f"store{number}", config))
            home = directory / f"sentinel{number}"
            self._sentinels.append(_Process(network, machine, home, watching, "--sentinel"))
        self.store = self.servers[0]
        hosts = ",".join(f"{machine.address}:{_SENTINEL_PORT}" for machine in machines)
        self.url = f"redis+sentinel://:{PASSWORD}@{hosts}/{SERVICE}"

    async def __aenter__(self):
        for server in self.servers:
            server.start()
        await until(self._is_replicated)  # or the Sentinels find the replicas ten seconds later
        for sentinel in self._sentinels:
            sentinel.start()
        await self.until_whole()
        return self

    async def __aexit__(self, *_):
        for process in (*self._sentinels, *self.servers):
            process.kill()

    async def fail_over(self):
        """Let a Sentinel begin a planned failover."""
        await until(lambda: self._sentinels[0].ask("SENTINEL", "FAILOVER", SERVICE))

    async def until_writable(self, *, other_than=None):
        """Wait until most Sentinels name a primary that accepts writes."""

        async def find():
            ((address, votes),) = (await self._named()).most_common(1)
            (server,) = (one for one in self.servers if one.machine.address == address)
            is_chosen = votes >= _QUORUM and server is not other_than
            return is_chosen and await server.ask("SET", "chaos:probe", 1) and server

        self.store = await until(find)

    async def until_whole(self):
        """Wait until the primary has both replicas, and every Sentinel knows that all is well."""

        async def is_whole():
            await self.until_writable()
            for sentinel in self._sentinels:
                async with sentinel.client() as client:
                    others = await client.sentinel_sentinels(SERVICE)
                    replicas = await client.sentinel_slaves(SERVICE)
                    primary = await client.sentinel_master(SERVICE)
                flags = [one["flags"] for one in (primary, *others, *replicas)]
                if flags != ["master", "sentinel", "sentinel", "slave", "slave"]:
                    return False
                if any(replica["master-link-status"] != "ok" for replica in replicas):
                    return False
            return len(await self._named()) == 1 and await self._is_replicated()

        await until(is_whole)

    async def _named(self):
        question = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", SERVICE)
        return Counter([(await sentinel.ask(*question))[0] for sentinel in self._sentinels])

    async def _is_replicated(self):
        info = await self.store.ask("INFO", "replication")
        return info.get("min_slaves_good_slaves") == _MACHINES - 1
